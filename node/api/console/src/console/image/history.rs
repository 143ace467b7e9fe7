//! The images that a tag has pointed to, and the way back to one of them.

use super::lists::ShownLists;
use super::text::link;
use crate::console::address::{DELETE, image, with_query};
use crate::console::parts::{Tone, cut, form, hidden, mark, notice, source_of, submit};
use crate::console::times::time;
use maud::{Html, html};
use portolan_oci::Digest;
use portolan_registry::{TagHistory, TagMove};

/// The changes of the tag, newest first. `may_change`: each earlier image has a button.
pub(super) fn changes(history: &TagHistory, lists: &ShownLists, may_change: bool, now_ms: u64) -> Html {
    let (current, address) = (current(history), address(history));
    let columns = if may_change {
        &["Change", "Image", "By", "Time", "Roll back"][..]
    } else {
        &["Change", "Image", "By", "Time"]
    };
    let row = |change: &TagMove| {
        let TagMove { revision, digest, by, at } = change;
        let image = match digest {
            Some(digest) => link(&history.repository, digest),
            None => mark(Tone::Idle, "removed"),
        };
        let mut cells = vec![html! { (revision) }, image, html! { (cut(by)) }, time(at, now_ms)];
        if may_change {
            cells.push(match digest {
                Some(earlier) if Some(*earlier) != current => button(&address, *revision, earlier),
                _ => html! { "–" },
            });
        }
        cells
    };
    let list = lists.show(("history", "History of the tag"), columns, history.moves.iter(), row);
    let is_incomplete = history.truncated && !source_of(&list).is_empty();
    html! { (list) @if is_incomplete { p { small { "Older changes are no longer stored." } } } }
}

fn button(address: &str, revision: u64, earlier: &Digest) -> Html {
    let label = format!("Roll back to {revision}");
    form(address, &html! { (hidden("digest", &earlier.to_string())) (submit(&label)) })
}

/// What a roll back to an earlier image changes, with the button that does it.
pub(super) fn question(history: &TagHistory, earlier: &Digest, now_ms: u64) -> Html {
    let (current, address, repo) = (current(history), address(history), &history.repository);
    let is_done = current.as_ref() == Some(earlier);
    let before = current.map(|digest| digest.to_string()).unwrap_or_default();
    let fields = html! {
        (hidden("digest", &earlier.to_string()))
        (hidden("current", &before))
        (hidden("step", "save"))
        (submit("Roll back the tag"))
    };
    html! {
        p {
            code { (history.tag) }
            @if let Some(digest) = &current { " points to " (link(repo, digest)) ". " } @else { " was removed. " }
            @if let Some(TagMove { by, at, .. }) = history.moves.first() {
                (cut(by)) " made this change " (time(at, now_ms)) "."
            }
        }
        @if is_done {
            p { "So there is nothing to roll back." }
        } @else {
            p {
                "After the roll back, it points to " (link(repo, earlier)) " again. "
                "Clients get that image with their next pull."
            }
            (form(&address, &fields))
        }
        p { a href=(address) { "Back to the image" } }
    }
}

/// After a roll back: what the tag points to now, and how to undo it. `before`: the image that it pointed to, or `None`
/// if the tag had been removed.
pub(super) fn done((repo, tag): (&str, &str), now: &Digest, before: Option<&Digest>) -> Html {
    let name = format!("{repo}:{tag}");
    let address = image(&name);
    html! {
        (notice(Tone::Good, &html! { p { code { (tag) } " points to " (link(repo, now)) " now." } }))
        @if let Some(before) = before {
            (form(&address, &html! { (hidden("digest", &before.to_string())) (submit("Undo the roll back")) }))
        } @else {
            p { a href=(with_query(DELETE, &[("image", name.as_str())])) { "Remove the tag again" } }
        }
        p { a href=(address) { "Back to the image" } }
    }
}

/// The image that the tag points to, unless the tag was removed.
fn current(history: &TagHistory) -> Option<Digest> {
    history.moves.first().and_then(|change| change.digest)
}

fn address(history: &TagHistory) -> String {
    image(&format!("{}:{}", history.repository, history.tag))
}

#[cfg(test)]
mod tests {
    use super::{Digest, ShownLists, TagHistory, TagMove, changes, done, question};

    const NOW_MS: u64 = 1_763_724_031_999;

    /// A tag that was pushed as `one` and as `two`, and that `digest` describes now.
    fn history(digest: Option<Digest>) -> TagHistory {
        let change = |(revision, digest)| TagMove {
            revision,
            digest,
            by: "<b>mona".to_owned(),
            at: "2025-11-18T10:20:31.000Z".to_owned(),
        };
        let digests = [digest, Some(Digest::sha256_of(b"two")), Some(Digest::sha256_of(b"one"))];
        TagHistory {
            repository: "team/app".to_owned(),
            tag: "v1".to_owned(),
            moves: [4, 3, 2].into_iter().zip(digests).map(change).collect(),
            truncated: true,
        }
    }

    #[test]
    fn each_other_image_of_a_tag_has_a_button() {
        let (one, two) = (Digest::sha256_of(b"one"), Digest::sha256_of(b"two"));
        let lists = ShownLists::all("/ui/images/team/app:v1".to_owned(), 3);
        for (digest, may_change, buttons) in
            [(Some(one), true, &["to 3"][..]), (None, true, &["to 3", "to 2"]), (Some(two), false, &[])]
        {
            let html = changes(&history(digest), &lists, may_change, NOW_MS).into_string();
            assert_eq!(html.matches("<form").count(), buttons.len(), "{html}");
            assert!(buttons.iter().all(|text| html.contains(text)), "{html}");
            assert_eq!(html.contains("removed"), digest.is_none());
            assert!(html.contains("&lt;b&gt;mona") && html.contains("no longer stored"), "{html}");
        }
        let other = ShownLists::one("/".to_owned(), "layers", 0);
        assert_eq!(changes(&history(None), &other, true, NOW_MS).into_string(), "");
    }

    #[test]
    fn a_roll_back_names_both_images_and_sends_them() {
        let (one, two) = (Digest::sha256_of(b"one"), Digest::sha256_of(b"two"));
        let html = question(&history(Some(two)), &one, NOW_MS).into_string();
        for field in [format!("name=\"digest\" value=\"{one}\""), format!("name=\"current\" value=\"{two}\"")] {
            assert!(html.contains(&field), "{html}");
        }
        let html = question(&history(None), &one, NOW_MS).into_string();
        assert!(html.contains("was removed") && html.contains("name=\"current\" value=\"\""), "{html}");
        let html = question(&history(Some(one)), &one, NOW_MS).into_string();
        assert!(html.contains("nothing to roll back") && !html.contains("<form"), "{html}");
    }

    #[test]
    fn a_roll_back_can_be_undone() {
        let (one, two) = (Digest::sha256_of(b"one"), Digest::sha256_of(b"two"));
        let html = done(("team/app", "v1"), &one, Some(&two)).into_string();
        assert!(html.contains(&format!("value=\"{two}\"")) && html.contains("Undo"), "{html}");
        let html = done(("team/app", "v1"), &one, None).into_string();
        assert!(html.contains("/ui/delete?image=team/app:v1"), "{html}");
    }
}

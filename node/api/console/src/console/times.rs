//! Times as people read them.

use maud::{Html, html};
pub(crate) use portolan_units::time::minute as exact;
use portolan_units::time::parse_moment;

/// The units of a duration, with their length in seconds.
const UNITS: [(u64, &str); 6] =
    [(31_536_000, "year"), (2_592_000, "month"), (86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second")];

/// How long ago a time of a report was, or in how long it is. The exact time is its title.
pub(crate) fn time(at: &str, now_ms: u64) -> Html {
    let (text, title) = match parse_moment(at) {
        Some(at_ms) => (relative(at_ms, now_ms), exact(at)),
        None => (at.to_owned(), at.to_owned()),
    };
    html! { time datetime=(at) title=(title) { (text) } }
}

/// A duration in its largest unit, such as `3 days`.
pub(crate) fn duration(milliseconds: u64) -> String {
    let seconds = milliseconds / 1_000;
    let (length, unit) = UNITS.into_iter().find(|(length, _)| seconds >= *length).unwrap_or((1, "second"));
    let count = seconds / length;
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

fn relative(at_ms: u64, now_ms: u64) -> String {
    match (now_ms.saturating_sub(at_ms), at_ms.saturating_sub(now_ms)) {
        (..1_000, ..1_000) => "now".to_owned(),
        (ago, 0) => format!("{} ago", duration(ago)),
        (_, left) => format!("in {}", duration(left)),
    }
}

#[cfg(test)]
mod tests {
    use super::{exact, time};

    #[test]
    fn a_time_is_relative_and_has_the_exact_one_as_its_title() {
        const NOW_MS: u64 = 1_763_724_031_999;
        for (at, expected) in [
            ("2025-11-21T11:20:31.999Z", "now"),
            ("2025-11-21T11:19:31.000Z", "1 minute ago"),
            ("2025-11-18T10:20:31.000Z", "3 days ago"),
            ("2023-11-20T10:20:31.000Z", "2 years ago"),
            ("2025-11-21T13:20:32.000Z", "in 2 hours"),
        ] {
            let html = time(at, NOW_MS).into_string();
            assert!(html.ends_with(&format!(">{expected}</time>")) && html.contains(at), "{html}");
        }
        assert_eq!(exact("2025-11-21T11:20:31.999Z"), "2025-11-21 11:20 UTC");
        assert_eq!(time("<b>", 0).into_string(), "<time datetime=\"&lt;b&gt;\" title=\"&lt;b&gt;\">&lt;b&gt;</time>");
        let zoned = time("2025-11-21T11:20:31+09:00", NOW_MS).into_string();
        assert!(zoned.ends_with("2025-11-21 02:20 UTC\">9 hours ago</time>"), "{zoned}");
    }
}

//! The vocabulary of all pages, so that they look and behave alike. `console.css` has a rule for each part.
//!
//! All texts are escaped. Meaning never depends on a colour alone: each [`Tone`] has a symbol, and stands beside a
//! word.

use maud::{Html, html};
pub(crate) use portolan_units::rounded::counted;
use portolan_units::text::is_control;
use std::borrow::Cow;

/// Maximum number of characters of a text that clients have chosen, such as an annotation.
const MOST_CHARACTERS: usize = 1_000;
/// The same for a text that stays on one line, such as a platform. Longer ones would be wider than a phone.
const MOST_ON_A_LINE: usize = 18;

/// How something is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// As it should be.
    Good,
    /// In progress.
    Busy,
    /// Somebody should look at it.
    Warning,
    /// It fails.
    Bad,
    /// Nothing to say about it.
    Idle,
}

impl Tone {
    /// Its class in the style sheet, and its symbol.
    const fn look(self) -> (&'static str, &'static str) {
        match self {
            Self::Good => ("good", "✓"),
            Self::Busy => ("busy", "↻"),
            Self::Warning => ("warning", "!"),
            Self::Bad => ("bad", "✕"),
            Self::Idle => ("idle", "–"),
        }
    }

    /// Its class, for pictures.
    pub(crate) const fn class(self) -> &'static str {
        self.look().0
    }
}

/// A state in one or two words.
pub(crate) fn mark(tone: Tone, word: &str) -> Html {
    let (class, symbol) = tone.look();
    html! { span class={ "mark " (class) } { span aria-hidden="true" { (symbol) } " " (word) } }
}

/// A message about the page, or about what a form has done.
pub(crate) fn notice(tone: Tone, content: &Html) -> Html {
    let (class, symbol) = tone.look();
    html! {
        div class={ "notice " (class) } role=[(tone == Tone::Bad).then_some("alert")] {
            span aria-hidden="true" { (symbol) }
            div { (content) }
        }
    }
}

/// A part of a page with a heading.
pub(crate) fn section(title: &str, content: &Html) -> Html {
    html! { section { h2 { (title) } (content) } }
}

/// A part that a script keeps up to date while somebody looks at it. `id` is unique on the page.
pub(crate) fn live(id: &str, content: &Html) -> Html {
    html! { div id=(id) data-live { (content) } }
}

/// Parts beside each other, as many as fit.
pub(crate) fn cards(cards: &[Html]) -> Html {
    html! { div.cards { @for card in cards { div.card { (card) } } } }
}

/// A section in a card.
pub(crate) fn panel(title: &str, content: &Html) -> Html {
    html! { section.card { h2 { (title) } (content) } }
}

/// A part that opens with a click or a key, also without the script.
pub(crate) fn disclosure(title: &str, is_open: bool, content: &Html) -> Html {
    html! { details.disclosure open[is_open] { summary { (title) } (content) } }
}

/// Buttons and links in one row.
pub(crate) fn actions(content: &Html) -> Html {
    html! { div.actions { (content) } }
}

/// Names with their values.
pub(crate) fn facts(facts: &[(&str, Html)]) -> Html {
    html! { dl.facts { @for (name, value) in facts { div { dt { (name) } dd { (value) } } } } }
}

/// A table. On narrow screens, each row becomes a card. The first cell of a row is its heading.
pub(crate) fn table(caption: &str, columns: &[&str], rows: &[Vec<Html>]) -> Html {
    table_of(caption, columns, &html! { @for row in rows { tr role="row" { (cells(columns, row)) } } })
}

/// A table whose rows a script keeps up to date, each in its place. So nobody clicks on another row than intended. Each
/// row has an id, which is unique on the page.
pub(crate) fn live_table(caption: &str, columns: &[&str], rows: &[(String, Vec<Html>)]) -> Html {
    let rows = html! { @for (id, row) in rows { tr id=(id) role="row" data-live { (cells(columns, row)) } } };
    table_of(caption, columns, &rows)
}

fn table_of(caption: &str, columns: &[&str], rows: &Html) -> Html {
    // The roles remain if the style sheet changes the layout.
    html! {
        table role="table" {
            caption { (caption) }
            thead role="rowgroup" {
                tr role="row" { @for column in columns { th scope="col" role="columnheader" { (column) } } }
            }
            tbody role="rowgroup" { (rows) }
        }
    }
}

/// The text of a fragment with its tags, for comparisons.
pub(crate) fn source_of(fragment: &Html) -> String {
    fragment.clone().into_string()
}

fn cells(columns: &[&str], row: &[Html]) -> Html {
    html! {
        @for (at, (cell, column)) in row.iter().zip(columns).enumerate() {
            @if at == 0 {
                th scope="row" role="rowheader" data-label=(column) { (cell) }
            } @else {
                // On narrow screens, a cell is a grid of its label and this element. A dash is not worth a line.
                @let class = (source_of(cell) == "–").then_some("absent");
                td class=[class] role="cell" data-label=(column) { div { (cell) } }
            }
        }
    }
}

/// Instead of an empty list: what is missing, and what to do next.
pub(crate) fn empty(title: &str, content: &Html) -> Html {
    html! { div.empty { p { strong { (title) } } (content) } }
}

/// The way to this page, from the top. The last entry is the page itself.
pub(crate) fn crumbs(entries: &[(&str, String)]) -> Html {
    html! {
        nav.crumbs aria-label="Path" {
            ol {
                @for (at, (text, address)) in entries.iter().enumerate() {
                    li {
                        @if at + 1 == entries.len() {
                            span aria-current="page" { (text) }
                        } @else {
                            a href=(address) { (text) }
                        }
                    }
                }
            }
        }
    }
}

/// Views of the same thing: text, address, and whether it is the current one.
pub(crate) fn tabs(label: &str, entries: &[(&str, String, bool)]) -> Html {
    html! {
        nav.tabs aria-label=(label) {
            @for (text, address, is_current) in entries {
                a href=(address) aria-current=[is_current.then_some("page")] { (text) }
            }
        }
    }
}

/// The link to the next part of a list.
pub(crate) fn next_page(address: &str) -> Html {
    html! { p.pager { a rel="next" href=(address) { "Next page" } } }
}

/// A text that people copy, such as an address.
pub(crate) fn copyable(text: &str) -> Html {
    html! { span.copy { code { (text) } (copy_button(text)) } }
}

/// A command for a terminal.
pub(crate) fn command(text: &str) -> Html {
    html! { div.command { (copyable(text)) } }
}

/// A digest, as far as people compare it. The button copies all of it.
pub(crate) fn digest(digest: &str) -> Html {
    html! { span.copy { (short_digest(digest)) (copy_button(digest)) } }
}

/// A digest, as far as people compare it.
pub(crate) fn short_digest(digest: &str) -> Html {
    const SHOWN: usize = "sha256:".len() + 12;
    html! { code.unbroken title=(digest) { (digest.get(..SHOWN).unwrap_or(digest)) } }
}

/// The name of a prefix in a text.
pub(crate) const fn prefix_name(prefix: &str) -> &str {
    if prefix.is_empty() { "all repositories" } else { prefix }
}

/// Code that stays on one line, such as a platform.
pub(crate) fn unbroken(text: &str) -> Html {
    html! { code.unbroken { (cut_after(text, MOST_ON_A_LINE)) } }
}

/// A button that copies a text. Only the script can do that: without it, the style sheet hides the button.
pub(crate) fn copy_button(text: &str) -> Html {
    html! { button type="button" data-copy=(text) aria-label={ "Copy " (text) } { "Copy" } }
}

/// How much of something is used, such as a quota.
pub(crate) fn meter(label: &str, used: u64, total: u64) -> Html {
    html! { meter min="0" max=(total.max(1)) high=(total / 10 * 9) value=(used) aria-label=(label) { (label) } }
}

/// A number with separators.
pub(crate) fn number(value: u64) -> String {
    portolan_units::rounded::grouped(&value.to_string())
}

/// A size in decimal units.
pub(crate) fn size(bytes: u64) -> String {
    portolan_units::rounded::size(bytes as f64)
}

/// The beginning of a text that clients have chosen.
pub(crate) fn cut(text: &str) -> Cow<'_, str> {
    cut_after(text, MOST_CHARACTERS)
}

/// A text without what follows this number of characters.
pub(crate) fn cut_after(text: &str, characters: usize) -> Cow<'_, str> {
    match text.char_indices().nth(characters) {
        Some((end, _)) => Cow::Owned(format!("{}…", without_controls(&text[..end]))),
        None => without_controls(text),
    }
}

/// Replaces the characters with which a text could hide or reorder its parts.
pub(crate) fn without_controls(text: &str) -> Cow<'_, str> {
    let is_hidden = |character: char| is_control(character) && !character.is_whitespace();
    if text.contains(is_hidden) { Cow::Owned(text.replace(is_hidden, "\u{fffd}")) } else { Cow::Borrowed(text) }
}

/// A text of the API, which has its commands between backticks.
pub(crate) fn with_commands(text: &str) -> Html {
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at.is_multiple_of(2) { (part) } @else { code { (part) } }
        }
    }
}

/// A form for a change. Browsers send where it comes from, so it needs no token.
pub(crate) fn form(address: &str, content: &Html) -> Html {
    html! { form method="post" action=(address) { (content) } }
}

/// A form that only selects what a page shows. Its fields become a part of the address.
pub(crate) fn filter(address: &str, content: &Html) -> Html {
    html! { form method="get" action=(address) { (content) } }
}

/// A field for one line. `hint` may be empty.
pub(crate) fn field(label: &str, name: &str, value: &str, hint: &str) -> Html {
    labelled(label, hint, &text_input(name, value, "off"))
}

/// The field for the name of a person beside [`password`]. Password managers fill in both.
pub(crate) fn user_name(value: &str, hint: &str) -> Html {
    labelled("Name", hint, &text_input("name", value, "username"))
}

/// Phones would begin names with an uppercase letter.
fn text_input(name: &str, value: &str, purpose: &str) -> Html {
    html! {
        input type="text" name=(name) value=(value) autocomplete=(purpose) autocapitalize="none" spellcheck="false";
    }
}

/// A field for a password. `purpose`: `current-password` or `new-password`.
pub(crate) fn password(label: &str, name: &str, purpose: &str) -> Html {
    labelled(label, "", &html! { input type="password" name=(name) autocomplete=(purpose) required; })
}

/// A field for several lines.
pub(crate) fn area(label: &str, name: &str, value: &str, hint: &str) -> Html {
    labelled(label, hint, &html! { textarea name=(name) rows="4" spellcheck="false" { (value) } })
}

/// A list of values with their texts, one of which is chosen.
pub(crate) fn choice(label: &str, name: &str, options: &[(&str, &str)], chosen: &str) -> Html {
    let options = html! {
        @for (value, text) in options { option value=(value) selected[*value == chosen] { (text) } }
    };
    labelled(label, "", &html! { select name=(name) { (options) } })
}

/// A box to check.
pub(crate) fn checkbox(label: &str, name: &str, value: &str, is_checked: bool) -> Html {
    html! { label.check { input type="checkbox" name=(name) value=(value) checked[is_checked]; " " (label) } }
}

/// Boxes that belong together.
pub(crate) fn boxes(label: &str, content: &Html) -> Html {
    html! { fieldset { legend { (label) } (content) } }
}

/// A box that selects a row of a table.
pub(crate) fn select_row(name: &str, value: &str) -> Html {
    html! { input type="checkbox" name=(name) value=(value) aria-label={ "Select " (value) }; }
}

/// A box that selects all rows. Only the script can do that: without it, the style sheet hides the box.
pub(crate) fn select_all(name: &str) -> Html {
    html! { label.check { input type="checkbox" data-check-all=(name); " Select all" } }
}

/// A value that a form passes on.
pub(crate) fn hidden(name: &str, value: &str) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}

/// The button that sends a form.
pub(crate) fn submit(label: &str) -> Html {
    html! { button type="submit" { (label) } }
}

/// The button of a form that removes something.
pub(crate) fn remove(label: &str) -> Html {
    html! { button.danger type="submit" { (label) } }
}

fn labelled(label: &str, hint: &str, input: &Html) -> Html {
    html! { label.field { span { (label) } (input) @if !hint.is_empty() { small { (hint) } } } }
}

#[cfg(test)]
mod tests {
    use super::{
        MOST_CHARACTERS, Tone, copyable, counted, cut, cut_after, digest, field, live_table, mark, table, unbroken,
        user_name, with_commands,
    };
    use maud::html;

    #[test]
    fn texts_of_others_cannot_change_a_page() {
        let hostile = "\"><script>alert(1)</script>";
        let cell = html! { (hostile) };
        for part in [
            copyable(hostile),
            field(hostile, hostile, hostile, hostile),
            user_name(hostile, hostile),
            unbroken(hostile),
            mark(Tone::Bad, hostile),
            table(hostile, &[hostile], &[vec![cell.clone()]]),
            live_table(hostile, &[hostile], &[(hostile.to_owned(), vec![cell])]),
        ] {
            let part = part.into_string();
            assert!(part.contains("&quot;&gt;&lt;script&gt;") && !part.contains("<script"), "{part}");
        }
    }

    #[test]
    fn a_long_digest_is_shortened_but_copied_as_a_whole() {
        let full = format!("sha256:{}", "ab".repeat(32));
        let part = digest(&full).into_string();
        assert!(part.contains(">sha256:abababababab</code>") && part.contains(&format!("data-copy=\"{full}\"")));
        assert!(digest("ü").into_string().contains(">ü</code>"));
    }

    #[test]
    fn each_row_of_a_live_table_has_its_id_and_all_roles() {
        let row = |id: &str| (id.to_owned(), vec![html! { (id) }, html! { "x" }]);
        let html = live_table("Tags", &["Tag", "Size"], &[row("v1"), row("v2")]).into_string();
        for expected in ["<tr id=\"v2\" role=\"row\" data-live>", "role=\"rowheader\" data-label=\"Tag\">v1</th>"] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        assert_eq!(html.matches("role=\"cell\" data-label=\"Size\"><div>x</div></td>").count(), 2, "{html}");
    }

    #[test]
    fn a_cell_without_a_value_is_marked_for_narrow_screens() {
        let row = (String::new(), vec![html! { "v1" }, html! { "–" }, html! { "eu – us" }]);
        let html = live_table("Tags", &["Tag", "Pulls", "Regions"], &[row]).into_string();
        assert!(html.contains("<td class=\"absent\"") && html.matches("absent").count() == 1, "{html}");
    }

    #[test]
    fn numbers_have_separators_and_a_matching_noun() {
        assert_eq!([0, 1, 1_204].map(|number| counted(number, "blob")), ["0 blobs", "1 blob", "1,204 blobs"]);
        assert_eq!([1, 2].map(|number| counted(number, "repository")), ["1 repository", "2 repositories"]);
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let longest = "ü".repeat(MOST_CHARACTERS);
        assert_eq!(cut(&longest), longest);
        assert_eq!(cut(&format!("{longest}ü")), format!("{longest}…"));
        assert_eq!(cut_after("üüü", 2), "üü…");
    }

    #[test]
    fn a_name_cannot_reverse_its_ending() {
        assert_eq!(cut("a\u{202e}txt.exe\n"), "a\u{fffd}txt.exe\n");
    }

    #[test]
    fn only_commands_are_code() {
        for (text, expected) in [
            ("eu is down", "eu is down"),
            ("run `portolan rpo`; <b>", "run <code>portolan rpo</code>; &lt;b&gt;"),
            ("an `open end", "an <code>open end</code>"),
        ] {
            assert_eq!(with_commands(text).into_string(), expected);
        }
    }
}

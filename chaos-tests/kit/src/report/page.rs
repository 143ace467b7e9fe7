//! The frame of a page: a single HTML file without external resources, with light and dark colors, and readable on a
//! phone. All tags are closed, so it is valid XML too.

use super::text_format;
use maud::{DOCTYPE, Html, html};

/// The colors, and the styles of text, tables and charts.
const STYLE: &str = include_str!("page.css");

/// The parts of a page.
pub struct Page<'a> {
    pub title: &'a str,
    /// Style sheet in addition to the common one.
    pub style: &'static str,
    /// JavaScript at the end of the page. Empty: none.
    pub script: &'static str,
    pub content: Html,
}

impl Page<'_> {
    /// The page as HTML.
    #[must_use]
    pub fn draw(self) -> String {
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    // Closed by hand: the template leaves void tags open, which HTML allows and XML does not.
                    (Html::from_already_escaped_const("<meta charset=\"utf-8\"/>"))
                    (Html::from_already_escaped_const("<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>"))
                    title { (text_format::clean(self.title)) }
                    style { (Html::from_already_escaped_const(STYLE)) (Html::from_already_escaped_const(self.style)) }
                }
                body {
                    main { (self.content) }
                    @if !self.script.is_empty() { script { (Html::from_already_escaped_const(self.script)) } }
                }
            }
        }
        .into_string()
    }
}

/// Labels with their values.
#[must_use]
pub fn facts<'a>(facts: impl IntoIterator<Item = (&'a str, String)>) -> Html {
    html! {
        div class="facts" {
            @for (name, value) in facts {
                div { span { (text_format::clean(name)) } span { (text_format::clean(&value)) } }
            }
        }
    }
}

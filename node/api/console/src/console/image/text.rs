//! Texts and references in an image. The client that pushed the image chose them, so they are escaped and limited in
//! length.

use crate::console::address::image;
use crate::console::parts::cut;
use maud::{Html, html};
use std::fmt::Display;

/// Length of the beginning of a digest that people compare.
const DIGEST_BYTES: usize = "sha256:".len() + 12;

/// A name with its value in a table.
pub(super) fn pair((name, value): (&str, &str)) -> Vec<Html> {
    vec![html! { (cut(name)) }, html! { (cut(value)) }]
}

/// Code of an image, such as a command.
pub(super) fn code(text: &str) -> Html {
    html! { code { (cut(text)) } }
}

/// A link to the page of an image, with the beginning of its digest.
pub(super) fn link(repo: &str, digest: &impl Display) -> Html {
    let digest = digest.to_string();
    let shown = digest.get(..DIGEST_BYTES).unwrap_or(&digest);
    html! { a href=(image(&format!("{repo}@{digest}"))) title=(digest) { code { (shown) } } }
}

#[cfg(test)]
mod tests {
    use super::link;

    #[test]
    fn a_link_has_the_whole_digest_and_shows_its_beginning() {
        let digest = format!("sha256:{}", "ab".repeat(32));
        let html = link("team/app", &digest).into_string();
        assert!(html.contains(&format!("href=\"/ui/images/team/app@{digest}\"")), "{html}");
        assert!(html.contains("<code>sha256:abababababab</code>"), "{html}");
    }
}

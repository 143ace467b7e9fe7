//! The image that a form is about.

use crate::console::address::{image, with_query};
use crate::console::call::PageCall;
use crate::console::parts::short_digest;
use crate::console::principals::forms::invalid;
use crate::console::refusal::PageRefusal;
use crate::console::repo_parts::path;
use maud::{Html, html};
use portolan_oci::{Digest, ParseError, Reference};
use portolan_registry::ImageRef;

/// A change applies to the digest that the person has seen, even if the tag moves meanwhile.
pub(crate) struct ShownImage {
    pub(crate) name: ImageRef,
    pub(crate) digest: Digest,
}

impl ShownImage {
    /// Reads `?image=&digest=`.
    pub(super) fn of(call: &PageCall) -> Result<Self, PageRefusal> {
        let [name, digest] = ["image", "digest"].map(|key| call.query.get(key).unwrap_or_default());
        let parse = || Ok::<_, ParseError>(Self { name: name.parse()?, digest: digest.parse()? });
        parse().map_err(|error| invalid(error.to_string()))
    }

    /// The address of a page about this image.
    pub(crate) fn address(&self, page: &str) -> String {
        with_query(page, &[("image", &self.name.to_string()), ("digest", &self.digest.to_string())])
    }

    pub(crate) fn repo(&self) -> &str {
        self.name.repo.as_str()
    }

    /// `REPOSITORY@DIGEST`.
    pub(crate) fn pinned(&self) -> String {
        format!("{}@{}", self.name.repo, self.digest)
    }

    /// The way to a page about this image, and the link back.
    pub(super) fn header(&self, title: &str) -> Html {
        html! {
            (path(self.repo(), Some(title)))
            p {
                a href=(image(&self.name.to_string())) { "Back to " (self.title()) }
                @if matches!(self.name.reference, Reference::Tag(_)) { " (" (short_digest(&self.digest.to_string())) ")" }
            }
        }
    }

    /// The name in a heading.
    pub(super) fn title(&self) -> String {
        match self.name.reference {
            Reference::Tag(_) => self.name.to_string(),
            Reference::Digest(digest) => format!("{}@{:.19}", self.name.repo, digest.to_string()),
        }
    }
}

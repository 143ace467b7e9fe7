//! The copies of an image that `image purge` and `image quarantine` leave in other repositories.

use super::formatting::counted;
use portolan_registry::RemainingCopies;

/// A line for each copy, each after a line break.
pub(super) fn remaining_lines(copies: &RemainingCopies) -> String {
    let mut lines: Vec<String> = copies.images.iter().map(|image| format!("\nremains  {image}")).collect();
    if copies.unnamed > 0 {
        let images = counted(copies.unnamed, "image");
        lines.push(format!("\nremains  {images} that the node does not name; ask an admin to search for the digest"));
    }
    lines.concat()
}

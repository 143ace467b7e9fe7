//! Globs for the names of nodes, repositories and tags.

/// Whether a name matches a glob, in which `*` stands for any text.
#[must_use]
pub fn matches_glob(name: &str, glob: &str) -> bool {
    let Some((start, rest)) = glob.split_once('*') else { return name == glob };
    let Some(mut name) = name.strip_prefix(start) else { return false };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        let Some(position) = name.find(part) else { return false };
        name = &name[position + part.len()..];
    }
    name.ends_with(end)
}

/// Whether a list of globs selects a name. A glob after `!` excludes names, wherever it is in the list. A list without
/// other globs selects all remaining names.
pub fn selects<'g>(globs: impl IntoIterator<Item = &'g str>, name: &str) -> bool {
    let mut is_included = false;
    let mut has_inclusions = false;
    for glob in globs {
        if let Some(glob) = excluded(glob) {
            if matches_glob(name, glob) {
                return false;
            }
        } else {
            has_inclusions = true;
            is_included |= matches_glob(name, glob);
        }
    }
    is_included || !has_inclusions
}

/// Returns the glob of an exclusion.
#[must_use]
pub fn excluded(glob: &str) -> Option<&str> {
    glob.strip_prefix('!')
}

#[cfg(test)]
mod tests {
    use super::matches_glob;

    #[test]
    fn a_star_in_a_glob_matches_any_text() {
        let cases = [
            ("eu2", "eu2", true),
            ("eu2", "eu", false),
            ("eu2", "eu*", true),
            ("eu2", "*", true),
            ("eu2", "*2", true),
            ("eu2", "*3", false),
            ("eu2", "e*2", true),
            ("eu2", "eu2*", true),
            ("eu2", "us*", false),
            ("eu-west-2", "eu*west*2", true),
            ("eu-west-2", "*west*", true),
            ("eu-west-2", "*west*west*", false),
            ("eu-west-2", "**2", true),
            // The parts of a glob do not overlap.
            ("aba", "ab*ba", false),
            ("abba", "ab*ba", true),
            ("aaa", "*aa*aa", false),
        ];
        for (name, glob, expected) in cases {
            assert_eq!(matches_glob(name, glob), expected, "{name} {glob}");
        }
    }
}

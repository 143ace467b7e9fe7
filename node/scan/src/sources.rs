//! Finds the operating systems for which a database has advisories. Trivy reports no findings and no error for others.
//!
//! The database is a bbolt file, whose top-level keys name sources such as `debian 12`.

use crate::error::TrivyError;
use std::io::{self, Read, Seek, SeekFrom};

const MAGIC: u32 = 0xED0C_DAED;
/// The size of the header of a page, and of each element after it.
const ELEMENT_BYTES: u64 = 16;
const BRANCH_PAGE: u16 = 1;
const LEAF_PAGE: u16 = 2;
/// The public database has a few hundred sources.
const MAX_ELEMENTS: u64 = 10_000;
const MAX_NAME_BYTES: u32 = 256;

/// The families of Trivy, and the names of their sources without the release.
const FAMILIES: [(&str, &str); 20] = [
    ("alma", "alma"),
    ("alpine", "alpine"),
    ("amazon", "amazon linux"),
    ("azurelinux", "azure linux"),
    ("cbl-mariner", "cbl-mariner"),
    ("centos", "red hat"),
    ("chainguard", "chainguard"),
    ("debian", "debian"),
    ("echo", "echo"),
    ("minimos", "minimos"),
    ("opensuse-leap", "opensuse leap"),
    ("opensuse-tumbleweed", "opensuse tumbleweed"),
    ("oracle", "oracle linux"),
    ("photon", "photon os"),
    ("redhat", "red hat"),
    ("rocky", "rocky"),
    ("slem", "suse linux enterprise micro"),
    ("sles", "suse linux enterprise"),
    ("ubuntu", "ubuntu"),
    ("wolfi", "wolfi"),
];

/// The names of the sources in a database, in lower case.
#[derive(Clone, Debug, Default)]
pub struct AdvisorySources(Vec<String>);

impl AdvisorySources {
    /// # Errors
    /// `Database`.
    pub fn read(file: impl Read + Seek) -> Result<Self, TrivyError> {
        let names = BoltFile(file).top_keys().map_err(|error| TrivyError::Database(format!("trivy.db: {error}")))?;
        if names.iter().all(|name| ["data-source", "vulnerability"].contains(&name.as_str())) {
            return Err(TrivyError::Database("trivy.db has no advisories".to_owned()));
        }
        Ok(Self(names))
    }

    /// Whether a release certainly has no source. That is unknown for other families than [`FAMILIES`].
    pub(crate) fn lack(&self, family: &str, release: &str) -> bool {
        let Some((_, name)) = FAMILIES.iter().find(|(known, _)| *known == family) else { return false };
        // The releases of Alpine edge have names such as `3.23.0_alpha20250612`.
        let release = if family == "alpine" && release.contains('_') { "edge" } else { release };
        let is_meant = |listed: &str| {
            let rest = release.strip_prefix(listed.trim_start().trim_end_matches("-esm"));
            listed.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', ' ']))
        };
        !self.0.iter().filter_map(|source| source.strip_prefix(name)).any(is_meant)
    }
}

struct BoltFile<F>(F);

impl<F: Read + Seek> BoltFile<F> {
    fn bytes<const N: usize>(&mut self, at: u64) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.0.seek(SeekFrom::Start(at))?;
        self.0.read_exact(&mut bytes).map(|()| bytes)
    }

    fn top_keys(&mut self) -> io::Result<Vec<String>> {
        let damaged = || io::Error::other("it is not a bbolt file, or is damaged");
        if u32::from_le_bytes(self.bytes(16)?) != MAGIC {
            return Err(damaged());
        }
        let page_bytes = u64::from(u32::from_le_bytes(self.bytes(24)?));
        // Each of the first two pages names a root, and the one with the later transaction counts.
        let is_second = u64::from_le_bytes(self.bytes(page_bytes + 64)?) > u64::from_le_bytes(self.bytes(64)?);
        let root = u64::from_le_bytes(self.bytes(u64::from(is_second) * page_bytes + 32)?);
        let (mut pages, mut keys, mut left) = (vec![root], Vec::new(), MAX_ELEMENTS);
        while let Some(page) = pages.pop() {
            let start = page.checked_mul(page_bytes).filter(|start| *start < 1 << 62).ok_or_else(damaged)?;
            let kind = u16::from_le_bytes(self.bytes(start + 8)?);
            let count = u64::from(u16::from_le_bytes(self.bytes(start + 10)?));
            left = left.checked_sub(count).ok_or_else(damaged)?;
            for element in (1..=count).map(|number| start + number * ELEMENT_BYTES) {
                match kind {
                    BRANCH_PAGE => pages.push(u64::from_le_bytes(self.bytes(element + 8)?)),
                    LEAF_PAGE => keys.push(self.key_of(element)?),
                    _ => return Err(damaged()),
                }
            }
        }
        Ok(keys)
    }

    fn key_of(&mut self, element: u64) -> io::Result<String> {
        let offset = u32::from_le_bytes(self.bytes(element + 4)?);
        let mut key = vec![0; u32::from_le_bytes(self.bytes(element + 8)?).min(MAX_NAME_BYTES) as usize];
        self.0.seek(SeekFrom::Start(element + u64::from(offset)))?;
        self.0.read_exact(&mut key).map(|()| String::from_utf8_lossy(&key).to_ascii_lowercase())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn keys_are_found_below_a_branch_and_a_circle_ends() {
        let mut file = *include_bytes!("../../oci/fuzz/corpus/scan/bolt");
        let read = |file| super::AdvisorySources::read(std::io::Cursor::new(file)).ok().map(|sources| sources.0);
        assert_eq!(read(file), Some(vec!["debian 12".to_owned()]));
        // The first element of page 2 names that page.
        file[2 * 128 + 24] = 2;
        assert_eq!(read(file), None);
        // Now it has no elements.
        file[2 * 128 + 10] = 0;
        assert_eq!(read(file), None);
    }

    #[test]
    fn a_source_covers_the_releases_that_begin_with_its_own() {
        let names = ["debian 12", "alpine 3.2", "alpine edge", "amazon linux 2", "red hat", "ubuntu 18.04-esm"];
        let sources = super::AdvisorySources(names.map(str::to_owned).into());
        for (family, release, is_lacking) in [
            ("debian", "12.5", false),
            ("debian", "forky/sid", true),
            ("alpine", "3.20.3", true),
            ("alpine", "3.23.0_alpha20250612", false),
            ("amazon", "2 (Karoo)", false),
            ("amazon", "2023.5", true),
            ("centos", "7.9.2009", false),
            ("ubuntu", "18.04", false),
            ("wolfi", "20230201", true),
            ("newer", "1", false),
        ] {
            assert_eq!(sources.lack(family, release), is_lacking, "{family} {release}");
        }
    }
}

//! Packages and findings as the state stores them: sorted lines with tabs between the fields, deflated, after their
//! length in four bytes. A search looks for a text in a row before it splits any line.

use crate::error::TrivyError;
use bytes::Bytes;
use memchr::{memchr, memmem, memrchr};
use portolan_meta::scan::FindingSeverity;
use std::collections::BTreeSet;
use zlib_rs::{DeflateConfig, InflateConfig, ReturnCode, compress_slice, decompress_slice};

/// A row has to fit into one log entry.
const DEFLATED_BYTES: usize = 192 << 10;
const INFLATED_BYTES: usize = 8 << 20;
/// The window size that means no header and no checksum.
const RAW_DEFLATE: i32 = -15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Package<'a> {
    pub name: &'a str,
    pub version: &'a str,
    /// The source package; empty if it has the same name, or if there is none.
    pub source: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finding<'a> {
    pub id: &'a str,
    pub package: &'a str,
    pub version: &'a str,
    pub severity: FindingSeverity,
    /// Empty if there is no fix.
    pub fixed_version: &'a str,
    /// Counted from the Unix epoch.
    pub published_day: Option<u64>,
    /// The ids of vendors for the same vulnerability, separated by spaces.
    pub aliases: &'a str,
}

impl<'a> Finding<'a> {
    /// Its id, and then its aliases.
    pub fn ids(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        [self.id].into_iter().chain(self.aliases.split_whitespace())
    }
}

/// The lines of a row.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RowText(String);

impl RowText {
    /// Joins lines whose fields have no control characters. Equal ones count once.
    pub(crate) fn of_lines(lines: &BTreeSet<String>) -> Self {
        Self(lines.iter().flat_map(|line| [line, "\n"]).collect())
    }

    /// Returns `None` for a damaged row.
    #[must_use]
    pub fn inflate(row: &[u8]) -> Option<Self> {
        let (length, deflated) = row.split_first_chunk()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok().filter(|length| *length <= INFLATED_BYTES)?;
        let mut text = vec![0; length];
        let (written, code) = decompress_slice(&mut text, deflated, InflateConfig { window_bits: RAW_DEFLATE });
        (code == ReturnCode::Ok && written.len() == length).then(|| String::from_utf8(text).ok().map(Self))?
    }

    /// `what` names the row in the error.
    ///
    /// # Errors
    /// `TooLarge`.
    pub fn deflate(&self, what: &'static str) -> Result<Bytes, TrivyError> {
        let too_large = |limit: usize| TrivyError::TooLarge { what, limit: limit as u64 };
        let length = u32::try_from(self.0.len()).ok().filter(|_| self.0.len() <= INFLATED_BYTES);
        let (length, mut buffer) = (length.ok_or_else(|| too_large(INFLATED_BYTES))?, vec![0; DEFLATED_BYTES]);
        let config = DeflateConfig { window_bits: RAW_DEFLATE, ..DeflateConfig::default() };
        match compress_slice(&mut buffer, self.0.as_bytes(), config) {
            (deflated, ReturnCode::Ok) => Ok([&length.to_be_bytes()[..], deflated].concat().into()),
            _ => Err(too_large(DEFLATED_BYTES)),
        }
    }

    /// Keeps the lines that contain a text in lower case, whatever their own case.
    #[must_use]
    pub fn lines_with(&self, text: &str) -> Self {
        let (lower, finder) = (self.0.as_bytes().to_ascii_lowercase(), memmem::Finder::new(text));
        let (mut lines, mut end) = (String::new(), 0);
        while let Some(found) = finder.find(&lower[end..]).filter(|_| end < lower.len()) {
            let start = memrchr(b'\n', &lower[..end + found]).map_or(0, |at| at + 1);
            end = memchr(b'\n', &lower[start..]).map_or(lower.len(), |at| start + at + 1);
            lines.push_str(&self.0[start..end]);
        }
        Self(lines)
    }

    pub fn packages(&self) -> impl Iterator<Item = Package<'_>> {
        self.0.lines().filter_map(|line| {
            let mut fields = line.split('\t');
            Some(Package { name: fields.next()?, version: fields.next()?, source: fields.next()? })
        })
    }

    pub fn findings(&self) -> impl Iterator<Item = Finding<'_>> {
        self.0.lines().filter_map(|line| {
            let mut fields = line.split('\t');
            Some(Finding {
                id: fields.next()?,
                package: fields.next()?,
                version: fields.next()?,
                severity: FindingSeverity::parse(fields.next()?)?,
                fixed_version: fields.next()?,
                published_day: fields.next()?.parse().ok(),
                aliases: fields.next().unwrap_or_default(),
            })
        })
    }
}

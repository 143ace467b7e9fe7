//! Unpacks the databases of Trivy.

use crate::error::{TrivyError, plain};
use crate::output::parse_date;
use crate::sources::AdvisorySources;
use flate2::read::GzDecoder;
use serde::Deserialize;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const METADATA: &str = "metadata.json";
const METADATA_BYTES: u64 = 64 << 10;
const DATABASE_BYTES: u64 = 8 << 30;
/// Bounds the memory for long names, and the time for entries that are not needed.
const HEADER_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseKind {
    Vulnerabilities,
    /// Identifies Java archives.
    Java,
}

impl DatabaseKind {
    /// The media type of the layer that contains it.
    #[must_use]
    pub const fn layer_type(self) -> &'static str {
        match self {
            Self::Vulnerabilities => "application/vnd.aquasec.trivy.db.layer.v1.tar+gzip",
            Self::Java => "application/vnd.aquasec.trivy.javadb.layer.v1.tar+gzip",
        }
    }

    /// Its folder in the cache of Trivy.
    #[must_use]
    pub const fn folder(self) -> &'static str {
        match self {
            Self::Vulnerabilities => "db",
            Self::Java => "java-db",
        }
    }

    /// The name of its file, and the version of its schema.
    const fn format(self) -> (&'static str, u32) {
        match self {
            Self::Vulnerabilities => ("trivy.db", 2),
            Self::Java => ("trivy-java.db", 1),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DatabaseMetadata {
    version: u32,
    updated_at: String,
}

/// Writes the two files of a database durably into a folder, and ignores everything else. `check` runs before a file is
/// written, with its size.
///
/// # Errors
/// `Database`, `TooLarge`, `Io`, or that of `check`.
pub fn unpack_database(
    kind: DatabaseKind,
    layer: impl Read,
    folder: &Path,
    check: impl Fn(u64) -> Result<(), TrivyError>,
) -> Result<(), TrivyError> {
    let invalid = |error: io::Error| TrivyError::Database(plain(&error.to_string(), 200));
    let mut archive = tar::Archive::new(GzDecoder::new(layer).take(DATABASE_BYTES + HEADER_BYTES));
    // Raw entries leave extensions unread, which the library would load into memory.
    for entry in archive.entries().map_err(invalid)?.raw(true) {
        let mut entry = entry.map_err(invalid)?;
        let (path, size) = (entry.path_bytes(), entry.size());
        let path = path.strip_prefix(b"./").unwrap_or(&path);
        let known = [(METADATA, METADATA_BYTES), (kind.format().0, DATABASE_BYTES)];
        let wanted = known.into_iter().find(|(name, _)| name.as_bytes() == path);
        let Some((name, limit)) = wanted.filter(|_| entry.header().entry_type().is_file()) else { continue };
        if size > limit {
            return Err(TrivyError::TooLarge { what: name, limit });
        }
        check(size)?;
        let mut file = File::create(folder.join(name)).map_err(TrivyError::io("write the database"))?;
        let written = io::copy(&mut entry, &mut file).map_err(|error| match error.raw_os_error() {
            Some(_) => TrivyError::io("write the database")(error),
            None => invalid(error),
        })?;
        if written != size {
            return Err(TrivyError::Database(format!("{name} is truncated")));
        }
        file.sync_all().map_err(TrivyError::io("write the database"))?;
    }
    // The checksum of gzip comes last.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop).map_err(invalid)
}

/// Returns the time at which the database in a folder was built, in milliseconds since the Unix epoch.
///
/// # Errors
/// `Database` if the folder has no complete database of a known schema.
pub fn database_date(kind: DatabaseKind, folder: &Path) -> Result<u64, TrivyError> {
    let (file, schema) = kind.format();
    let lacks = |name: &str| TrivyError::Database(format!("its layer has no file {name}"));
    folder.join(file).metadata().ok().filter(|found| found.len() > 0).ok_or_else(|| lacks(file))?;
    let json = std::fs::read(folder.join(METADATA)).map_err(|_| lacks(METADATA))?;
    let DatabaseMetadata { version, updated_at } = serde_json::from_slice(&json)
        .map_err(|error| TrivyError::Database(plain(&format!("{METADATA}: {error}"), 200)))?;
    if version != schema {
        return Err(TrivyError::Database(format!("its schema has version {version} instead of {schema}")));
    }
    parse_date(&updated_at).ok_or_else(|| TrivyError::Database(format!("{METADATA} has no valid UpdatedAt")))
}

/// Checks the file of the database in a folder, and returns its sources. The Java database has none.
///
/// # Errors
/// `Database` or `Io`.
pub fn database_sources(kind: DatabaseKind, folder: &Path) -> Result<AdvisorySources, TrivyError> {
    let file = File::open(folder.join(kind.format().0)).map_err(TrivyError::io("read the database"))?;
    match kind {
        DatabaseKind::Vulnerabilities => AdvisorySources::read(file),
        DatabaseKind::Java if is_whole_sqlite(file).unwrap_or(false) => Ok(AdvisorySources::default()),
        DatabaseKind::Java => Err(TrivyError::Database("trivy-java.db is truncated, or lacks its tables".to_owned())),
    }
}

/// Trivy takes a failed query for an unknown archive, so no test scan would show the damage.
fn is_whole_sqlite(mut file: File) -> io::Result<bool> {
    let mut head = [0; 32];
    file.read_exact(&mut head)?;
    let page_bytes = match u16::from_be_bytes([head[16], head[17]]) {
        1 => 1 << 16,
        bytes => u64::from(bytes),
    };
    let pages = u32::from_be_bytes([head[28], head[29], head[30], head[31]]);
    // The first page has the schema.
    let mut schema = Vec::new();
    (&file).take(page_bytes).read_to_end(&mut schema)?;
    let has_tables = ["artifacts", "indices"].iter().all(|table| String::from_utf8_lossy(&schema).contains(table));
    Ok(head.starts_with(b"SQLite format 3\0") && has_tables && file.metadata()?.len() >= page_bytes * u64::from(pages))
}

#[cfg(test)]
mod tests;

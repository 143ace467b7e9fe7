//! Tests of the archives of databases.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{DatabaseKind, database_date, unpack_database};
use crate::error::TrivyError;
use flate2::Compression;
use flate2::write::GzEncoder;
use tar::EntryType;

const KIND: DatabaseKind = DatabaseKind::Vulnerabilities;
const METADATA: (&str, &str) = ("metadata.json", r#"{"Version":2,"UpdatedAt":"1970-01-01T00:00:01.5Z"}"#);

/// A name that ends with `@` is a link to the content.
fn layer(files: &[(&str, &str)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, content) in files {
        let (mut header, path) = (tar::Header::new_gnu(), name.trim_end_matches('@'));
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        let data = if path == *name { content.as_bytes() } else { b"" };
        header.set_size(data.len() as u64);
        if path != *name {
            header.set_entry_type(EntryType::Symlink);
            header.set_link_name(content).unwrap();
        }
        header.set_cksum();
        archive.append(&header, data).unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap()
}

/// Returns the date, and the number of files in and beside the folder.
fn unpack(layer: &[u8], free_bytes: u64) -> Result<(u64, usize), String> {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("db");
    std::fs::create_dir(&folder).unwrap();
    let check = |bytes| if bytes <= free_bytes { Ok(()) } else { Err(TrivyError::Disk) };
    let date = unpack_database(KIND, layer, &folder, check).and_then(|()| database_date(KIND, &folder));
    let files = folder.read_dir().unwrap().chain(parent.path().read_dir().unwrap()).count() - 1;
    date.map(|date| (date, files)).map_err(|error| error.to_string())
}

#[test]
fn only_the_two_regular_files_are_unpacked() {
    let files = [("./trivy.db", "data"), ("../trivy.db", "x"), ("other", "x"), ("trivy-java.db", "x"), METADATA];
    assert_eq!(unpack(&layer(&files), 100), Ok((1_500, 2)));
}

#[test]
fn an_unfit_archive_is_refused_with_its_reason() {
    let (valid, long) = (layer(&[("trivy.db", "data"), METADATA]), " ".repeat(70_000));
    let mut flipped = valid.clone();
    flipped[valid.len() - 6] ^= 1;
    for (layer, reason) in [
        (b"no archive".to_vec(), "invalid database"),
        (valid[..valid.len() - 30].to_vec(), "invalid database"),
        (flipped, "checksum"),
        (layer(&[("trivy.db@", "metadata.json"), METADATA]), "no file trivy.db"),
        (layer(&[("trivy.db", "data")]), "no file metadata.json"),
        (layer(&[("trivy.db", "data"), (METADATA.0, &METADATA.1.replace('2', "3"))]), "version 3 instead of 2"),
        (layer(&[("trivy.db", "data"), (METADATA.0, &long)]), "exceeds the limit"),
        (layer(&[("trivy.db", &long), METADATA]), "almost full"),
    ] {
        let result = unpack(&layer, 100);
        assert!(result.as_ref().is_err_and(|error| error.contains(reason)), "{reason}: {result:?}");
    }
}

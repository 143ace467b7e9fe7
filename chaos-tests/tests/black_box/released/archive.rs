//! Archives of recorded folders, and the clock with which a test opens them.

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::Result;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Packs a folder without the paths that `is_omitted` names, which are relative to it. Also omits the locks, the admin
/// tokens and the logs of RocksDB, which every start creates again.
pub(super) fn pack(folder: &Path, archive: &Path, is_omitted: impl Fn(&Path) -> bool) -> Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(File::create(archive)?, Compression::best()));
    let mut folders = vec![folder.to_owned()];
    while let Some(open) = folders.pop() {
        let mut entries = std::fs::read_dir(&open)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        entries.sort();
        for path in entries {
            let inside = path.strip_prefix(folder)?;
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if is_omitted(inside) || name.starts_with("LOG") || ["lock", "admin.token"].contains(&name.as_ref()) {
                continue;
            }
            archive.append_path_with_name(&path, inside)?;
            if path.is_dir() {
                folders.push(path);
            }
        }
    }
    archive.into_inner()?.finish()?;
    Ok(())
}

/// Unpacks an archive, and returns the time `age` after its recording. The files get that time, because an upload
/// without activity for a day would expire.
pub(super) fn unpack(archive: &Path, folder: &Path, age: Duration) -> Result<SystemTime> {
    let (mut paths, mut recorded) = (Vec::new(), 0);
    for entry in tar::Archive::new(GzDecoder::new(File::open(archive)?)).entries()? {
        let mut entry = entry?;
        recorded = recorded.max(entry.header().mtime()?);
        paths.push(folder.join(entry.path()?));
        entry.unpack_in(folder)?;
    }
    let now = UNIX_EPOCH + Duration::from_secs(recorded) + age;
    for path in paths {
        File::open(path)?.set_modified(now)?;
    }
    Ok(now)
}

/// Arguments for a cluster that set the clock of its nodes, and of the commands that set them up.
pub(super) fn launcher_at(now: SystemTime) -> Result<Vec<String>> {
    let launcher =
        clock_at(now)?.iter().fold("env".to_owned(), |words, (name, value)| format!("{words} {name}={value}"));
    Ok(vec!["--launcher".to_owned(), launcher])
}

/// Variables that set the clock of a node. With the real clock, results would change as the recorded certificates, holds
/// and trash expire.
pub(super) fn clock_at(now: SystemTime) -> Result<Vec<(&'static str, String)>> {
    let environment = clock::environment_at(now);
    if environment.is_empty() {
        return Err("libfaketime is not installed; run `deploy/test.sh setup checks`".into());
    }
    Ok(environment)
}

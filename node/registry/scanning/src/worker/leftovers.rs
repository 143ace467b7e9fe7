//! Removes the folders of interrupted jobs, which contain plain layers.

use std::io::ErrorKind;
use std::path::Path;

/// Removes the folder of the jobs, if it exists. Returns a message for the operator if that fails. Blocks.
pub(super) fn remove_jobs(folder: &Path) -> Option<String> {
    let error = std::fs::remove_dir_all(folder).err().filter(|error| error.kind() != ErrorKind::NotFound)?;
    Some(format!("cannot remove {}, which may contain plain layers: {error}; remove it manually", folder.display()))
}

pub(super) fn remove_jobs_or_warn(folder: &Path) {
    if let Some(error) = remove_jobs(folder) {
        tracing::warn!(error, "files of earlier scans remain");
    }
}

#[cfg(test)]
mod tests {
    use super::remove_jobs;

    #[test]
    fn a_failed_removal_is_reported_but_a_missing_folder_is_not() -> std::io::Result<()> {
        let folder = tempfile::tempdir()?;
        let jobs = folder.path().join("jobs");
        assert_eq!(remove_jobs(&jobs), None);
        std::fs::create_dir_all(jobs.join("1"))?;
        assert_eq!((remove_jobs(&jobs), jobs.exists()), (None, false));
        // Unlike missing permissions, a file in place of the folder also fails for root.
        std::fs::write(&jobs, "layer")?;
        assert!(remove_jobs(&jobs).is_some_and(|message| message.contains("jobs, which may contain plain layers")));
        Ok(())
    }
}

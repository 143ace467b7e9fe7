//! `portolan cluster secret`.

use super::terminal::print_line;
use crate::cli::ClusterSecretArgs;
use portolan_process::error::CommandError;
use portolan_trust::JoinSecret;
use std::io;
use std::path::Path;

/// Prints a secret for the nodes of a new cluster, or writes it to a file.
///
/// # Errors
/// Fails if the file cannot be written, or standard output is closed.
pub fn run(args: &ClusterSecretArgs) -> Result<(), CommandError> {
    let secret = JoinSecret::generate();
    let Some(file) = &args.file else { return Ok(print_line(&secret)?) };
    let is_new = write_if_missing(file, &secret).map_err(CommandError::file(file))?;
    let result = if is_new { "has a new secret" } else { "has a secret already; it stays as it is" };
    Ok(print_line(&format!("{} {result}", file.display()))?)
}

/// Writes a secret that only the owner can read. Returns whether the file was missing or empty.
fn write_if_missing(path: &Path, secret: &str) -> io::Result<bool> {
    match std::fs::metadata(path) {
        Ok(file) if file.len() > 0 => return Ok(false),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    portolan_durable::replace(path, format!("{secret}\n").as_bytes(), 0o600)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ClusterSecretArgs, JoinSecret, run};
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_secret_is_written_once_and_only_its_owner_can_read_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("run/secret");
        let args = ClusterSecretArgs { file: Some(path.clone()) };
        run(&args).unwrap();
        let secret = std::fs::read_to_string(&path).unwrap();
        JoinSecret::parse(&secret).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        run(&args).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), secret);
    }
}

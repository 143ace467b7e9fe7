//! Explains why a PEM file cannot be used, and how to correct it.

use crate::data_dir::ownership_problem;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Why a file cannot be read or parsed.
pub(crate) fn problem<T>(path: &Path, parse: fn(&[u8]) -> Result<T, portolan_pem::PemError>) -> Option<String> {
    match std::fs::read(path) {
        Ok(pem) => parse(&pem).err().map(|error| error.to_string()),
        Err(error) => Some(error.to_string()),
    }
}

/// The format of a file that is not valid PEM, or why the node may not read it, and the correction; `None` if the
/// message of the parser is the best one.
pub(crate) fn explain(path: &Path, data_dir: Option<&Path>) -> Option<String> {
    let shown = path.display();
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(_) if path.starts_with("~") => {
            return Some("only shells expand \"~\": write the absolute path".to_owned());
        }
        Err(error) => {
            let own = data_dir.and_then(|data_dir| ownership_problem(data_dir, &format!("{shown}: {error}")));
            let is_denied = error.kind() == ErrorKind::PermissionDenied;
            let denied = || is_denied.then(|| "this user may not read it; give the node a copy of its own".to_owned());
            return own.map(|own| own.to_string()).or_else(denied);
        }
    };
    let text = String::from_utf8_lossy(&bytes);
    let is_key = text.contains("PRIVATE KEY-----");
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        Some("it is saved as UTF-16; save it as UTF-8".to_owned())
    } else if is_key && text.contains("ENCRYPTED") {
        Some(format!("the key has a passphrase; remove it: openssl pkey -in {shown} -out NEW-FILE"))
    } else if bytes.starts_with(&[0x30]) {
        Some(format!(
            "it is DER; convert it: openssl x509 -in {shown} -out NEW-FILE for a certificate, openssl pkey -in {shown} \
             -out NEW-FILE for a key"
        ))
    } else {
        None
    }
}

/// Whether users other than the owner and the group can read a file.
pub(crate) fn is_world_readable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0)
}

//! The sources of the master key. No message has their content, or the text of a command.

use super::text::decode;
use portolan_keyring::MasterKeys;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

#[cfg(test)]
mod tests;

/// The variable in which systemd names the folder with the credentials of a service.
pub const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const COMMAND_POLL: Duration = Duration::from_millis(10);
const MAX_BYTES: usize = 16 << 10;
/// The folders that the sandbox of the scanner can read.
const PROGRAM_FOLDERS: [&str; 6] = ["/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/usr/lib64"];

/// Why a process lacks the master key.
#[derive(Debug, thiserror::Error)]
pub enum MasterKeyError {
    #[error("cannot use {0} as the master key: {1}")]
    File(MasterKeySource, String),
    #[error("the key command failed: {0}; its output is never logged, so run it by hand to see the cause")]
    Command(String),
    #[error(
        "the master key {0} is needed, but none is configured; set encryption.key_file or encryption.key_command, or \
         give a command --key-file or --key-command"
    )]
    Missing(String),
    #[error("the master key {needed} is needed, but {origin} has {}; provide the needed key there", found.join(", "))]
    Wrong { origin: MasterKeySource, found: Vec<String>, needed: String },
}

impl MasterKeyError {
    /// Whether another attempt would fail in the same way. A KMS may be back by then.
    pub const fn is_usage_error(&self) -> bool {
        !matches!(self, Self::Command(_))
    }
}

/// The place from which a process reads the master keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MasterKeySource {
    #[default]
    Unset,
    File(PathBuf),
    /// A file that systemd provides.
    Credential(PathBuf),
    Command(String),
}

impl fmt::Display for MasterKeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_key = |name: &std::ffi::OsStr| MasterKeys::parse(name.as_encoded_bytes()).is_ok();
        match self {
            Self::Unset => f.write_str("no source"),
            Self::File(path) if path.file_name().is_some_and(is_key) => f.write_str("a file that is named like a key"),
            Self::File(path) => write!(f, "the file {}", path.display()),
            Self::Credential(path) => write!(f, "the systemd credential {}", path.display()),
            Self::Command(_) => f.write_str("the output of the key command"),
        }
    }
}

impl MasterKeySource {
    /// Takes the first source that is given. `credentials` is the value of [`CREDENTIALS_DIRECTORY`].
    pub fn choose(file: Option<PathBuf>, command: Option<String>, credentials: Option<PathBuf>) -> Self {
        let credential = credentials.map(|folder| folder.join("master-key"));
        let credential = credential.filter(|path| path.is_absolute() && path.exists()).map(Self::Credential);
        file.map(Self::File).or(command.map(Self::Command)).or(credential).unwrap_or_default()
    }

    /// Reads the keys; none if the source is unset. Blocks while a command runs.
    ///
    /// # Errors
    /// `File` or `Command`. Invalid output is a failure of the command, because a pipeline hides exit codes.
    pub fn read(&self) -> Result<MasterKeys, MasterKeyError> {
        // With all its room, so that no reallocation leaves a copy.
        let mut bytes = Zeroizing::new(Vec::with_capacity(MAX_BYTES + 1));
        match self {
            Self::Unset => Ok(MasterKeys::default()),
            Self::File(path) | Self::Credential(path) => File::open(path)
                .and_then(|file| read_bounded(file, &mut bytes))
                .and_then(|()| parse(&bytes))
                .map_err(|error| MasterKeyError::File(self.clone(), error.to_string())),
            Self::Command(command) => {
                run(command, COMMAND_TIMEOUT, &mut bytes)
                    .map_err(|error| MasterKeyError::Command(error.to_string()))?;
                parse(&bytes).map_err(|error| MasterKeyError::Command(format!("invalid output: {error}")))
            }
        }
    }

    /// The error for a source that has the keys with the fingerprints `found`, but not the needed one.
    pub fn mismatch(&self, found: &[String], needed: &str) -> MasterKeyError {
        if found.is_empty() {
            return MasterKeyError::Missing(needed.to_owned());
        }
        MasterKeyError::Wrong { origin: self.clone(), found: found.to_vec(), needed: needed.to_owned() }
    }

    /// Why the node of a data folder must not keep its key in this file.
    pub fn misplacement(&self, data_dir: &Path) -> Option<&'static str> {
        let Self::File(path) = self else { return None };
        let resolve = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let path = resolve(path);
        if path.starts_with(resolve(data_dir)) {
            return Some("must be outside of the data folder, or each copy of the folder would have the key");
        }
        let is_public = PROGRAM_FOLDERS.iter().any(|folder| path.starts_with(folder));
        is_public.then_some("must be outside of the folders of programs and libraries, which the scanner can read")
    }
}

fn parse(bytes: &[u8]) -> io::Result<MasterKeys> {
    let text = decode(bytes.to_vec()).map_err(|_| io::Error::other("it is not a text with keys of 64 hex digits"))?;
    MasterKeys::parse(Zeroizing::new(text).as_bytes()).map_err(io::Error::other)
}

fn read_bounded(source: impl Read, bytes: &mut Vec<u8>) -> io::Result<()> {
    source.take((MAX_BYTES + 1 - bytes.len()) as u64).read_to_end(bytes)?;
    if bytes.len() > MAX_BYTES { Err(io::Error::other(format!("more than {MAX_BYTES} bytes"))) } else { Ok(()) }
}

fn run(command: &str, limit: Duration, output: &mut Vec<u8>) -> io::Result<()> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
    let mut child = shell.spawn().map_err(|error| io::Error::other(format!("cannot start /bin/sh: {error}")))?;
    let status = collect(&mut child, limit, output).inspect_err(|_| {
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        let _ = child.wait();
    })?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

/// Reads until the shell ends. The pipe may stay open, for example in an agent that the command has started.
fn collect(child: &mut Child, limit: Duration, output: &mut Vec<u8>) -> io::Result<ExitStatus> {
    let (deadline, mut pipe) = (Instant::now() + limit, child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
    fcntl_setfl(&pipe, OFlags::NONBLOCK)?;
    while Instant::now() < deadline {
        match (child.try_wait()?, read_bounded(&mut pipe, output)) {
            (_, Err(error)) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            (Some(status), _) => return Ok(status),
            (None, _) => std::thread::sleep(COMMAND_POLL),
        }
    }
    Err(io::Error::other(format!("it did not end within {limit:?}")))
}

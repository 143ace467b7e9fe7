//! Why a scan fails. The messages are stored, and readers of the image see them.

use portolan_units::exact;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum TrivyError {
    #[error("Trivy has not finished within {}; raise scan.timeout_ms if the image is large", exact::duration(*.0))]
    Timeout(Duration),
    #[error("Trivy has used more than {} of memory; raise scan.memory_bytes", exact::size(*.0))]
    Memory(u64),
    #[error("the disk of the scan is almost full; free some space, or change scan.work_dir")]
    Disk,
    #[error("Trivy has failed ({status}): {line}")]
    Failed { status: ExitStatus, line: String },
    #[error("the image has a Java archive; give a working --java-database to `portolan scan enable --merge`")]
    JavaDatabase,
    #[error("Trivy cannot use its earlier analysis of the layers; run `portolan scan run`")]
    NeedsLayers,
    #[error("Trivy has printed invalid output: {0}")]
    Output(String),
    #[error("{what} exceeds the limit of {}", exact::size(*.limit))]
    TooLarge { what: &'static str, limit: u64 },
    #[error("invalid database: {0}")]
    Database(String),
    #[error("cannot set up the sandbox: {0}")]
    Sandbox(#[from] landlock::RulesetError),
    #[error("cannot {action}: {source}")]
    Io { action: &'static str, source: io::Error },
}

impl TrivyError {
    /// For `map_err`.
    pub fn io(action: &'static str) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Io { action, source }
    }
}

/// Makes a text safe for a row and for a terminal: one line of up to `limit` bytes.
pub(crate) fn plain(text: &str, limit: usize) -> String {
    let end = (0..=limit.min(text.len())).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    text[..end].replace(char::is_control, " ")
}

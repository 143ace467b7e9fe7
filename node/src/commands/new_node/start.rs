//! The start of a new node, by systemd or by the operator.

use portolan_config::service_variables::{UNIT, UNIT_FOLDERS};
use std::path::Path;
use std::process::{Command, Stdio};

/// Folder that exists if systemd has booted this machine.
const SYSTEMD: &str = "/run/systemd/system";
/// The command that starts the unit of the package, now and after each boot of the machine.
pub(super) const START_SERVICE: &str = "systemctl enable --now portolan";
/// The same for a unit that is starting already. It returns when the node serves, or after 30 seconds if the node still
/// waits for others or loads the metadata.
pub(super) const AWAIT_SERVICE: &str = "systemctl start portolan";

/// Whether systemd runs on this machine and has the unit.
pub(super) fn has_unit() -> bool {
    Path::new(SYSTEMD).exists() && UNIT_FOLDERS.iter().any(|folder| Path::new(folder).join(UNIT).exists())
}

/// How a new node starts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FirstStart {
    /// systemd is starting it.
    Service,
    /// systemd does not start it, for this reason.
    Failed(String),
    /// The operator has to run this command.
    Manual(String),
}

impl FirstStart {
    /// Runs a command that starts the unit, without waiting until the node is ready.
    pub(super) fn by_service(command: &str) -> Self {
        match run(&format!("{command} --no-block")) {
            Ok(()) => Self::Service,
            Err(reason) => Self::Failed(reason),
        }
    }

    /// Describes the start, and what the operator has to do.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Service => "the node starts now; `journalctl --unit portolan` shows its log".to_owned(),
            Self::Failed(reason) => format!("cannot start the node: {reason}\nstart it:\n  {START_SERVICE}"),
            Self::Manual(command) => format!("start the node:\n  {command}"),
        }
    }
}

/// Adds the end of the journal to the reason of a failed start, because systemctl does not name the cause.
pub(super) fn with_last_log_lines(reason: String) -> String {
    let arguments = ["--unit", UNIT, "--lines=8", "--output=cat", "--no-pager", "--quiet"];
    match Command::new("journalctl").args(arguments).stdin(Stdio::null()).output() {
        Ok(output) if !output.stdout.is_empty() => {
            format!("{reason}\nthe end of its log:\n{}", String::from_utf8_lossy(&output.stdout).trim_end())
        }
        _ => reason,
    }
}

/// Runs a command. Returns what it reports if it fails.
pub(super) fn run(command: &str) -> Result<(), String> {
    let mut words = command.split(' ');
    let program = words.next().unwrap_or_default();
    match Command::new(program).args(words).stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::FirstStart;

    #[test]
    fn a_failed_start_is_described_with_its_reason_and_the_command() {
        assert_eq!(FirstStart::by_service("true"), FirstStart::Service);
        let failed = FirstStart::by_service("ls /missing");
        assert!(matches!(&failed, FirstStart::Failed(reason) if !reason.is_empty()), "{failed:?}");
        let text = failed.describe();
        assert!(
            text.starts_with("cannot start the node: ") && text.ends_with("systemctl enable --now portolan"),
            "{text}"
        );
        assert!(matches!(FirstStart::by_service("no-such-program"), FirstStart::Failed(_)));
    }
}

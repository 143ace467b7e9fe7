//! Restarts the process of this node in its place.
//!
//! A recovery changes data that only a start can open, and a drill lets the node fail for a while. Both replace the
//! process by a new one with the same id, so they work under every service manager, in a container, and in
//! `portolan dev`.

use portolan_process::error::CommandError;
use portolan_registry::NodeRestart;
use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// This program, even if its file was replaced meanwhile.
const PROGRAM: &str = "/proc/self/exe";
/// Hidden option of `portolan serve`; see `cli::ServeArgs::silence_ms`.
const SILENCE: &str = "--silence-ms=";

/// Starts the program again with the same arguments. The operating system closes all files and connections of this
/// process. Returns only if this fails.
pub fn start_again(restart: NodeRestart) -> CommandError {
    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_else(|| PROGRAM.into());
    let arguments = repeated(arguments, restart);
    // This returns only if it fails, for example without /proc. Then the name leads to the program, because without a
    // service manager nobody else would start this node again.
    let _ = Command::new(PROGRAM).arg0(&name).args(&arguments).exec();
    let source = Command::new(&name).args(&arguments).exec();
    CommandError::Process { command: name.to_string_lossy().into_owned(), source }
}

/// The arguments of the new process. The silence is only for this restart.
fn repeated(arguments: impl Iterator<Item = OsString>, restart: NodeRestart) -> Vec<OsString> {
    let is_silence = |argument: &OsString| argument.to_str().is_some_and(|text| text.starts_with(SILENCE));
    let silence = Some(restart.silence.as_millis()).filter(|silence| *silence > 0);
    let silence = silence.map(|silence| format!("{SILENCE}{silence}").into());
    arguments.filter(|argument| !is_silence(argument)).chain(silence).collect()
}

#[cfg(test)]
mod tests {
    use super::{NodeRestart, OsString, repeated};
    use std::time::Duration;

    #[test]
    fn a_restart_repeats_the_arguments_with_its_own_silence() {
        for (arguments, silence_ms, expected) in [
            (&["serve", "--config", "a"][..], 0, &["serve", "--config", "a"][..]),
            (&["serve", "--config", "a"], 5, &["serve", "--config", "a", "--silence-ms=5"]),
            (&["serve", "--config", "a", "--silence-ms=5"], 0, &["serve", "--config", "a"]),
        ] {
            let restart = NodeRestart { is_abrupt: false, silence: Duration::from_millis(silence_ms) };
            let expected: Vec<OsString> = expected.iter().map(OsString::from).collect();
            assert_eq!(repeated(arguments.iter().map(OsString::from), restart), expected);
        }
    }
}

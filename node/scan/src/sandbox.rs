//! Confines Trivy. The data folder has the admin token, and Trivy parses files that any client may push.
//!
//! Safe Rust cannot run code between `fork` and `exec`. So the node starts its own program with a hidden command, which
//! restricts itself and then becomes Trivy.

use crate::error::TrivyError;
use landlock::{
    ABI, Access, AccessFs, AccessNet, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreatedAttr, Scope,
    path_beneath_rules,
};
use rustix::process::{Signal, getppid, set_parent_process_death_signal, setpriority_process};
use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The hidden command of `portolan` that calls [`run_confined`].
pub const SANDBOX_COMMAND: &str = "sandbox";

/// Older kernels enforce the part that they know.
const RULES: ABI = ABI::V10;
/// A tenth of the node's share of a busy processor. With the lowest priority, a scan there would reach its time limit.
const NICENESS: i32 = 10;
const SYSTEM: [&str; 9] =
    ["/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/usr/lib64", "/etc/ld.so.cache", "/dev/urandom", "/dev/zero"];

/// Whether the kernel has Landlock, and permits this process to use it.
#[must_use]
pub fn has_landlock() -> bool {
    let required = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
    required.handle_access(AccessFs::from_all(ABI::V1)).and_then(Ruleset::create).is_ok()
}

/// Replaces this process with a program that has a low priority, is the first to go if memory runs out, and ends with
/// the process `parent`. With Landlock, it can only write the working folder, and only read that, the system's programs
/// and libraries, and `readable`.
///
/// # Errors
/// `Io` or `Sandbox`.
pub fn run_confined(
    parent: i32,
    readable: &[PathBuf],
    program: &Path,
    arguments: &[OsString],
) -> Result<Infallible, TrivyError> {
    let failed = TrivyError::io("start Trivy");
    set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| failed(error.into()))?;
    if getppid().is_none_or(|own| own.as_raw_nonzero().get() != parent) {
        return Err(failed(io::Error::other("the node has stopped")));
    }
    // A service manager may forbid both, and the limits of time and memory still hold then.
    let _ = setpriority_process(None, NICENESS);
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    if has_landlock() {
        let readable = SYSTEM.iter().map(Path::new).chain([program]).chain(readable.iter().map(PathBuf::as_path));
        let writes = AccessFs::from_all(RULES) & !(AccessFs::Execute | AccessFs::MakeBlock | AccessFs::MakeChar);
        Ruleset::default()
            .handle_access(AccessFs::from_all(RULES))?
            .handle_access(AccessNet::from_all(RULES))?
            .scope(Scope::from_all(RULES))?
            .create()?
            .add_rules(path_beneath_rules(readable, AccessFs::from_read(RULES)))?
            .add_rules(path_beneath_rules([".", "/dev/null"], writes))?
            .restrict_self()?;
    }
    Err(failed(Command::new(program).args(arguments).exec()))
}

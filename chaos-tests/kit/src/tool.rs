//! Runs other programs with a time limit.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Time limit for a command of a registry client.
const CLIENT_WITHIN: Duration = Duration::from_secs(300);

/// The path of a program, or of another file, in the folders of `PATH`. An absolute path is used as it is.
#[must_use]
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// Whether a program is in `PATH`.
#[must_use]
pub fn is_installed(program: &str) -> bool {
    find(program).is_some()
}

/// Whether a program is installed. If not, prints that the test is skipped, in the format that the test script counts.
#[must_use]
pub fn installed_or_skip(program: &str, test: &str) -> bool {
    let found = is_installed(program);
    if !found {
        eprintln!("skipped: {test} ({program} is not installed)");
    }
    found
}

/// The bit of `CAP_SYS_ADMIN` in a capability mask (`linux/capability.h`).
const CAP_SYS_ADMIN: u64 = 1 << 21;

/// Whether this process is root and may mount file systems, which container engines require too. Root within a
/// container often may not. If not, prints the reason, in the format that the test script counts.
#[must_use]
pub fn root_or_skip(test: &str) -> bool {
    if !rustix::process::geteuid().is_root() {
        eprintln!("skipped: {test} (requires root)");
        return false;
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let may_mount = has_capability(&status, CAP_SYS_ADMIN);
    if !may_mount {
        eprintln!("skipped: {test} (requires CAP_SYS_ADMIN, which root does not have here)");
    }
    may_mount
}

/// Whether `/proc/PID/status` lists a capability as effective.
fn has_capability(status: &str, capability: u64) -> bool {
    status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & capability != 0)
}

/// Runs a program and returns its standard output.
///
/// # Errors
/// When the program cannot be started, fails, or exceeds `within`, after which it is killed.
pub async fn run(within: Duration, program: &str, args: &[&str]) -> crate::Result<String> {
    run_in(within, None, program, args).await
}

/// [`run`] with environment variables, which may have secrets: error messages omit them.
///
/// # Errors
/// As [`run`].
pub async fn run_with(
    within: Duration,
    variables: &[(&str, String)],
    program: &str,
    args: &[&str],
) -> crate::Result<String> {
    let mut command = Command::new(program);
    command
        .args(args)
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = output_of(within, command, &format!("{program} {}", args.join(" "))).await?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

/// [`run`] in a folder.
///
/// # Errors
/// As [`run`].
pub async fn run_in(within: Duration, folder: Option<&Path>, program: &str, args: &[&str]) -> crate::Result<String> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    if let Some(folder) = folder {
        command.current_dir(folder);
    }
    let output = output_of(within, command, &format!("{program} {}", args.join(" "))).await?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

/// Writes a script into a folder that runs these words and its own arguments, in place of its process. Returns its path.
///
/// # Errors
/// When the file cannot be written.
pub fn write_wrapper(folder: &Path, words: &[&str]) -> crate::Result<PathBuf> {
    let quoted: Vec<String> = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
    let executable = Permissions::from_mode(0o755);
    let script = tempfile::Builder::new().prefix("wrapper").permissions(executable).tempfile_in(folder)?;

    std::fs::write(&script, format!("#!/bin/sh\nexec {} \"$@\"\n", quoted.join(" ")))?;
    Ok(script.into_temp_path().keep()?)
}

/// The standard output of a successful command. `line` is its name in error messages.
async fn output_of(within: Duration, mut command: Command, line: &str) -> crate::Result<Vec<u8>> {
    let output = tokio::time::timeout(within, command.output())
        .await
        .map_err(|_| format!("{line}: not done after {within:?}"))?
        .map_err(|error| format!("{line}: {error}"))?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        // A command that has printed a report may have the reason only there.
        let reason = if output.stderr.is_empty() { output.stdout } else { output.stderr };
        Err(format!("{line}: {}\n{}", output.status, String::from_utf8_lossy(&reason)).into())
    }
}

/// A temporary home folder for registry clients. They do not read the settings of the user, and their own files
/// (settings, caches, keys, temporary files) are removed with the folder. Relative paths in their arguments refer to
/// this folder.
pub struct Home {
    folder: TempDir,
}

impl Home {
    /// Creates an empty one.
    ///
    /// # Errors
    /// When the folder cannot be created.
    pub fn new() -> crate::Result<Self> {
        let folder = TempDir::with_prefix("portolan-client")?;
        std::fs::create_dir(folder.path().join("tmp"))?;
        Ok(Self { folder })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Runs a client and returns its standard output as text.
    ///
    /// # Errors
    /// When the client cannot be started, fails, or exceeds the time limit, after which it is killed.
    pub async fn run(&self, program: &str, args: &[&str]) -> crate::Result<String> {
        Ok(String::from_utf8(self.bytes(program, args).await?)?)
    }

    /// [`Home::run`] for binary output.
    ///
    /// # Errors
    /// As [`Home::run`].
    pub async fn bytes(&self, program: &str, args: &[&str]) -> crate::Result<Vec<u8>> {
        output_of(CLIENT_WITHIN, self.command(program, args), &format!("{program} {}", args.join(" "))).await
    }

    /// [`Home::run`] with a file of this folder as standard input.
    ///
    /// # Errors
    /// As [`Home::run`], and when the file is missing.
    pub async fn run_with_input(&self, file: &str, program: &str, args: &[&str]) -> crate::Result<String> {
        let mut command = self.command(program, args);
        command.stdin(std::fs::File::open(self.path().join(file))?);
        let output = output_of(CLIENT_WITHIN, command, &format!("{program} {} <{file}", args.join(" "))).await?;
        Ok(String::from_utf8(output)?)
    }

    /// Starts a program in the background, with its output in the file `log` of this folder. Dropping the child kills
    /// it.
    ///
    /// # Errors
    /// When the program cannot be started.
    pub fn start(&self, log: &str, program: &str, args: &[&str]) -> crate::Result<Child> {
        let log = std::fs::File::create(self.path().join(log))?;
        let mut command = self.command(program, args);
        Ok(command.stdout(log.try_clone()?).stderr(log).spawn().map_err(|error| format!("{program}: {error}"))?)
    }

    fn command(&self, program: &str, args: &[&str]) -> Command {
        let home = self.path();
        let mut command = Command::new(program);
        command
            .args(args)
            .current_dir(home)
            .env("HOME", home)
            .env("TMPDIR", home.join("tmp"))
            .env("XDG_CONFIG_HOME", home.join("config"))
            .env("XDG_CACHE_HOME", home.join("cache"))
            .env("XDG_DATA_HOME", home.join("data"))
            .env_remove("DOCKER_CONFIG")
            .env_remove("REGISTRY_AUTH_FILE")
            // Password for temporary keys. Without it, cosign asks for one on the terminal.
            .env("COSIGN_PASSWORD", "")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }
}

#[cfg(test)]
mod tests {
    use super::{CAP_SYS_ADMIN, has_capability};

    #[test]
    fn capabilities_are_parsed_from_the_process_status() {
        let status = |mask: &str| format!("Name:\tit\nCapPrm:\tffffffffffffffff\nCapEff:\t{mask}\nCapBnd:\t0\n");
        for (mask, want) in [
            ("000001ffffffffff", true),
            ("0000000000200000", true),
            // The default in container engines.
            ("00000000a80425fb", false),
            ("0000000000000000", false),
            ("", false),
        ] {
            assert_eq!(has_capability(&status(mask), CAP_SYS_ADMIN), want, "{mask}");
        }
        assert!(!has_capability("", CAP_SYS_ADMIN));
    }
}

//! Runs a process within limits of time, memory, disk and output.

use crate::error::{TrivyError, plain};
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const OUTPUT_BYTES: u64 = 64 << 20;
const ERROR_BYTES: u64 = 1 << 20;
const ERROR_LINE_BYTES: usize = 400;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub struct JobLimits {
    /// For each step.
    pub timeout: Duration,
    pub memory_bytes: u64,
    /// Total size of the unpacked layers.
    pub image_bytes: u64,
    /// Space that has to stay free on the disk of the job folder.
    pub reserve_bytes: u64,
}

/// Kills a process with its descendants, also if the scan is cancelled.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // Usually all of them have ended.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// What a successful run has printed.
#[derive(Debug)]
pub struct TrivyOutput {
    pub json: Vec<u8>,
    /// The beginning of its standard error.
    pub log: String,
}

/// Returns the output of a command that works in `folder`.
pub(crate) async fn run(mut command: Command, folder: &Path, limits: JobLimits) -> Result<TrivyOutput, TrivyError> {
    let failed = TrivyError::io("run Trivy");
    command.current_dir(folder).process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    let (Some(pid), Some(stdout), Some(stderr)) = (pid, child.stdout.take(), child.stderr.take()) else {
        unreachable!("a new child has an id and the requested pipes")
    };
    let _group = ProcessGroup(pid);
    let output = async {
        let mut output = Vec::new();
        stdout.take(OUTPUT_BYTES + 1).read_to_end(&mut output).await.map_err(failed)?;
        let too_large = TrivyError::TooLarge { what: "the output of Trivy", limit: OUTPUT_BYTES };
        if output.len() as u64 > OUTPUT_BYTES { Err(too_large) } else { Ok(output) }
    };
    let finish = async {
        let (json, log) = tokio::try_join!(output, async { read_log(stderr).await.map_err(failed) })?;
        let status = child.wait().await.map_err(failed)?;
        if status.success() {
            Ok(TrivyOutput { json, log })
        } else {
            Err(TrivyError::Failed { status, line: error_line(&log) })
        }
    };
    tokio::select! {
        result = finish => result,
        error = watch(pid, folder, limits) => Err(error),
        () = sleep(limits.timeout) => Err(TrivyError::Timeout(limits.timeout)),
    }
}

async fn read_log(mut stderr: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    (&mut stderr).take(ERROR_BYTES).read_to_end(&mut bytes).await?;
    tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the line that explains a failure: the first one of a crash, else the last one.
fn error_line(text: &str) -> String {
    let crash = text.lines().find(|line| line.starts_with("fatal error: ") || line.starts_with("panic: "));
    let line = crash.or_else(|| text.lines().rfind(|line| !line.trim().is_empty())).unwrap_or("no message");
    // Time and level come first, and the cause comes last.
    let line = line.rsplit('\t').next().unwrap_or_default();
    let start = (line.len().saturating_sub(ERROR_LINE_BYTES)..).find(|start| line.is_char_boundary(*start));
    plain(line[start.unwrap_or(0)..].trim(), ERROR_LINE_BYTES)
}

/// Returns when a limit is exceeded.
async fn watch(group: Pid, folder: &Path, limits: JobLimits) -> TrivyError {
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let folder = folder.to_owned();
        match spawn_blocking(move || (memory_of(group), free_bytes(&folder))).await {
            Ok((memory, _)) if memory > limits.memory_bytes => return TrivyError::Memory(limits.memory_bytes),
            Ok((_, Ok(free))) if free < limits.reserve_bytes => return TrivyError::Disk,
            _ => {}
        }
    }
}

/// The memory of a process group, without mapped files such as the database.
fn memory_of(group: Pid) -> u64 {
    let group = group.as_raw_nonzero().to_string();
    let memory = |process: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(process.path().join("stat")).ok()?;
        stat.rsplit_once(") ")?.1.split(' ').nth(2).filter(|own| *own == group)?;
        let status = std::fs::read_to_string(process.path().join("status")).ok()?;
        let lines = status.lines().filter_map(|line| line.split_once(':'));
        let sizes = lines.filter(|(name, _)| ["RssAnon", "RssShmem", "VmSwap"].contains(name));
        sizes.map(|(_, size)| size.trim_end_matches("kB").trim().parse::<u64>().ok()).sum::<Option<u64>>()
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(memory).sum::<u64>() << 10
}

/// The space that this process may use on the disk of a folder.
///
/// # Errors
/// If the folder does not exist.
pub fn free_bytes(folder: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(folder)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

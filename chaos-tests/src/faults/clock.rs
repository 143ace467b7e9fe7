//! `clock NODE OFFSET`: a jump of the wall clock until the end. libfaketime, a preloaded library, reads the offset from
//! a file at each clock access. The monotonic clock does not jump.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::data_folder::{LogMark, logged_at};
use portolan_test_kit::{Result, wait};
use portolan_units::exact;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Folders of the library, on Debian and elsewhere. The multi-thread variant, because the other one may lose track of
/// nested calls.
const FOLDERS: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime",
    "/usr/lib/aarch64-linux-gnu/faketime",
    "/usr/lib/faketime",
    "/usr/lib64/faketime",
];
const LIBRARY: &str = "libfaketimeMT.so.1";
const FILE: &str = "FAKETIME_TIMESTAMP_FILE";

/// Time limit for the first log line with the new time.
const JUMP_TIMEOUT: Duration = Duration::from_secs(20);

/// Time limit for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum difference to the expected time. The log line is a little older than the check.
const TOLERANCE: Duration = Duration::from_secs(30);

fn library() -> Option<PathBuf> {
    FOLDERS.iter().map(|folder| Path::new(folder).join(LIBRARY)).find(|path| path.exists())
}

/// Whether libfaketime is installed. If not, prints that the test is skipped, in the format that the test script counts.
#[must_use]
pub fn settable_or_skip(test: &str) -> bool {
    let found = library().is_some();
    if !found {
        eprintln!("skipped: {test} (libfaketime is not installed)");
    }
    found
}

/// Environment variables that let the tests set the clock of each node through files in `folder`. Empty if libfaketime
/// is not installed.
#[must_use]
pub fn environment(folder: &Path) -> Vec<(&'static str, String)> {
    with_library((FILE, folder.join("{name}.clock").display().to_string()))
}

/// Environment variables with which the clock of a process runs as if it were `time` now. Empty if libfaketime is not
/// installed.
#[must_use]
pub fn environment_at(time: SystemTime) -> Vec<(&'static str, String)> {
    let offset = match time.duration_since(SystemTime::now()) {
        Ok(ahead) => format!("+{}", ahead.as_secs()),
        Err(behind) => format!("-{}", behind.duration().as_secs()),
    };
    with_library(("FAKETIME", offset))
}

fn with_library(source: (&'static str, String)) -> Vec<(&'static str, String)> {
    let Some(library) = library() else { return Vec::new() };
    vec![
        ("LD_PRELOAD", library.display().to_string()),
        source,
        // Reads the file at each clock access; otherwise nodes see a jump seconds later.
        ("FAKETIME_NO_CACHE", "1".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        // Keeps the real time stamps of files.
        ("NO_FAKE_STAT", "1".to_owned()),
    ]
}

/// See the module.
pub(super) struct Clock;

impl FaultKind for Clock {
    const NAME: &'static str = "clock";
    const EFFECT: &'static str = "a jump of a node's clock";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node, Parameter::Offset];
    const NEEDS: &'static [Need] = &[Need::Clock];
    const REACH: Reach = Reach::Node;
    /// The node.
    type Undo = usize;

    fn is_possible(arguments: &Arguments, world: &World<'_>) -> bool {
        world.node_in(arguments).is_ok_and(|node| world.cluster.setting(node, FILE).is_some())
    }

    /// Sets the clock and verifies the jump in the log of the node: a jump without effect would prove nothing. The
    /// `Date` header does not show a jump to the past, because it does not change until the clock has caught up.
    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, usize)> {
        let (node, offset_ms) = (world.node_in(arguments)?, arguments.offset_ms()?);
        let cluster = &*world.cluster;
        let portolan_test_kit::cluster::Node { data, name, .. } = &cluster.nodes()[node];
        let before = LogMark::now(data)?;
        set(cluster, node, offset_ms)?;
        let offset = Duration::from_millis(offset_ms.unsigned_abs());
        let (direction, distance) = (if offset_ms < 0 { "back" } else { "ahead" }, exact::duration(offset));
        let mut effect = Effect::new(format!("the clock of {name} is {distance} {direction}"));
        // Half of a small jump, so that the unchanged time does not count as the new one.
        let tolerance = TOLERANCE.min(offset / 2).max(Duration::from_secs(1));
        let node_time = |now| if offset_ms < 0 { now - offset } else { now + offset };
        if let Err(error) = wait_for_jump(cluster, node, &before, node_time, tolerance).await {
            let message = format!("{}, but its log does not show it: {error}", effect.description);
            effect.node_errors.push((node, message));
        }
        Ok((effect, node))
    }

    async fn heal(node: usize, world: &mut World<'_>, _effect: &mut Effect) -> Result<()> {
        set(world.cluster, node, 0)?;
        world.cluster.wait_ready(node).await
    }
}

/// Waits until a node has logged a line at about the current time by its own clock.
async fn wait_for_jump(
    cluster: &Cluster,
    node: usize,
    before: &LogMark,
    node_time: impl Fn(SystemTime) -> SystemTime,
    tolerance: Duration,
) -> Result<()> {
    let portolan_test_kit::cluster::Node { data, registry, .. } = &cluster.nodes()[node];
    let client = Registry::new(registry, RESPONSE_TIMEOUT);
    wait::until("a log line at the time of the new clock", JUMP_TIMEOUT, async || {
        // The node logs the request, regardless of its status.
        let _ = client.get("/v2/").await;
        let logs = before.since(data).map_err(|error| error.to_string())?;
        let now = node_time(SystemTime::now());
        let difference = |time: SystemTime| time.duration_since(now).unwrap_or_else(|early| early.duration());
        let nearest = logs.lines().filter_map(logged_at).map(difference).min();
        if nearest.is_some_and(|difference| difference <= tolerance) {
            Ok(())
        } else {
            Err(format!("the nearest log line is off by {nearest:?}"))
        }
    })
    .await
}

/// Replaces the file atomically, so that no clock access reads a partial one.
fn set(cluster: &Cluster, node: usize, offset_ms: i64) -> Result<()> {
    let path = PathBuf::from(cluster.setting(node, FILE).ok_or("its clock cannot be set")?);
    let temporary = path.with_extension("fresh");
    let sign = if offset_ms < 0 { '-' } else { '+' };
    let offset = offset_ms.unsigned_abs();
    fs::write(&temporary, format!("{sign}{}.{:03}\n", offset / 1000, offset % 1000))?;
    Ok(fs::rename(temporary, path)?)
}

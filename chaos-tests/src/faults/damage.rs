//! Damages the metadata of a stopped node, which must then refuse to start and name the reason.

use super::effect::Effect;
use super::processes::restart_stopped;
use super::refusal::refusal;
use super::world::World;
use portolan_test_kit::cluster::{Cluster, READY_WITHIN};
use portolan_test_kit::data_folder::LogMark;
use portolan_test_kit::{Result, wait};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Number of changed bytes.
pub(super) const BYTES: usize = 16;

/// Minimum size of a file that is damaged.
const MIN_FILE_BYTES: u64 = 8 * BYTES as u64;

/// Texts by which an error names the damage.
const DAMAGE_ERRORS: [&str; 2] = ["is corrupt", "is missing"];

/// A file that may be damaged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) path: PathBuf,
    /// Range for the offset of the first changed byte.
    pub(super) begin: (u64, u64),
    /// Path of the table in the database.
    table: Option<PathBuf>,
}

/// A node with damaged metadata.
pub(super) struct Damage {
    node: usize,
    folder: PathBuf,
    /// Copy of the intact folder; `None` if the node continued to run.
    backup: Option<TempDir>,
}

/// A target in the first `bytes` bytes of a file, if they are enough.
pub(super) fn target(path: PathBuf, bytes: u64, begin: Range<u64>) -> Option<Target> {
    (bytes > MIN_FILE_BYTES).then_some(Target { path, begin: (begin.start, begin.end), table: None })
}

/// A table is damaged at its end, which is read when it is opened. The database reads and verifies other blocks only on
/// access.
pub(super) fn table(path: PathBuf, live: PathBuf) -> Result<Option<Target>> {
    let length = fs::metadata(&path)?.len();
    let end = length.saturating_sub(2 * BYTES as u64);
    let target = target(path, length, end..end + 1);
    Ok(target.map(|target| Target { table: Some(live), ..target }))
}

/// Kills a node, damages one of these files, and starts the node. `folder` is the part of the data folder with them.
pub(super) async fn damage(
    world: &mut World<'_>,
    node: usize,
    folder: &str,
    targets: impl FnOnce(&Path) -> Result<Vec<Target>>,
) -> Result<(Effect, Damage)> {
    let (cluster, rng) = (&mut *world.cluster, &mut world.rng);
    let (data, name) = (cluster.nodes()[node].data.clone(), cluster.nodes()[node].name.clone());
    cluster.kill(node).await?;
    let logs = LogMark::now(&data)?;
    let folder = data.join(folder);
    let mut targets = targets(&data)?;
    // The same seed damages the same file.
    targets.sort();
    let Some(target) = targets.choose(rng) else {
        // The files have just been removed, so the fault is only a kill.
        let description = format!("{name} was killed; there was no file to damage");
        let effect = Effect::stops(description, vec![node]);
        return Ok((effect, Damage { node, folder, backup: None }));
    };
    // The whole folder, because a node that refuses to start may have changed other files.
    let backup = TempDir::with_prefix("portolan-chaos-damage")?;
    copy(&folder, &backup.path().join("folder"))?;
    let description = change(target, rng)?;
    let mut effect = Effect { damaged: vec![node], ..Effect::stops(description.clone(), vec![node]) };
    let mut damage = Damage { node, folder, backup: Some(backup) };
    cluster.restart(node)?;
    match wait_refused(cluster, node).await {
        Ok(true) => match refused(cluster, node, &logs).await? {
            Ok(exit) => effect.description += &format!("; it refused to start ({exit})"),
            Err(reason) => {
                effect.node_errors.push((node, format!("{name} did not refuse to start: {description}; {reason}")));
            }
        },
        Ok(false) => {
            damage.backup = None;
            if target.table.as_ref().is_some_and(|table| !table.exists()) {
                // At its start, a node removes unfinished and superseded tables.
                effect.description += "; the file was no longer needed";
                effect.damaged.clear();
            } else {
                effect.node_errors.push((node, format!("{name} became ready although {description}")));
            }
        }
        Err(error) => {
            effect.node_errors.push((node, format!("{name} neither exited nor became ready: {description}; {error}")));
            cluster.kill(node).await?;
        }
    }
    Ok((effect, damage))
}

/// Returns `true` if the node exits, and `false` if it becomes ready.
async fn wait_refused(cluster: &Cluster, node: usize) -> Result<bool> {
    let ops = cluster.ops(node);
    wait::until("a node with damaged metadata to exit or become ready", READY_WITHIN, async || {
        if !cluster.is_running(node) {
            return Ok(true);
        }
        match ops.get("/readyz").await {
            Ok(answer) if answer.status().is_success() => Ok(false),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

/// Describes how a node refused to start, or returns the reason why its exit does not count as a refusal.
async fn refused(cluster: &mut Cluster, node: usize, since: &LogMark) -> Result<std::result::Result<String, String>> {
    let code = cluster.wait_ended(node, READY_WITHIN).await?;
    Ok(refusal(code, &since.since(&cluster.nodes()[node].data)?, &DAMAGE_ERRORS))
}

/// Restores the intact files. A node that continued to run keeps its folder, because it would otherwise lose later
/// acknowledged writes.
pub(super) async fn heal(damage: Damage, world: &mut World<'_>) -> Result<()> {
    if let Some(backup) = &damage.backup {
        fs::remove_dir_all(&damage.folder)?;
        copy(&backup.path().join("folder"), &damage.folder)?;
    }
    restart_stopped(world.cluster, &[damage.node]).await
}

/// Copies a folder with its hard links.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).output()?;
    if copied.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&copied.stderr).into()) }
}

/// Changes some bytes of a file and describes the change.
fn change(target: &Target, rng: &mut StdRng) -> Result<String> {
    let Target { path, begin, .. } = target;
    let at = rng.random_range(begin.0..begin.1);
    let file = File::options().read(true).write(true).open(path)?;
    let (length, mut bytes) = (file.metadata()?.len(), [0; BYTES]);
    file.read_exact_at(&mut bytes, at)?;
    file.write_all_at(&bytes.map(|byte| !byte), at)?;
    Ok(format!("{BYTES} bytes at {at} of {length} in {} changed", path.display()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BYTES, Target, change};
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use std::fs;

    #[test]
    fn exactly_sixteen_bytes_change() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, [7; 400]).unwrap();
        let target = Target { path: path.clone(), begin: (0, 300), table: None };
        let description = change(&target, &mut StdRng::seed_from_u64(1)).unwrap();
        let wrong = fs::read(&path).unwrap().iter().filter(|byte| **byte != 7).count();
        assert_eq!(wrong, BYTES, "{description}");
    }
}

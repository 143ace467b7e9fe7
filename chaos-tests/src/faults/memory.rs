//! `memory NODE SIZE`: a limit for the total memory of the process, which moves to a cgroup of version 1 or 2. The
//! kernel kills a process that exceeds it.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::processes::restart_stopped;
use super::world::World;
use portolan_test_kit::cgroup::MemoryGroup;
use portolan_test_kit::{Result, wait};
use std::fs;
use std::time::Duration;

/// Minimum limit. A cgroup does not count the memory that a process brings along.
const MIN_LIMIT_BYTES: u64 = 1 << 20;

/// Time limit for a killed process to leave its cgroup.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// See the module.
pub(super) struct Memory;

/// A process in its own cgroup.
pub(super) struct LimitedProcess {
    node: usize,
    pid: u32,
    group: MemoryGroup,
    /// Previous cgroup of the process.
    old_group: MemoryGroup,
}

impl FaultKind for Memory {
    const NAME: &'static str = "memory";
    const EFFECT: &'static str = "a memory limit for a node";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node, Parameter::Size];
    const NEEDS: &'static [Need] = &[Need::Root];
    const REACH: Reach = Reach::StopsNode;
    type Undo = LimitedProcess;

    fn is_possible(_arguments: &Arguments, _world: &World<'_>) -> bool {
        MemoryGroup::is_available()
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, LimitedProcess)> {
        let (node, bytes) = (world.node_in(arguments)?, arguments.size()?);
        let pid = world.cluster.pid(node)?.as_raw_nonzero().get().unsigned_abs();
        // The old cgroup keeps counting the current memory; only new allocations count here.
        let used = anonymous_memory(pid)?;
        let group =
            MemoryGroup::create(&format!("portolan-chaos-{pid}"), bytes.saturating_sub(used).max(MIN_LIMIT_BYTES))?;
        let old_group = MemoryGroup::of(pid)?;
        group.add(pid)?;
        let name = &world.cluster.nodes()[node].name;
        let description = format!("{name} may use {} MiB of memory, and uses {} MiB", bytes >> 20, used >> 20);
        Ok((Effect::stops(description, vec![node]), LimitedProcess { node, pid, group, old_group }))
    }

    async fn heal(limited: LimitedProcess, world: &mut World<'_>, effect: &mut Effect) -> Result<()> {
        let LimitedProcess { node, pid, group, old_group } = limited;
        let cluster = &mut *world.cluster;
        // Only if it is the same process: another fault may have restarted the node.
        let is_same_process =
            cluster.is_running(node) && cluster.pid(node)?.as_raw_nonzero().get().unsigned_abs() == pid;
        if is_same_process {
            old_group.add(pid)?;
            effect.nodes.clear();
        } else {
            effect.description += "; it was killed";
        }
        restart_stopped(cluster, &[node]).await?;
        wait::until("the cgroup to be empty", EXIT_TIMEOUT, async || group.remove().map_err(|error| error.to_string()))
            .await
    }
}

/// Anonymous memory of a process, in bytes.
fn anonymous_memory(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).ok_or("no RssAnon")?;
    let kib: u64 = line.split_whitespace().next().ok_or("RssAnon has no value")?.parse()?;
    Ok(kib << 10)
}

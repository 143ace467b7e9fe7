//! Scripts for the machines, and clients that push and pull without a pause.

use portolan_test_kit::Result;
use portolan_test_kit::production::{Machine, Production};

/// Runs a line with the functions of `scripts/NAME.sh`. An error ends with the command that has failed.
pub(super) async fn call(machine: &Machine, name: &str, line: &str) -> Result<String> {
    let script = format!("/checkout/chaos-tests/tests/black_box/production/scripts/{name}.sh");
    let result =
        machine.run(&format!("set -E; trap 'echo \"failed: $BASH_COMMAND\" >&2' ERR; . {script}; {line}")).await;
    // The test harness shows the line breaks of an error as `\n`.
    result.map_err(|error| {
        eprintln!("{error}");
        format!("{name}.sh: {line} has failed").into()
    })
}

/// Whether a machine has a program. If not, prints that the test is skipped.
pub(super) async fn has_or_skip(machine: &Machine, program: &str) -> bool {
    let is_installed = machine.run(&format!("command -v {program}")).await.is_ok();
    if !is_installed {
        eprintln!("skipped: a test of the production set-up ({program} is not installed)");
    }
    is_installed
}

/// Makes a change while clients push and pull at these ports of the balancer. Fails if one of their requests does.
pub(super) async fn under_load(
    production: &Production,
    ports: &str,
    change: impl Future<Output = Result<()>>,
) -> Result<()> {
    call(&production.workstation, "load", &format!("start_load {ports}")).await?;
    change.await?;
    eprint!("{}", call(&production.workstation, "load", "stop_load").await?);
    Ok(())
}

//! The commands of `chaos-tests/TESTING.md` for the emulated WAN.

use super::reader::follow;
use super::tables::{EMULATED_WAN, WAN};
use portolan_test_kit::wan::emulator::Lock;
use portolan_test_kit::{Result, tool};
use std::process::Command;

/// Removes the WAN of a failed test.
struct Down;

impl Drop for Down {
    fn drop(&mut self) {
        if let Err(error) = Command::new(WAN).arg("down").output() {
            eprintln!("portolan-wan down: {error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_for_developers_work() -> Result<()> {
    const NAME: &str = "the_commands_for_developers_work";
    if !tool::root_or_skip(NAME) {
        return Ok(());
    }
    // Fails if another process uses the WAN, so that `Down` does not remove that one.
    drop(Lock::take()?);
    let _down = Down;
    follow(&EMULATED_WAN, NAME).await
}

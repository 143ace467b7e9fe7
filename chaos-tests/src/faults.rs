//! The kinds of faults, one per file. Each implements [`kind::FaultKind`]: its text form, its requirements, its effect
//! in one line, its injection and its end. [`ALL`] is the only list of them: [`crate::fault::Fault`] parses a fault
//! with its arguments, the schedule plans them, `portolan-chaos list` prints them, and `TESTING.md` has the same
//! table.
//!
//! To add a fault, copy the file of a similar one, and add the file here.
//!
//! The other files are shared: [`arguments`] has the text form of parameters, [`world`] the state that faults act on,
//! and `effect` describes an effect for the report. `network` changes links, `fsync` ends the faults of a disk,
//! `damage` damages metadata, `refusal` distinguishes a refusal from a crash, `synced` finds the part of a log that
//! must not be lost, `processes` restarts nodes, `members` changes members and votes, and `encryption` the keys.

pub mod arguments;
mod end_leases;
pub mod kind;
pub mod world;

mod block_port;
mod bucket_outage;
pub mod clock;
mod cut;
mod cut_one_way;
mod damage_log;
mod damage_snapshot;
mod decrypt;
mod demote;
mod drain;
mod empty_cache;
mod encrypt;
mod failing_fsync;
mod flap;
mod forget;
mod full_disk;
mod hang_leader;
mod isolate;
mod isolate_leader;
mod isolate_node;
mod kill;
mod kill_all;
mod late_deletes;
mod lose_blob_folder;
mod lose_blobs;
mod lose_disk;
mod lossy;
mod memory;
mod move_leader;
mod no_inodes;
mod old_copy;
mod pause;
mod promote;
mod remove;
mod reorder;
mod replace;
mod restart;
pub mod revoke;
mod rewrite;
mod rot;
mod rotate;
mod slow;
mod slow_fsync;
mod stalled_fsync;
mod stop;
mod thin;
mod wipe;

mod damage;
mod effect;
mod encryption;
mod fsync;
mod members;
mod network;
mod processes;
mod refusal;
mod synced;

pub use effect::Effect;
pub use kind::Kind;
pub use world::{World, sides};

/// All kinds of faults, in the order of the documentation.
pub static ALL: [Kind; 48] = [
    Kind::of::<kill::Kill>(),
    Kind::of::<kill_all::KillAll>(),
    Kind::of::<pause::Pause>(),
    Kind::of::<stop::Stop>(),
    Kind::of::<restart::Restart>(),
    Kind::of::<move_leader::MoveLeader>(),
    Kind::of::<end_leases::EndLeases>(),
    Kind::of::<hang_leader::HangLeader>(),
    Kind::of::<memory::Memory>(),
    Kind::of::<clock::Clock>(),
    Kind::of::<cut::Cut>(),
    Kind::of::<cut_one_way::CutOneWay>(),
    Kind::of::<isolate::Isolate>(),
    Kind::of::<isolate_leader::IsolateLeader>(),
    Kind::of::<isolate_node::IsolateNode>(),
    Kind::of::<block_port::BlockPort>(),
    Kind::of::<flap::Flap>(),
    Kind::of::<slow::Slow>(),
    Kind::of::<lossy::Lossy>(),
    Kind::of::<reorder::Reorder>(),
    Kind::of::<thin::Thin>(),
    Kind::of::<full_disk::FullDisk>(),
    Kind::of::<no_inodes::NoInodes>(),
    Kind::of::<slow_fsync::SlowFsync>(),
    Kind::of::<stalled_fsync::StalledFsync>(),
    Kind::of::<failing_fsync::FailingFsync>(),
    Kind::of::<forget::Forget>(),
    Kind::of::<rot::Rot>(),
    Kind::of::<lose_blobs::LoseBlobs>(),
    Kind::of::<lose_blob_folder::LoseBlobFolder>(),
    Kind::of::<damage_log::DamageLog>(),
    Kind::of::<damage_snapshot::DamageSnapshot>(),
    Kind::of::<lose_disk::LoseDisk>(),
    Kind::of::<old_copy::OldCopy>(),
    Kind::of::<bucket_outage::BucketOutage>(),
    Kind::of::<late_deletes::LateDeletes>(),
    Kind::of::<empty_cache::EmptyCache>(),
    Kind::of::<encrypt::Encrypt>(),
    Kind::of::<decrypt::Decrypt>(),
    Kind::of::<rotate::Rotate>(),
    Kind::of::<rewrite::Rewrite>(),
    Kind::of::<drain::Drain>(),
    Kind::of::<remove::Remove>(),
    Kind::of::<replace::Replace>(),
    Kind::of::<promote::Promote>(),
    Kind::of::<demote::Demote>(),
    Kind::of::<revoke::Revoke>(),
    Kind::of::<wipe::Wipe>(),
];

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::ALL;
    use std::collections::BTreeSet;
    use std::path::Path;

    const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/TESTING.md");

    #[test]
    fn the_documentation_has_the_table_of_all_faults() {
        let rows = ALL.iter().map(|kind| format!("| `{}` | {} |\n", kind.name, kind.effect)).collect::<String>();
        let table = format!("| fault | effect |\n|---|---|\n{rows}");
        let docs = std::fs::read_to_string(DOCS).unwrap();
        let section = docs.split("### Faults\n").nth(1).unwrap().split("\n#").next().unwrap();
        assert_eq!(section.trim(), table.trim(), "chaos-tests/TESTING.md needs this table:\n{table}");
    }

    #[test]
    fn every_fault_has_a_unique_name_and_a_file_with_this_name() {
        let names: BTreeSet<&str> = ALL.iter().map(|kind| kind.name).collect();
        assert_eq!(names.len(), ALL.len());
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/faults");
        for name in names {
            let file = folder.join(name.replace('-', "_")).with_extension("rs");
            assert!(file.is_file(), "{}", file.display());
        }
    }
}

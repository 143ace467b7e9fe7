//! Follows `docs/recovery.md` on clusters of three machines: a test causes each bad day, types the
//! commands of its section in their order, and checks what the section promises.

mod aftermath;
mod days;
mod older_data;
pub(crate) mod operator;
pub(crate) mod section;

use crate::pages::markdown::read;
use operator::RECOVERY;
use portolan_test_kit::Result;
use std::collections::BTreeSet;

/// Defines a test for each section, and the list of these sections.
macro_rules! sections {
    ($($test:ident: $heading:literal => $day:path,)+) => {
        /// The sections with a test.
        const TESTED: &[&str] = &[$($heading),+];

        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $test() -> Result<()> {
                Box::pin($day($heading)).await
            }
        )+
    };
}

sections! {
    a_new_machine_replaces_a_lost_node: "A node is lost" => days::lose_node,
    the_other_regions_continue_without_a_lost_one: "A region is lost" => days::lose_region,
    two_parts_become_one: "The cluster has two parts" => days::split,
    a_backup_replaces_all_disks: "All disks are lost" => days::lose_all_disks,
    deleted_images_and_replaced_tags_return: "A wrong deletion or push" => days::delete_and_overwrite,
    an_emptied_trash_makes_room: "A full disk" => days::fill_disk,
    nodes_renew_expired_certificates: "Expired certificates" => days::expire_certificates,
    a_corrected_clock_ends_the_warning: "A wrong clock" => days::set_clock_ahead,
    the_cluster_refuses_a_stolen_node: "A stolen node" => days::steal_node,
}

/// The sections that `production::manual` follows.
const IN_PRODUCTION: [&str; 2] = ["The majority is lost", "Drills"];

#[test]
fn every_section_of_the_runbook_has_a_test() -> Result<()> {
    let page = read(RECOVERY)?;
    let sections: BTreeSet<&str> = page.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    let tested: BTreeSet<&str> = TESTED.iter().copied().chain(IN_PRODUCTION).collect();
    assert_eq!(sections, tested);
    Ok(())
}

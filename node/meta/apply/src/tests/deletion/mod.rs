//! Tests of the trash, of retention, holds and purges, and of the collection of blobs.

mod age;
mod collect;
mod forget;
mod history;
mod purges;
mod push;
mod queries;
pub(super) mod random;
mod restore;
mod settings;
mod trash;

use super::world::{GRACE_MS, World, digest, repo, tag};
use portolan_meta::command::{Command, DeletionCommand, ExpiredImage};
use portolan_meta::deletion::trash_after;
use portolan_meta::lifecycle::effective;
use portolan_meta::outcome::{DeletionProgress, DeletionRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{HoldRow, LifecycleRow, ManifestPlace};

/// What happens to the world in one case of a test.
type WorldEvent = fn(&mut World);

/// Restore window in these tests.
pub(super) const WINDOW_MS: u64 = 10_000;

/// A state of a new cluster with this restore window.
pub(super) fn ready_world() -> World {
    let mut world = World::ready();
    set_lifecycle(&mut world, LifecycleRow { restore_ms: Some(WINDOW_MS), ..LifecycleRow::default() });
    world
}

fn run(world: &mut World, command: DeletionCommand) -> Outcome {
    let outcome = world.run(1, Command::Deletion(Box::new(command)));
    world.check();
    outcome
}

fn set_lifecycle(world: &mut World, row: LifecycleRow) {
    let command = DeletionCommand::SetLifecycle { prefix: RepoPrefix::default(), row, expected: None };
    assert_eq!(run(world, command), Outcome::Done);
}

pub(super) fn place(world: &World, manifest: &str) -> ManifestPlace {
    let repo = query::repo(&world.state, &repo("app")).unwrap().unwrap().id;
    ManifestPlace { repo, digest: digest(manifest) }
}

fn delete(world: &mut World, manifest: &str) -> Outcome {
    let (repo, digest) = (repo("app"), digest(manifest));
    let command = Command::DeleteManifest { repo, digest, grace_ms: GRACE_MS, by: "tester".to_owned() };
    let outcome = world.run(1, command);
    world.check();
    outcome
}

fn delete_tag(world: &mut World, name: &str) -> Outcome {
    world.run(1, Command::DeleteTag { repo: repo("app"), tag: tag(name), by: "tester".to_owned() })
}

fn deleted(tags: u32) -> Outcome {
    Outcome::ManifestDeleted { tags }
}

/// Selects an image and some of its tags, as a retention rule does that has read the current state.
pub(super) fn expire(world: &World, manifest: &str, tags: &[&str]) -> DeletionCommand {
    let revision = |name: &&str| {
        let row = query::tag(&world.state, &repo("app"), &tag(name)).unwrap().unwrap();
        (tag(name), row.revision)
    };
    let image = ExpiredImage { digest: digest(manifest), tags: tags.iter().map(revision).collect() };
    let (repo, rule) = (place(world, manifest).repo, "expire v* older 14d".to_owned());
    let rules = effective(&world.state, &"app".parse().unwrap()).unwrap().retention;
    DeletionCommand::Expire { repo, images: vec![image], rules, rule, as_of_ms: world.now_ms }
}

fn restore(world: &mut World, manifest: &str, name: Option<&str>) -> Outcome {
    restore_tags(world, manifest, name.as_ref().map(std::slice::from_ref))
}

/// Restores an image with these tags, or with all of them.
fn restore_tags(world: &mut World, manifest: &str, names: Option<&[&str]>) -> Outcome {
    let (repo, digest) = (repo("app"), digest(manifest));
    let tags = names.map(|names| names.iter().map(|name| tag(name)).collect());
    run(world, DeletionCommand::Restore { repo, digest, tags, by: "restorer".to_owned() })
}

/// Removes manifests from the trash, if their time is over.
fn forget(world: &mut World, manifests: &[&str]) -> Outcome {
    forget_or_purge(world, manifests, false)
}

fn purge(world: &mut World, manifests: &[&str]) -> Outcome {
    forget_or_purge(world, manifests, true)
}

fn forget_or_purge(world: &mut World, manifests: &[&str], is_purge: bool) -> Outcome {
    let manifests = manifests.iter().map(|name| place(world, name)).collect();
    run(world, DeletionCommand::Forget { manifests, tags: Vec::new(), pin_ms: GRACE_MS, is_purge })
}

fn hold(world: &mut World, manifest: &str, until_ms: Option<u64>) {
    let hold = HoldRow { until_ms, by: "tester".to_owned(), reason: String::new(), at_ms: world.now_ms };
    let (repo, digests) = (repo("app"), vec![digest(manifest)]);
    let command = DeletionCommand::Hold { repo, digests, name: "prod-eu".to_owned(), hold };
    assert_eq!(run(world, command), Outcome::Done);
}

/// The outcome of a command that has finished with this number of tags and images.
fn progress(tags: u32, images: u32) -> Outcome {
    Outcome::Deletion(DeletionProgress { tags, images, is_complete: true, ..DeletionProgress::default() })
}

fn refused(refusal: DeletionRefusal) -> Outcome {
    Outcome::Refused(Refusal::Deletion(refusal))
}

fn held(until_ms: Option<u64>) -> Outcome {
    refused(DeletionRefusal::Held { name: "prod-eu".to_owned(), until_ms })
}

/// The trash as texts: a manifest or `manifest:tag`.
fn trash(world: &World, names: &[&str]) -> Vec<String> {
    let name = |manifest: &ManifestPlace| {
        names.iter().find(|name| digest(name) == manifest.digest).copied().unwrap_or("unknown")
    };
    let entries = trash_after(&world.state, None, 100_000).unwrap();
    let mut found: Vec<String> = entries
        .iter()
        .map(|entry| match &entry.tag {
            Some(tag) => format!("{}:{tag}", name(&entry.manifest)),
            None => name(&entry.manifest).to_owned(),
        })
        .collect();
    found.sort();
    found
}

fn is_active(world: &World, manifest: &str) -> bool {
    query::manifest(&world.state, &repo("app"), &digest(manifest)).unwrap().is_some()
}

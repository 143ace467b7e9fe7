//! A site of the model. It carries out decisions as the follower does, with a link that moves one blob per tick.

use super::super::{
    FailureKind, FetchPlan, FollowEvent, FollowMemory, FollowStep, HubOrder, ImageSurvey, Release, SiteFacts, SiteTag,
    StepFailure, decide, lack_of_room,
};
use super::cluster::{BLOB_BYTES, ModelCluster};
use crate::follow::link::selection;
use crate::questions::FollowStatus;
use portolan_meta::command::{Command, DropReason};
use portolan_meta::id::NodeId;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::site::{self, FollowChange, FollowProgress, FollowedMove, SiteCursor};
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::upstream::{self, FollowSettings, UPSTREAM_AUTHOR, UpstreamChange, UpstreamRow};
use portolan_oci::Digest;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::inventory::{Inventory, InventoryRequest, SiteProgressReport};
use portolan_registry_deletion::lifecycle::fixtures::{DAY, TestRegistry};
use portolan_registry_sites::InventorySelection;

const TICK_MS: u64 = 5_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    pub(super) only: &'static [&'static str],
    pub(super) tags: Option<&'static str>,
    pub(super) is_arm_only: bool,
    pub(super) ignores_residency: bool,
    /// The position of its source.
    pub(super) source: usize,
}

pub(super) struct ModelSite {
    pub(super) cluster: ModelCluster,
    pub(super) is_online: bool,
    /// The number of blobs that fit on its disk.
    pub(super) room: usize,
    pub(super) status: FollowStatus,
    pub(super) report: SiteProgressReport,
    /// Whether the last tick has accepted an inventory.
    pub(super) has_heard: bool,
    memory: FollowMemory,
    events: Vec<FollowEvent>,
    fetches: FetchPlan,
    after: Option<SiteCursor>,
    run: Option<u64>,
}

fn failure(kind: FailureKind, text: impl std::fmt::Debug) -> StepFailure {
    StepFailure { kind, text: format!("{text:?}") }
}

fn prefix() -> RepoPrefix {
    RepoPrefix::parse("prod").unwrap()
}

impl ModelSite {
    pub(super) fn new(name: &str, selection: &Selection) -> Self {
        let mut site = Self {
            cluster: ModelCluster(TestRegistry::named(name)),
            is_online: true,
            room: usize::MAX,
            status: FollowStatus::default(),
            report: SiteProgressReport::default(),
            has_heard: false,
            memory: FollowMemory::default(),
            events: Vec::new(),
            fetches: FetchPlan::default(),
            after: None,
            run: None,
        };
        site.select(selection);
        site
    }

    fn propose(&mut self, change: UpstreamChange) -> Outcome {
        self.cluster.0.propose(Command::Upstream { prefix: prefix(), change: Box::new(change) })
    }

    fn change(&mut self, change: FollowChange) -> Outcome {
        self.propose(UpstreamChange::Following { run: self.run.unwrap(), change })
    }

    pub(super) fn select(&mut self, selection: &Selection) {
        let follow = FollowSettings {
            tags: selection.tags.map(|tags| TagPattern::parse(tags).unwrap()),
            platforms: Vec::from_iter(selection.is_arm_only.then(|| "linux/arm64".parse().unwrap())),
            ..FollowSettings::default()
        };
        let row = UpstreamRow {
            prefix: prefix(),
            origin: format!("http://source-{}", selection.source),
            namespace: "prod".to_owned(),
            keep_ms: 30 * DAY,
            only: selection.only.iter().map(|glob| (*glob).to_owned()).collect(),
            follow: Some(follow),
            ..UpstreamRow::default()
        };
        let respects_residency = !selection.ignores_residency;
        let set = UpstreamChange::Set { row: Box::new(row), credentials: None, expected: None, respects_residency };
        assert_eq!(self.propose(set), Outcome::Done);
        self.restart();
    }

    pub(super) fn accept_older(&mut self) {
        assert_eq!(self.propose(UpstreamChange::AcceptOlderSource), Outcome::Done);
    }

    fn row(&self) -> UpstreamRow {
        upstream::upstreams(&self.cluster.0.state).unwrap().remove(0)
    }

    fn progress(&self) -> FollowProgress {
        site::progress(&self.cluster.0.state, &prefix()).unwrap()
    }

    fn free_bytes(&self) -> u64 {
        (self.room.saturating_sub(self.cluster.blobs().len()) as u64).saturating_mul(BLOB_BYTES)
    }

    /// Begins a new follower, as after a crash.
    pub(super) fn restart(&mut self) {
        let Outcome::Revised(run) = self.propose(UpstreamChange::BeginFollowing { revision: self.row().revision })
        else {
            panic!("it cannot follow")
        };
        self.run = Some(run);
        self.after = self.progress().done;
        self.memory = FollowMemory::default();
        self.events.clear();
        self.fetches = FetchPlan::default();
        self.status = FollowStatus::default();
    }

    pub(super) fn lose(&mut self, digest: Digest) {
        for copy in query::locations(&self.cluster.0.state, &digest).unwrap() {
            self.cluster.0.run(Command::DropLocation {
                digest,
                store: copy.store,
                file: copy.file,
                reason: DropReason::Damaged,
            });
        }
        self.change(FollowChange::Record(FollowProgress { done: None, ..self.progress() }));
        self.restart();
    }

    pub(super) fn next_inventory(&self, source: &ModelCluster) -> Result<Inventory, RegistryError> {
        let request = InventoryRequest { after: self.after, ..selection(&self.row()).unwrap() };
        let inventory = InventorySelection::from(&request).read(&source.0.state)?;
        Ok(serde_json::from_slice(&serde_json::to_vec(&inventory).unwrap()).unwrap())
    }

    /// Ticks until it is current.
    pub(super) fn catch_up(&mut self, source: &ModelCluster) {
        for _ in 0..2_000 {
            self.tick(source);
            if self.status.is_current {
                return;
            }
        }
        panic!("it does not become current: {:?}\n{:#?}", self.status, self.memory);
    }

    /// Gets an inventory, decides, carries that out, and continues its fetches.
    pub(super) fn tick(&mut self, source: &ModelCluster) {
        if Some(self.progress().run) != self.run {
            self.restart();
        }

        self.cluster.0.now_ms += TICK_MS;
        let inventory = self.next_inventory(source).ok().filter(|_| self.is_online);
        let cursor = inventory.as_ref().map(|inventory| inventory.cursor);
        self.events
            .push(inventory.map_or(FollowEvent::Outage("down".to_owned()), |new| FollowEvent::Inventory(new.into())));

        let facts = SiteFacts {
            view: &self.cluster.0.state,
            row: &self.row(),
            node: NodeId(1),
            now_ms: self.cluster.0.now_ms,
            spread: 1.0,
            is_demanded: &|_| false,
            received: &|_| 0,
            free_bytes: Some(self.free_bytes()),
        };
        let decision = decide(&mut self.memory, std::mem::take(&mut self.events), &facts).unwrap();
        self.has_heard = cursor.is_some() && decision.rejection.is_none();
        self.after = cursor.filter(|_| self.has_heard).or(self.after);

        for step in decision.steps {
            let item = step.item();
            let result = self.carry_out(step);
            self.events.extend(item.map(|item| FollowEvent::Ended(item, result)));
        }

        self.status = decision.status;
        self.report = decision.report;
        if let Some(reason) = decision.rejection.filter(|_| cursor.is_some()) {
            self.status.is_current = false;
            self.events.push(FollowEvent::Outage(reason));
        }
        self.fetches = decision.fetches.unwrap_or_else(|| std::mem::take(&mut self.fetches));
        self.fetch(source);
    }

    fn carry_out(&mut self, step: FollowStep) -> Result<(), StepFailure> {
        match step {
            FollowStep::Record(change) => assert_eq!(self.change(change), Outcome::Done),
            FollowStep::Obey(orders) => orders.into_iter().for_each(|order| self.obey(order)),
            FollowStep::Move(release) => {
                for tags in [release.attached, release.images] {
                    let moved = |(SiteTag { repo, tag }, digest)| FollowedMove {
                        repo,
                        tag,
                        digest,
                        evidence: Default::default(),
                    };
                    assert_eq!(self.change(FollowChange::Move(tags.into_iter().map(moved).collect())), Outcome::Done);
                }
            }
            FollowStep::Delete(deletion) => match self.change(deletion.into()) {
                Outcome::Refused(Refusal::UnknownTag | Refusal::UnknownManifest) => {}
                Outcome::Refused(refusal) => return Err(failure(FailureKind::Held, refusal)),
                _ => {}
            },
            FollowStep::Free(content) => {
                for (repo, digest) in content.images {
                    let outcome = self.change(FollowChange::DeleteManifest { repo, digest });
                    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
                }
                content.blobs.into_iter().for_each(|(repo, digest)| self.obey(HubOrder::DeleteBlob(repo, digest)));
                super::world::REPOS.iter().for_each(|repo| self.cluster.empty_trash(repo));
            }
        }
        Ok(())
    }

    fn obey(&mut self, order: HubOrder) {
        let outcome = match order {
            HubOrder::Change(change) => self.change(change),
            HubOrder::DeleteBlob(repo, digest) => {
                self.cluster.0.propose(Command::DeleteBlob { repo, digest, pin_ms: 0 })
            }
            HubOrder::Purge(repo, digest) => {
                assert!(self.cluster.purge(repo.as_str(), digest, UPSTREAM_AUTHOR).is_some(), "{digest} stays");
                Outcome::Done
            }
        };
        assert!(
            matches!(outcome, Outcome::Done | Outcome::Revised(_) | Outcome::Refused(Refusal::UnknownBlob)),
            "{outcome:?}"
        );
    }

    fn fetch(&mut self, source: &ModelCluster) {
        let running: Vec<Release> = self.fetches.queue.iter().take(2).chain(&self.fetches.complete).cloned().collect();
        for release in running {
            let result = match self.fetch_one(source, &release) {
                Ok(None) => continue,
                Ok(Some(is_whole)) => Ok(is_whole),
                Err(failure) => Err(failure),
            };
            self.fetches.queue.retain(|other| *other != release);
            self.fetches.complete.retain(|other| *other != release);
            self.events.push(FollowEvent::Fetched(release, result));
        }
    }

    /// Fetches the next manifest or blob of a release. Returns its result if there is none.
    fn fetch_one(&mut self, source: &ModelCluster, release: &Release) -> Result<Option<bool>, (SiteTag, StepFailure)> {
        for tag in release {
            let found = ImageSurvey::of(&self.cluster.0.state, &self.row(), tag).unwrap();
            let repo = tag.name.repo.as_str();
            let fail = |kind, text| Err((tag.name.clone(), failure(kind, text)));
            if found.obstacle.is_some() {
                return Ok(Some(false));
            }
            if !found.is_complete() && !self.is_online {
                return fail(FailureKind::Link, "no link");
            }

            if let Some(digest) = found.missing_manifests.first() {
                let Some(bytes) = source.manifest(repo, digest).filter(|_| !source.is_quarantined(repo, digest)) else {
                    return fail(FailureKind::Link, "no manifest");
                };
                self.cluster.0.run(Command::PutFetched(ModelCluster::put_command(repo, &bytes, &[], UPSTREAM_AUTHOR)));
                return Ok(None);
            }

            if let Some(blob) = found.missing_blobs.keys().next() {
                if !source.has_blob(repo, blob) {
                    return fail(FailureKind::Link, "no blob");
                }

                let state = &self.cluster.0.state;
                if let Some(failure) = lack_of_room(state, &self.row(), release, self.free_bytes(), &|_| 0).unwrap() {
                    return Err((tag.name.clone(), failure));
                }
                self.cluster.0.upload(repo, *blob, BLOB_BYTES);
                return Ok(None);
            }
        }
        Ok(Some(true))
    }
}

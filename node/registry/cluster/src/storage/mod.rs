//! The storage of each region: its disks, or a bucket. A change commits the target; replication moves the blobs.
//!
//! - `report`: requests and responses.
//! - `check`: tries a bucket before a change. `census`: counts the blobs. `health`: the failures of buckets.
//! - `comparison`: finds the objects that a server lacks. `losses`: refuses a change that needs them.

mod census;
mod check;
mod comparison;
mod health;
mod losses;
mod report;

use crate::members::{LastCopies, TopologyChange, free_bytes};
use census::{StorageCensus, empty_reports};
use check::{BucketCheck, CHECK_TIMEOUT, UnmarkedPrefix, encryption_warning, merge_options};
use comparison::BucketComparison;
use futures::future::join_all;
pub(crate) use health::bucket_failure;
use portolan_bucket::BucketUrl;
use portolan_meta::codec::encode;
use portolan_meta::command::Command;
use portolan_meta::family::Family;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::level::{BUCKET_OWNERS, BUCKETS};
use portolan_meta::placement::Topology;
use portolan_meta::row::{NodeRole, NodeRow, StoreRow};
use portolan_meta::storage::{self, BucketRow, BucketStage, StorageCommand, StorageRefusal};
use portolan_meta::view::View;
use portolan_meta::{Overlay, key, query};
use portolan_peer::{PeerQuestion, QuestionHandlers};
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::{RegistryError, StorageChangeError};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{Staleness, StateServices};
pub use report::{RegionStorage, StorageChange, StorageKind, StorageReport, StorageRequest, StorageState};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of blobs that a check looks for in a bucket without its marker.
const SAMPLED_BLOBS: usize = 16;

/// Asks a node for the size of its cache.
#[derive(Serialize, Deserialize)]
struct CacheQuestion {}

impl PeerQuestion for CacheQuestion {
    const TOPIC: &'static str = "cached_bytes";
    type Answer = u64;
}

/// Reports and changes the storage of regions.
pub struct StorageAdmin {
    layers: LowerLayers,
    state: StateServices,
    credentials: Arc<CredentialStore>,
    census: StorageCensus,
}

impl StorageAdmin {
    pub fn new(layers: &LowerLayers, state: &StateServices, credentials: &Arc<CredentialStore>) -> Self {
        let (layers, state, credentials) = (layers.clone(), state.clone(), Arc::clone(credentials));
        Self { layers, state, credentials, census: StorageCensus::default() }
    }

    /// Adds the questions of other nodes.
    pub fn answer(&self, handlers: &mut QuestionHandlers) {
        let replication = &self.layers.replication;
        handlers.add(replication, |replication, _, _: CacheQuestion| async move { Ok(replication.cached_bytes()) });
        handlers.add(replication, |replication, _, check: BucketCheck| async move {
            Ok(check.run(replication.buckets()).await)
        });
        handlers.add(&self.layers.replication, |replication, _, question: BucketComparison| async move {
            Ok(question.run(replication.buckets()).await)
        });
    }

    /// Reports all regions. A brief report counts nothing and asks no other node.
    ///
    /// # Errors
    /// `View`.
    pub async fn report(&self, is_brief: bool) -> Result<(StorageReport, Option<Staleness>), RegistryError> {
        let reader = &self.state.reader;
        let stale = if is_brief { None } else { reader.confirm().await? };
        let topology = reader.local().read(Topology::read)?;
        let mut counted = StorageReport { regions: empty_reports(&topology), ..StorageReport::default() };
        if !is_brief {
            counted = self.census.count(&self.state, &topology).await?;
            for report in counted.regions.iter_mut().filter(|report| topology.has_bucket(&report.region)) {
                // Clients wait until this is false, also those that do not know `counting`.
                report.moving = counted.counting;
                report.cache_bytes = self.caches(&topology, &report.region).await.iter().map(|cache| cache.1).sum();
            }
        }
        let regions =
            counted.regions.iter().map(|counts| self.describe(&topology, counts)).collect::<Result<_, _>>()?;
        Ok((StorageReport { regions, ..counted }, stale))
    }

    fn describe(&self, topology: &Topology, counts: &RegionStorage) -> Result<RegionStorage, RegistryError> {
        let (region, status) = (counts.region.as_str(), self.layers.consensus.status());
        let (buckets, active) = (|| buckets_of(topology, region).map(|(_, row)| row), topology.active_bucket(region));
        let details = active.map(|(store, _)| self.state.reader.local().read(|view| storage::details(view, store)));
        let is_silent = self.answering(topology, region).is_empty();
        let is_down = is_silent || buckets().any(|row| row.is_down && row.stage != BucketStage::Abandoned);
        let errors = buckets().filter_map(|row| bucket_failure(topology, &status, row));
        let options = details.transpose()?.unwrap_or_default().options;
        let (sse, sse_kms_key) = options.server_encryption.map(|sse| (sse.method, sse.key)).unzip();
        let fault = self.answering(topology, region).iter().find_map(|node| self.layers.bucket_fault(node.id));
        let silence = (is_silent && topology.has_bucket(region)).then(|| format!("no full node of {region} answers"));
        let leaving: Vec<_> =
            buckets().filter(|row| row.stage != BucketStage::Active).map(|row| row.url.clone()).collect();
        Ok(RegionStorage {
            kind: if active.is_some() { StorageKind::Bucket } else { StorageKind::Disks }.into(),
            url: active.map(|(_, row)| row.url.clone()),
            endpoint: options.endpoint,
            bucket_region: options.bucket_region,
            ca: options.ca,
            machine_credentials: options.machine_credentials,
            virtual_hosted: options.is_virtual_hosted,
            sse,
            sse_kms_key: sse_kms_key.flatten(),
            redirect: active.is_some_and(|(_, row)| row.redirects),
            state: if is_down { StorageState::Down } else { StorageState::Up }.into(),
            error: errors.chain(fault).chain(silence).reduce(|all, next| all + "; " + &next),
            moving: counts.moving || counts.remaining_blobs > 0 || !leaving.is_empty(),
            leaving,
            eta_ms: counts.eta_ms.filter(|_| !is_down),
            revision: buckets().map(|row| row.revision).max().unwrap_or(0),
            ..counts.clone()
        })
    }

    /// The full nodes of a region that answer: this one first, and those that cannot use a bucket last.
    fn answering<'t>(&self, topology: &'t Topology, region: &str) -> Vec<&'t NodeRow> {
        let status = self.layers.consensus.status();
        let full = topology.nodes().filter(|node| node.role == NodeRole::Full && node.region == region);
        let mut nodes: Vec<_> = full.filter(|node| status.answers(node.id)).collect();
        let fails = |node| topology.buckets().any(|(_, row)| row.failures.contains_key(&node));
        nodes.sort_by_key(|node| (fails(node.id), node.id != status.node));
        nodes
    }

    async fn caches(&self, topology: &Topology, region: &str) -> Vec<(NodeId, u64)> {
        let LowerLayers { consensus, replication, peers, .. } = &self.layers;
        let nodes: Vec<NodeId> = self.answering(topology, region).iter().map(|node| node.id).collect();
        join_all(nodes.into_iter().map(|node| async move {
            if node == consensus.node() {
                return (node, replication.cached_bytes());
            }
            (node, peers.ask(node, &CacheQuestion {}, PEER_TIMEOUT).await.unwrap_or(0))
        }))
        .await
    }

    /// Checks a change, and commits it unless this is a dry run. `expected`: the revision that the client has read.
    ///
    /// # Errors
    /// `Storage`, `RegionUnknown`, `LevelTooLow`, `Credential`, `NoQuorum`.
    pub async fn set(
        &self,
        region: &str,
        wanted: StorageRequest,
        expected: Option<u64>,
        dry_run: bool,
    ) -> Result<StorageChange, RegistryError> {
        check_kind(&wanted)?;
        let url = wanted.url.as_deref().map(str::parse::<BucketUrl>).transpose();
        let url = url.map_err(|error| StorageChangeError::Invalid(error.to_string()))?.map(|url| url.to_string());
        let state = self.state.reader.at_level(BUCKETS, "buckets").await?;
        // The apply compares the revision, so it is read before all that the checks rely on.
        let (revision, topology) = (state.read(|view| storage::revision(view, region))?, state.read(Topology::read)?);
        if buckets_of(&topology, region).next().is_none() {
            self.state.reader.check_regions(&[region.to_owned()])?;
        }
        if expected.is_some_and(|expected| expected != revision) {
            return Err(StorageChangeError::Changed.into());
        }
        let mut change =
            StorageChange { dry_run, url: url.clone(), revision, all_lost_named: true, ..StorageChange::default() };
        let command = if let Some(url) = url {
            check_moves(&topology, region, Some(&url))?;
            let check = state.read(|view| self.plan_check(view, region, url, &wanted, dry_run))?;
            if check.takes_over || check.options.level() == BUCKET_OWNERS {
                self.state.reader.at_level(BUCKET_OWNERS, "--take-over, --addressing and --sse").await?;
            }
            // The more specific refusals first, and the marker last.
            let trial = BucketCheck { is_dry_run: true, ..check.clone() };
            if buckets_of(&topology, region).next().is_some() {
                self.try_bucket(&topology, trial, &wanted, revision).await?;
                self.check_losses((&topology, region), &wanted, &mut change).await?;
            }
            self.try_bucket(&topology, check, &wanted, revision).await?
        } else if wanted.abandon {
            let abandon = self.select_abandoned(&topology, region, &mut change).await?;
            if wanted.abandoned.is_some_and(|confirmed| confirmed != change.abandoned) {
                return Err(StorageChangeError::Changed.into());
            }
            StorageCommand::SetDisks { region: region.to_owned(), abandon, expected: revision }
        } else {
            check_moves(&topology, region, None)?;
            self.check_space(topology.clone(), region).await?;
            self.check_losses((&topology, region), &wanted, &mut change).await?;
            StorageCommand::SetDisks { region: region.to_owned(), abandon: Vec::new(), expected: revision }
        };
        if let (Some((active, _)), StorageCommand::SetBucket { options, .. }) =
            (topology.active_bucket(region), &command)
        {
            let old = state.read(|view| storage::details(view, active))?.options.server_encryption;
            change.warnings.extend(encryption_warning(old.as_ref(), options.server_encryption.as_ref()));
        }
        if !dry_run {
            self.state.writer.commit(Command::Storage(Box::new(command))).await?;
            self.state.fence.wait().await?;
            change.revision = self.state.reader.local().read(|view| storage::revision(view, region))?;
        }
        Ok(change)
    }

    /// Reads options and credentials from one view, so that the credentials go to their own endpoint.
    fn plan_check(
        &self,
        view: &dyn View,
        region: &str,
        url: String,
        wanted: &StorageRequest,
        is_dry_run: bool,
    ) -> Result<BucketCheck, RegistryError> {
        let store = storage::buckets(view, region)?.iter().find(|(_, row)| row.url == url).map(|(store, _)| *store);
        let known = store.map(|store| storage::details(view, store)).transpose()?.map(|details| details.options);
        let options = merge_options(wanted, known.as_ref())?;
        let without_marker = match store.zip(known) {
            None => UnmarkedPrefix::MustBeEmpty,
            Some((_, known)) if known.endpoint != options.endpoint => UnmarkedPrefix::Refused,
            Some((store, _)) => UnmarkedPrefix::MustHaveOneOf(
                query::copies_in(view, store, None, SAMPLED_BLOBS)?.iter().map(|copy| copy.digest).collect(),
            ),
        };
        let mut credentials = wanted.credentials.clone();
        if credentials.is_none() && !options.machine_credentials {
            let stored = self.credentials.decrypt(view, &storage::credentials_name(region, &url))?;
            credentials = stored.map(|text| String::from_utf8_lossy(text.expose()).into_owned());
        }
        let cluster = query::cluster(view)?.ok_or(RegistryError::NotConfirmed)?;
        let used = storage::buckets(view, region)?.into_iter().filter(|(_, row)| row.stage != BucketStage::Abandoned);
        let others = used.map(|(_, row)| row.url).filter(|other| *other != url).collect();
        let (region, takes_over) = (region.to_owned(), wanted.take_over);
        Ok(BucketCheck { cluster, region, url, options, credentials, without_marker, is_dry_run, others, takes_over })
    }

    async fn try_bucket(
        &self,
        topology: &Topology,
        check: BucketCheck,
        wanted: &StorageRequest,
        expected: u64,
    ) -> Result<StorageCommand, RegistryError> {
        let (region, url, mut options) = (check.region.clone(), check.url.clone(), check.options.clone());
        let name = storage::credentials_name(&region, &url);
        let credentials = match &wanted.credentials {
            Some(text) => Some(self.credentials.encrypt(&name, text.as_bytes()).await?),
            None => None,
        };
        let redirected = buckets_of(topology, &region).any(|(_, row)| row.url == url && row.redirects);
        let redirects = wanted.redirect.unwrap_or(redirected);
        for node in self.answering(topology, &region) {
            let answer = if node.id == self.layers.consensus.node() {
                Ok(check.run(self.layers.replication.buckets()).await)
            } else {
                self.layers.peers.ask(node.id, &check, CHECK_TIMEOUT + PEER_TIMEOUT).await
            };
            let Ok(checked) = answer else { continue };
            options.deletes_singly =
                checked.map_err(|why| conflict(format!("{} cannot use {url}: {why}", node.name)))?;
            return Ok(StorageCommand::SetBucket { region, url, options, redirects, credentials, expected });
        }
        Err(conflict(format!("no full node of {region} answers; start one, so that it can check the bucket")))
    }

    /// Selects the buckets that are down, or else all, and adds the losses to the report.
    async fn select_abandoned(
        &self,
        topology: &Topology,
        region: &str,
        change: &mut StorageChange,
    ) -> Result<Vec<StoreId>, RegistryError> {
        // A bucket that is abandoned already is still listed, so that a repeated request spares the other one.
        let is_any_down = buckets_of(topology, region).any(|(_, row)| row.is_down);
        let stores: Vec<StoreId>;
        (stores, change.abandoned) = buckets_of(topology, region)
            .filter(|(_, row)| row.is_down || !is_any_down)
            .map(|(store, row)| (store, row.url.clone()))
            .unzip();
        let (state, lost) = (self.state.reader.local(), stores.clone());
        let lost = self.state.long_reads.run(move || LastCopies::in_stores(&state, &lost)).await??;
        (change.lost_blobs, change.lost_images, change.all_lost_named) = (lost.blobs, lost.images, lost.all_named);
        Ok(stores)
    }

    /// Checks that the disks of a region can take the blobs of its bucket. Caches yield their space.
    async fn check_space(&self, before: Topology, region: &str) -> Result<(), RegistryError> {
        let Some((store, row)) = before.active_bucket(region) else { return Ok(()) };
        if before.full_nodes(region) == 0 {
            return Err(conflict(format!("{region} has no full node that could take the blobs; add one first")));
        }
        let mut free = free_bytes(&self.layers.blobs, &self.layers.consensus.status());
        free.retain(|node, _| before.region_of((*node).into()) == Some(region));
        for (node, cached) in self.caches(&before, region).await {
            free.entry(node).and_modify(|bytes| *bytes += cached);
        }
        let leaving = StoreRow::Bucket(Box::new(BucketRow { stage: BucketStage::Leaving, ..row.clone() }));
        let state = self.state.reader.local();
        let after = state.read(|view| {
            let mut overlay = Overlay::new(view);
            overlay.put(Family::Stores, key::store(store), encode(&leaving));
            Topology::read(&overlay)
        })?;
        let change = TopologyChange { before, after, region: region.to_owned() };
        let full = self.state.long_reads.run(move || change.full_disks(&state, store, &free)).await??;
        let reasons = full.iter().map(ToString::to_string).reduce(|all, next| all + "; " + &next);
        reasons.map_or(Ok(()), |reasons| Err(conflict(format!("the disks of {region} lack the space: {reasons}"))))
    }
}

fn buckets_of<'t>(topology: &'t Topology, region: &'t str) -> impl Iterator<Item = (StoreId, &'t BucketRow)> {
    topology.buckets().filter(move |(_, row)| row.region == region)
}

/// Refuses a second move as the apply would, but also in a dry run, and before a node writes a marker.
fn check_moves(topology: &Topology, region: &str, target: Option<&str>) -> Result<(), StorageChangeError> {
    let leaves_active = topology.active_bucket(region).is_some_and(|(_, row)| target != Some(&row.url));
    let blocking = buckets_of(topology, region).find(|(_, row)| {
        let is_leaving = matches!(row.stage, BucketStage::Leaving | BucketStage::Emptied);
        if target == Some(&row.url) { !row.has_objects() } else { is_leaving && leaves_active }
    });
    blocking.map_or(Ok(()), |(_, row)| Err(StorageRefusal::StillLeaving(row.url.clone()).into()))
}

fn conflict(reason: String) -> RegistryError {
    StorageChangeError::Conflict(reason).into()
}

fn check_kind(wanted: &StorageRequest) -> Result<(), StorageChangeError> {
    let StorageRequest { kind, abandon, abandoned, accept_loss, .. } = wanted.clone();
    let is_valid = match kind {
        StorageKind::Bucket => wanted.url.is_some() && !abandon && abandoned.is_none(),
        StorageKind::Disks => {
            *wanted == StorageRequest { abandon, abandoned, accept_loss, ..StorageRequest::default() }
        }
    };
    let advice = "give either the kind bucket with a url and its options, or the kind disks and at most abandon";
    if is_valid { Ok(()) } else { Err(StorageChangeError::Invalid(advice.to_owned())) }
}

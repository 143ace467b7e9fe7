//! Checks and renews the marker of a bucket. [`portolan_meta::storage::BucketMarker`] has the rule.

use super::clients::{BucketClients, MarkerRenewal, unreadable_state};
use portolan_bucket::{BucketError, BucketMarker};
use portolan_consensus::{Freshness, StateView};
use portolan_meta::command::Command;
use portolan_meta::id::StoreId;
use portolan_meta::level::{BUCKET_OWNERS, level};
use portolan_meta::query;
use portolan_meta::storage::{self, MarkerObjection, StorageCommand};
use std::time::Duration;
use tokio::time::Instant;

/// Time for which a write relies on a marker that it has read.
const MARKER_LIFETIME: Duration = Duration::from_secs(1);

impl BucketClients {
    /// Returns a state with all committed entries.
    pub(super) async fn confirmed(&self) -> Result<StateView, BucketError> {
        let deadline = Instant::now() + self.propose_timeout;
        self.consensus.view(Freshness::Linearizable { deadline }).await.map_err(|_| BucketError::OwnerUnconfirmed)
    }

    /// Returns the reason why a marker does not give its prefix to the store of this region with the URL.
    ///
    /// # Errors
    /// [`BucketError::OwnerUnconfirmed`].
    pub async fn objection(&self, marker: &BucketMarker, url: &str) -> Result<Option<MarkerObjection>, BucketError> {
        let judge = |state: StateView| {
            state.read(|view| marker.objection(view, &self.me.region, url)).map_err(unreadable_state)
        };
        match judge(self.consensus.local())? {
            Some(MarkerObjection::OtherCopy) => judge(self.confirmed().await?),
            objection => Ok(objection),
        }
    }

    /// Returns the marker that replaces `found`. From level 4 on, it first commits the claim in it.
    ///
    /// # Errors
    /// [`BucketError::OwnerUnconfirmed`].
    pub async fn next_marker(
        &self,
        url: &str,
        found: Option<&BucketMarker>,
        is_takeover: bool,
    ) -> Result<BucketMarker, BucketError> {
        let (region, state) = (self.me.region.clone(), self.confirmed().await?);
        let cluster = state.read(query::cluster).map_err(unreadable_state)?.ok_or(BucketError::Removed)?;
        let mut claim = None;
        if state.read(level).map_err(unreadable_state)? >= BUCKET_OWNERS {
            let (above, token) = (found.and_then(|found| found.claim).map_or(0, |claim| claim.number), rand::random());
            let command =
                StorageCommand::Claim { region: region.clone(), url: url.to_owned(), above, token, is_takeover };
            self.propose(Command::Storage(Box::new(command))).await.map_err(|_| BucketError::OwnerUnconfirmed)?;
            let row =
                self.confirmed().await?.read(|view| storage::owner(view, &region, url)).map_err(unreadable_state)?;
            let own = row.claims.into_iter().rfind(|claim| claim.token == token);
            claim = Some(own.ok_or(BucketError::OwnerUnconfirmed)?);
        }
        let url = Some(url.to_owned());
        Ok(BucketMarker { cluster_id: cluster.cluster_id, epoch: cluster.epoch, region, url, claim })
    }

    /// Reads the marker, and fails unless the bucket belongs to this store.
    pub(super) async fn own_marker(&self, store: StoreId) -> Result<BucketMarker, BucketError> {
        let (row, began) = (self.row(store).ok_or(BucketError::Removed)?, Instant::now());
        if self.contact(store).has_foreign_objects == Some(row.revision) {
            return Err(BucketError::ForeignObjects);
        }
        let marker = self.get(store)?.marker().await?.ok_or(BucketError::MarkerMissing)?;
        let objection = self.objection(&marker, &row.url).await?;
        self.update(store, |contact| contact.owned_at = objection.is_none().then_some(began));
        objection.map_or(Ok(marker), |objection| Err(objection.into()))
    }

    /// The same, unless this node has just done so. Concurrent writes share one request.
    pub(super) async fn check_owner(&self, store: StoreId) -> Result<(), BucketError> {
        let asked = Instant::now();
        let _reading = self.reading_marker.lock().await;
        if self.contact(store).owned_at.is_some_and(|at| at + MARKER_LIFETIME > asked) {
            return Ok(());
        }
        self.own_marker(store).await.map(drop)
    }

    /// Precedes each deletion. After it, no copy of the cluster from before this start of the node owns the bucket.
    pub(crate) async fn check_marker(&self, store: StoreId) -> Result<(), BucketError> {
        if self.has_claimed(store) { self.own_marker(store).await.map(drop) } else { self.claim(store).await }
    }

    /// Whether this node has renewed the marker since its start, and since the last upgrade.
    pub(super) fn has_claimed(&self, store: StoreId) -> bool {
        self.contact(store).claimed.is_some_and(|claimed| claimed.level == self.level())
    }

    pub(super) fn level(&self) -> u32 {
        self.consensus.local().read(level).unwrap_or_default()
    }

    /// Records in the marker how far the cluster has advanced.
    pub(super) async fn claim(&self, store: StoreId) -> Result<(), BucketError> {
        let (row, renewal) =
            (self.row(store).ok_or(BucketError::Removed)?, MarkerRenewal { at: Instant::now(), level: self.level() });
        let found = self.own_marker(store).await?;
        let next = self.next_marker(&row.url, Some(&found), false).await?;
        if next != found {
            // The commit may have taken long.
            self.check_owner(store).await?;
            self.get(store)?.write_marker(&next).await?;
        }
        self.update(store, |contact| contact.claimed = Some(renewal));
        Ok(())
    }
}

//! Keeps one request open at the hub, also during downloads.

use super::writer::FollowWriter;
use crate::challenges::UpstreamAuthorizer;
use crate::client::UpstreamClient;
use crate::transport::{UpstreamResponse, error_message, header};
use flate2::read::GzDecoder;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{self, FollowChange, FollowProgress, HubIdentity, ITEMS_PER_CHANGE, PulledImage, SiteCursor};
use portolan_meta::upstream::UpstreamRow;
use portolan_meta::{deletion, query};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::error::UpstreamError::{self, Denied, Down};
use portolan_registry_base::inventory::{
    INVENTORY_PATH, Inventory, InventoryRequest, MAX_PULLED, MAX_WAIT_S, SiteProgressReport,
};
use portolan_registry_base::tasks::outcome;
use std::io::{BufReader, Read};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// Of a response, before and after its decompression.
const MAX_INVENTORY_BYTES: usize = 64 << 20;
/// Shortest time for which a request stays open before a new report replaces it.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(20);

/// An inventory, or the reason why there is none.
pub(super) type HubNews = Result<Inventory, String>;

/// The pause after a number of failures. The random part keeps a thousand sites from returning together.
pub(super) fn backoff(failures: u32, limit: Duration) -> Duration {
    Duration::from_millis(500 << failures.min(10)).min(limit).mul_f64(rand::random_range(1.0..1.5))
}

/// Refuses an upstream that is no hub, and a login without the role. Other failures may pass.
pub(crate) async fn check_hub(client: &UpstreamClient, row: &UpstreamRow) -> Result<(), UpstreamError> {
    // No repository has this name.
    match send(client, &InventoryRequest { only: vec!["-".to_owned()], ..selection(row)? }).await {
        Err(error @ Denied(_)) => Err(error),
        _ => Ok(()),
    }
}

fn selection(row: &UpstreamRow) -> Result<InventoryRequest, UpstreamError> {
    Ok(InventoryRequest {
        prefix: RepoPrefix::parse(&row.namespace).map_err(UpstreamError::failed)?,
        only: row.only.clone(),
        tags: row.follow.as_ref().and_then(|follow| follow.tags.clone()),
        ..InventoryRequest::default()
    })
}

async fn send(client: &UpstreamClient, request: &InventoryRequest) -> Result<UpstreamResponse, UpstreamError> {
    let (login, json) = (client.logins.get(None).await?, serde_json::to_vec(request).map_err(UpstreamError::failed)?);
    let (authorization, wait) = (UpstreamAuthorizer::for_hub(login.as_ref()), Duration::from_secs(request.wait));
    let response = client.authorizer.transport.post(INVENTORY_PATH, json, authorization.as_deref(), wait).await?;
    let status = response.status();
    if status == 200 {
        return Ok(response);
    }
    let reason = error_message(response).await.unwrap_or_else(|| status.to_string());
    Err(match status.as_u16() {
        401 | 403 => {
            // A helper may have a new login.
            client.logins.get(login.as_ref()).await?;
            let advice = "its robot needs a valid secret and `portolan role grant PREFIX ROBOT reader` at the hub";
            Denied(format!(
                "the hub refuses the login for the prefix {:?} ({advice}): {reason:.200}",
                request.prefix.as_str()
            ))
        }
        300..=399 | 404 | 405 => Denied(format!(
            "it answers {INVENTORY_PATH} with {status}; a hub needs Portolan 0.4 or newer, and no proxy may hide that path"
        )),
        _ => Down(format!("the hub answers {}: {reason:.300}", status.as_u16())),
    })
}

/// Has no time limit but that of a silent connection, because the link may be slow.
async fn receive(mut response: UpstreamResponse) -> Result<Inventory, UpstreamError> {
    let (mut body, is_compressed) = (Vec::new(), header(&response, "content-encoding") == Some("gzip"));
    while let Some(piece) = response.body_mut().next().await {
        body.extend(piece.map_err(|error| Down(format!("its inventory ended early: {}", error.root_cause())))?);
        if body.len() > MAX_INVENTORY_BYTES {
            return Err(Down("its inventory exceeds 64 MiB; narrow it with --only or --tags".to_owned()));
        }
    }
    let parse = move || match is_compressed {
        true => serde_json::from_reader(BufReader::new(GzDecoder::new(&body[..]).take(MAX_INVENTORY_BYTES as u64))),
        false => serde_json::from_slice(&body),
    };
    let parsed = outcome(tokio::task::spawn_blocking(parse)).await?;
    let mut inventory: Inventory =
        parsed.map_err(|error| Down(format!("its response is no inventory: {:.200}", error.to_string())))?;

    for tag in inventory.repositories.iter_mut().flat_map(|repo| &mut repo.tags) {
        tag.attached.retain(|digest| !tag.skipped.contains(digest));
    }
    Ok(inventory)
}

pub(super) struct HubLink {
    writer: FollowWriter,
    report: watch::Receiver<SiteProgressReport>,
    hub: Option<HubIdentity>,
    after: Option<SiteCursor>,
    /// Why the last inventory was not accepted. The hub gets it as the error of this site.
    rejection: Option<String>,
}

impl HubLink {
    pub(super) fn new(
        writer: FollowWriter,
        report: watch::Receiver<SiteProgressReport>,
        from: &FollowProgress,
    ) -> Self {
        Self { writer, report, hub: from.hub.clone(), after: from.done, rejection: None }
    }

    pub(super) async fn run(mut self, news: mpsc::Sender<HubNews>) -> Result<(), RegistryError> {
        let (mut failures, mut wait) = (0, 0);
        loop {
            let (began, upstream) = (Instant::now(), &self.writer.upstream);
            let pulled = upstream.read(|view| site::unreported_pulls(view, &upstream.row.prefix, MAX_PULLED))?;
            match self.ask(&pulled, wait).await {
                Ok(None) => {}
                Ok(Some(inventory)) => {
                    (failures, wait) = (0, MAX_WAIT_S);
                    let has_news = self.after.replace(inventory.cursor) != self.after;
                    news.send(Ok(inventory)).await.map_err(|_| RegistryError::Stopping)?;
                    for images in pulled.chunks(ITEMS_PER_CHANGE) {
                        self.writer.commit(FollowChange::ConfirmPulls(images.to_vec())).await?;
                    }
                    // A node that stops ends all waits immediately.
                    if !has_news {
                        sleep_until(began + REPORT_INTERVAL).await;
                    }
                }
                Err(error) => {
                    // A proxy may have closed the silent connection, so only a request without a wait shows an outage.
                    if std::mem::take(&mut wait) == 0 {
                        let cause = if let Down(cause) = error { cause } else { error.to_string() };
                        news.send(Err(cause)).await.map_err(|_| RegistryError::Stopping)?;
                    }
                    sleep(backoff(failures, MAX_BACKOFF)).await;
                    failures += 1;
                }
            }
        }
    }

    /// Returns `None` if the report has changed during the wait.
    async fn ask(&mut self, pulled: &[PulledImage], wait: u64) -> Result<Option<Inventory>, UpstreamError> {
        let (upstream, mut report) = (&self.writer.upstream, self.report.borrow_and_update().clone());
        let (client, current_ms) = (upstream.client()?, upstream.following.lock().current_ms);
        report.lag_ms = current_ms.map(|current_ms| upstream.node.state.reader.now_ms().saturating_sub(current_ms));
        report.error = self.rejection.clone().or(report.error);
        let remote = |image: &PulledImage| Some(format!("{}@{}", upstream.row.remote_name(&image.repo)?, image.digest));
        report.pulled = pulled.iter().filter_map(remote).collect();
        let request = InventoryRequest { after: self.after, wait, report: Some(report), ..selection(&upstream.row)? };
        let is_outdated = async {
            sleep(REPORT_INTERVAL).await;
            self.report.changed().await.is_ok()
        };
        let response = tokio::select! {
            biased;
            response = send(client, &request) => response?,
            true = is_outdated, if wait > 0 => return Ok(None),
        };
        let inventory = receive(response).await?;
        client.backoff.lock().record_probe(Ok(()), Instant::now())?;
        self.rejection = self.objection(&inventory)?;
        if let Some(reason) = &self.rejection {
            return Err(Down(format!("{reason}, so this site deletes nothing")));
        }
        self.hub = Some(identity(&inventory));
        Ok(Some(inventory))
    }

    /// Says why an inventory may lack images that nobody has deleted.
    fn objection(&self, inventory: &Inventory) -> Result<Option<String>, RegistryError> {
        let upstream = &self.writer.upstream;
        let advice =
            format!("to accept that, run `portolan upstream set {} --merge`", upstream.row.prefix.as_argument());
        Ok(match &self.hub {
            Some(hub) if hub.cluster != inventory.cluster => {
                Some(format!("another cluster answers at its URL ({advice})"))
            }
            Some(hub) if !hub.caches.is_subset(&inventory.caches) => {
                Some(format!("the hub has removed its own upstream ({advice})"))
            }
            _ if inventory.complete && inventory.repositories.is_empty() && self.has_tags()? => Some(format!(
                "the hub has no selected repository below {:?} (check --url and --only)",
                upstream.row.namespace
            )),
            _ => None,
        })
    }

    fn has_tags(&self) -> Result<bool, RegistryError> {
        let upstream = &self.writer.upstream;
        upstream.read(|view| {
            for entry in deletion::all_repos_below(view, &upstream.row.prefix, None) {
                let (name, _) = entry?;
                if upstream.covers(view, &name)?
                    && query::tags(view, &name, None, 1)?.is_some_and(|tags| !tags.is_empty())
                {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }
}

pub(super) fn identity(inventory: &Inventory) -> HubIdentity {
    HubIdentity { cluster: inventory.cluster.clone(), caches: inventory.caches.clone() }
}

//! Keeps one request open at the hub, also during downloads.

use super::plan::{backoff_ms, kept_layers};
use super::writer::FollowWriter;
use flate2::read::GzDecoder;
use portolan_meta::glob::excluded;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{self, FollowChange, ITEMS_PER_CHANGE, PulledImage, SiteCursor, residency};
use portolan_meta::upstream::UpstreamRow;
use portolan_registry_base::config::ms;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::error::UpstreamError::{self, Denied, Down};
use portolan_registry_base::inventory::{
    INVENTORY_PATH, Inventory, InventoryRequest, MAX_PULLED, MAX_WAIT_S, SiteProgressReport,
};
use portolan_registry_base::tasks::outcome;
use portolan_registry_remote::challenges::RemoteAuthorizer;
use portolan_registry_remote::client::RemoteClient;
use portolan_registry_remote::transport::{RemoteResponse, error_message, header};
use std::io::{BufReader, Read};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// Of a response, before and after its decompression.
const MAX_INVENTORY_BYTES: usize = 64 << 20;
/// Shortest time for which a request stays open before a new report replaces it.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF_MS: u64 = 20_000;

pub(super) enum HubNews {
    /// The follower replies why it does not accept the inventory.
    Inventory(Box<Inventory>, oneshot::Sender<Option<String>>),
    /// The reason why there is none.
    Outage(String),
}

/// Refuses an upstream that is no hub, and a login without the role. Other failures may pass.
pub(crate) async fn check_hub(client: &RemoteClient, row: &UpstreamRow) -> Result<(), UpstreamError> {
    // No repository has this name.
    match send(client, &InventoryRequest { only: vec!["-".to_owned()], partial: false, ..selection(row)? }).await {
        Err(error @ Denied(_)) => Err(error),
        _ => Ok(()),
    }
}

pub(super) fn selection(row: &UpstreamRow) -> Result<InventoryRequest, UpstreamError> {
    let follow = row.follow.clone().unwrap_or_default();

    // A hub of version 0.4 takes an exclusion for a glob without a match. The site then skips these names itself.
    let mut only = row.only.clone();
    if !only.is_empty() && only.iter().all(|glob| excluded(glob).is_some()) {
        only.push("*".to_owned());
    }

    Ok(InventoryRequest {
        prefix: RepoPrefix::parse(&row.namespace).map_err(UpstreamError::failed)?,
        only,
        tags: follow.tags,
        platforms: follow.platforms,
        partial: true,
        ..InventoryRequest::default()
    })
}

async fn send(client: &RemoteClient, request: &InventoryRequest) -> Result<RemoteResponse, UpstreamError> {
    let (login, json) = (client.logins.get(None).await?, serde_json::to_vec(request).map_err(UpstreamError::failed)?);
    let (authorization, wait) = (RemoteAuthorizer::for_hub(login.as_ref()), Duration::from_secs(request.wait));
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
async fn receive(mut response: RemoteResponse) -> Result<Inventory, UpstreamError> {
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
    parsed.map_err(|error| Down(format!("its response is no inventory: {:.200}", error.to_string())))
}

pub(super) struct HubLink {
    writer: FollowWriter,
    report: watch::Receiver<SiteProgressReport>,
    after: Option<SiteCursor>,
    id: u32,
    began: Instant,
}

impl HubLink {
    pub(super) fn new(
        writer: FollowWriter,
        report: watch::Receiver<SiteProgressReport>,
        after: Option<SiteCursor>,
    ) -> Self {
        Self { writer, report, after, id: rand::random(), began: Instant::now() }
    }

    pub(super) async fn run(mut self, news: mpsc::Sender<HubNews>) -> Result<(), RegistryError> {
        let (mut failures, mut wait) = (0, 0);
        loop {
            let (began, upstream) = (Instant::now(), &self.writer.upstream);
            let pulled = upstream.read(|view| site::unreported_pulls(view, &upstream.row.prefix, MAX_PULLED))?;
            match self.ask(&pulled, wait, &news).await {
                Ok(None) => {}
                Ok(Some(cursor)) => {
                    (failures, wait) = (0, MAX_WAIT_S);
                    for images in pulled.chunks(ITEMS_PER_CHANGE) {
                        self.writer.commit(FollowChange::ConfirmPulls(images.to_vec())).await?;
                    }

                    // A node that stops ends all waits immediately.
                    if self.after.replace(cursor) == Some(cursor) {
                        sleep_until(began + REPORT_INTERVAL).await;
                    }
                }
                Err(error) => {
                    // A proxy may have closed the silent connection, so only a request without a wait shows an outage.
                    if std::mem::take(&mut wait) == 0 {
                        let cause = if let Down(cause) = error { cause } else { error.to_string() };
                        news.send(HubNews::Outage(cause)).await.map_err(|_| RegistryError::Stopping)?;
                    }
                    sleep(ms(backoff_ms(failures, MAX_BACKOFF_MS, rand::random_range(1.0..1.5)))).await;
                    failures += 1;
                }
            }
        }
    }

    /// Gives the next inventory to the follower, and returns its cursor. Returns `None` if the report has changed during
    /// the wait.
    async fn ask(
        &mut self,
        pulled: &[PulledImage],
        wait: u64,
        news: &mpsc::Sender<HubNews>,
    ) -> Result<Option<SiteCursor>, UpstreamError> {
        let report = Some(self.next_report(pulled)?);
        let upstream = &self.writer.upstream;
        let client = upstream.client()?;
        let request = InventoryRequest { after: self.after, wait, report, ..selection(&upstream.row)? };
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

        let cursor = inventory.cursor;
        let (reply, rejection) = oneshot::channel();
        news.send(HubNews::Inventory(Box::new(inventory), reply)).await.map_err(|_| RegistryError::Stopping)?;
        match rejection.await.map_err(|_| RegistryError::Stopping)? {
            Some(reason) => Err(Down(format!("{reason}, so this site deletes nothing"))),
            None => Ok(Some(cursor)),
        }
    }

    fn next_report(&mut self, pulled: &[PulledImage]) -> Result<SiteProgressReport, RegistryError> {
        let upstream = &self.writer.upstream;
        let is_respected = upstream.read(|view| residency::of_site(view, &upstream.row.prefix))?.is_respected;
        let regions = is_respected.then(|| upstream.read(residency::storing_regions)).transpose()?;

        let now_ms = upstream.node.state.reader.now_ms();
        let remote = |image: &PulledImage| Some(format!("{}@{}", upstream.row.remote_name(&image.repo)?, image.digest));
        Ok(SiteProgressReport {
            regions: regions.unwrap_or_default(),
            kept_layers: upstream.read(|view| kept_layers(view, &upstream.row))?,
            cluster: upstream.node.layers.consensus.cluster_id().to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            follower: Some(self.id),
            following_ms: self.began.elapsed().as_millis() as u64,
            lag_ms: upstream.follow_status().current_ms.map(|current_ms| now_ms.saturating_sub(current_ms)),
            pulled: pulled.iter().filter_map(remote).collect(),
            ..self.report.borrow_and_update().clone()
        })
    }
}

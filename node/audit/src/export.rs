//! Sends the lines to a server. The position in the log is stored, so that the server gets every line, even after a
//! long failure or a restart of the node. It may get some lines twice.

use crate::chain::LineFields;
use crate::delivery_error::DeliveryError;
use crate::files;
use crate::otlp::OtlpClient;
use crate::reader::AuditLineReader;
use crate::syslog::SyslogConnection;
use crate::telemetry::{TARGETS, export_lag};
use http::Uri;
use parking_lot::Mutex;
use portolan_https::{ClientIdentity, HttpsClient, TrustStore, tls_config};
use std::convert::Infallible;
use std::fmt::{self, Display};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Largest number of lines in one batch.
const BATCH: usize = 512;
/// Interval at which the exporter looks for new lines.
const POLL: Duration = Duration::from_millis(500);
/// Pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Age of a line that the server lacks from which on the export counts as failing.
const LONGEST_LAG: Duration = Duration::from_secs(600);
/// A connection to a syslog server ends after this time, or when it is idle, because only its end confirms the lines.
const SYSLOG_LIFETIME: Duration = Duration::from_secs(60);
const SYSLOG_IDLE: Duration = Duration::from_secs(5);
/// Time for which a skipped line counts as a failure.
const SKIP_REPORTED: Duration = Duration::from_secs(60 * 60);

/// Lines with their numbers.
type LineBatch = Vec<(u64, String)>;

/// The server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExportTarget {
    /// A syslog server for TLS, `host:port`.
    Syslog(String),
    /// A URL that accepts logs in OTLP as JSON.
    Otlp(String),
}

impl ExportTarget {
    const fn kind(&self) -> &'static str {
        match self {
            Self::Syslog(_) => TARGETS[0],
            Self::Otlp(_) => TARGETS[1],
        }
    }
}

/// For messages. Omits the path and the query of a URL, which may have a key.
impl Display for ExportTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syslog(address) => write!(f, "the syslog server {address}"),
            Self::Otlp(url) => {
                let uri: Option<Uri> = url.parse().ok();
                write!(f, "the collector {}", uri.as_ref().and_then(Uri::host).unwrap_or("in audit.otlp"))
            }
        }
    }
}

/// Settings of an [`AuditExporter`].
pub struct ExportOptions {
    /// The server.
    pub target: ExportTarget,
    /// PEM file with the CA certificates of the server. `None`: those of the system.
    pub ca: Option<PathBuf>,
    /// PEM files with the client certificate and its key. They are read again after a failure.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Folder of the log.
    pub folder: PathBuf,
    /// Name of this node.
    pub node: String,
    /// Region of this node.
    pub region: String,
    /// The clock of the times in the lines, in milliseconds since the Unix epoch.
    pub now_ms: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// Sends the lines of a log to one server.
pub struct AuditExporter {
    options: ExportOptions,
    /// Time of the oldest line that the server may lack; 0 if there is none.
    waiting_since_ms: AtomicU64,
    /// Why the last attempt failed.
    error: Mutex<Option<String>>,
    /// The last line that the server has refused permanently.
    skipped: Mutex<Option<(Instant, String)>>,
}

impl AuditExporter {
    /// Creates an exporter. [`Self::run_until`] starts it.
    #[must_use]
    pub const fn new(options: ExportOptions) -> Self {
        Self { options, waiting_since_ms: AtomicU64::new(0), error: Mutex::new(None), skipped: Mutex::new(None) }
    }

    /// Sends new lines until the node stops. Retries after failures.
    pub async fn run_until(&self, stop: &CancellationToken) {
        stop.run_until_cancelled(self.run()).await;
    }

    /// The reason why the server lacks lines that are older than ten minutes, or has refused one.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let lag = self.lag();
        if lag <= LONGEST_LAG {
            let (_, line) = self.skipped.lock().clone().filter(|(at, _)| at.elapsed() < SKIP_REPORTED)?;
            return Some(format!("{} has refused {line}", self.options.target));
        }
        let reason = self.error.lock().clone().unwrap_or_else(|| "it accepts them too slowly".to_owned());
        Some(format!("{} lacks the lines of the last {} min: {reason}", self.options.target, lag.as_secs() / 60))
    }

    fn lag(&self) -> Duration {
        match self.waiting_since_ms.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => Duration::from_millis((self.options.now_ms)().saturating_sub(since)),
        }
    }

    async fn run(&self) {
        let mut pause = FIRST_PAUSE;
        loop {
            let Err(error) = self.export(&mut pause).await;
            export_lag(self.options.target.kind()).set(self.lag().as_secs_f64());
            let previous = self.error.lock().replace(error.to_string());
            if previous.is_none() {
                tracing::warn!(%error, "{} does not get the audit log; retrying", self.options.target);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Sends lines until an error occurs. Resets the pause after a success.
    async fn export(&self, pause: &mut Duration) -> Result<Infallible, DeliveryError> {
        let (reader, mut collector) = (Arc::new(Mutex::new(self.open().await?)), None);
        loop {
            let batch = next_batch(&reader).await?;
            self.note_waiting(batch.first());
            let Some((mut last, _)) = batch.last().cloned() else {
                tokio::time::sleep(POLL).await;
                continue;
            };
            match &self.options.target {
                ExportTarget::Syslog(address) => last = self.send_to_syslog(address, batch, &reader).await?,
                ExportTarget::Otlp(url) => {
                    let client = collector.take().map_or_else(|| self.collector(url), Ok)?;
                    if let Some(line) = collector.insert(client).send(&batch).await? {
                        *self.skipped.lock() = Some((Instant::now(), line));
                    }
                }
            }
            self.save(last).await?;
            *pause = FIRST_PAUSE;
            if self.error.lock().take().is_some() {
                tracing::info!("{} gets the audit log again", self.options.target);
            }
        }
    }

    /// Sends these lines and later ones over one connection. Returns the number of the last one, once it is confirmed.
    async fn send_to_syslog(
        &self,
        address: &str,
        mut batch: LineBatch,
        reader: &Arc<Mutex<AuditLineReader>>,
    ) -> Result<u64, DeliveryError> {
        let tls = tls_config(self.trust()?, self.identity()?.as_ref())?;
        let mut connection = SyslogConnection::open(address, tls, &self.options.node).await?;
        let (opened, mut sent, mut last) = (Instant::now(), Instant::now(), 0);
        loop {
            if let Some((number, _)) = batch.last() {
                connection.send(&batch).await?;
                (sent, last) = (Instant::now(), *number);
            }
            export_lag(self.options.target.kind()).set(self.lag().as_secs_f64());
            let is_due = opened.elapsed() >= SYSLOG_LIFETIME || sent.elapsed() >= SYSLOG_IDLE;
            // Also before the end, so that a close that has crossed the last lines does not confirm them.
            if batch.is_empty() || is_due {
                tokio::time::sleep(POLL).await;
                connection.check().await?;
            }
            if is_due {
                return connection.close().await.map(|()| last);
            }
            batch = next_batch(reader).await?;
        }
    }

    fn collector(&self, url: &str) -> Result<OtlpClient, DeliveryError> {
        let trust = if url.starts_with("http://") { TrustStore::empty() } else { self.trust()? };
        let http = HttpsClient::new(trust, self.identity()?.as_ref())?;
        Ok(OtlpClient::new(url, http, (&self.options.node, &self.options.region)))
    }

    fn trust(&self) -> Result<TrustStore, DeliveryError> {
        Ok(self.options.ca.as_deref().map_or_else(TrustStore::from_system, TrustStore::from_file)?)
    }

    fn identity(&self) -> Result<Option<ClientIdentity>, DeliveryError> {
        let Some((certificate, key)) = &self.options.identity else { return Ok(None) };
        let read = |path: &PathBuf| {
            std::fs::read(path).map_err(|source| DeliveryError::Identity { path: path.clone(), source })
        };
        Ok(Some(ClientIdentity { certificate: read(certificate)?, key: read(key)? }))
    }

    /// Opens the log after the stored position.
    async fn open(&self) -> Result<AuditLineReader, DeliveryError> {
        let (folder, position) = (self.options.folder.clone(), self.position());
        blocking(move || {
            let saved: u64 = match std::fs::read_to_string(position) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
                text => text?.trim().parse().unwrap_or_default(),
            };
            // A position behind the end belongs to files that were lost.
            let is_known = saved <= files::last_sequence(&folder)?;
            AuditLineReader::after(&folder, if is_known { saved } else { 0 })
        })
        .await
    }

    async fn save(&self, sequence: u64) -> Result<(), DeliveryError> {
        let position = self.position();
        blocking(move || {
            let new = position.with_extension("position.new");
            std::fs::write(&new, format!("{sequence}\n"))?;
            std::fs::rename(new, position)
        })
        .await
    }

    fn position(&self) -> PathBuf {
        self.options.folder.join(format!("{}.position", self.options.target.kind()))
    }

    fn note_waiting(&self, oldest: Option<&(u64, String)>) {
        let fields = oldest.and_then(|(_, line)| serde_json::from_str::<LineFields>(line).ok());
        let since = fields.and_then(|fields| fields.time_ms()).unwrap_or_default();
        self.waiting_since_ms.store(since, Ordering::Relaxed);
        export_lag(self.options.target.kind()).set(self.lag().as_secs_f64());
    }
}

async fn next_batch(reader: &Arc<Mutex<AuditLineReader>>) -> Result<LineBatch, DeliveryError> {
    let reader = Arc::clone(reader);
    blocking(move || read_batch(&mut reader.lock())).await
}

fn read_batch(reader: &mut AuditLineReader) -> io::Result<LineBatch> {
    let mut batch = Vec::new();
    while batch.len() < BATCH
        && let Some(line) = reader.next_line()?
    {
        batch.push(line);
    }
    Ok(batch)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, DeliveryError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(DeliveryError::Files),
        Err(error) => Err(DeliveryError::Files(io::Error::other(error))),
    }
}

#[cfg(test)]
mod tests;

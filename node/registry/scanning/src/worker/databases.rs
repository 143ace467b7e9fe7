//! Keeps the databases of this node equal to their tags, and reports to the cluster whether this node can scan.

use super::leftovers::{remove_jobs, remove_jobs_or_warn};
use super::probe::{self, TrivyProbes};
use super::setup::{ScanningNode, WorkError};
use crate::exceptions::propose;
use bytes::{Buf, Bytes};
use futures::TryStreamExt;
use parking_lot::Mutex;
use portolan_meta::level::{SCAN_COVERAGE, SCANNING, level};
use portolan_meta::scan::{self, ScanCommand, ScanDatabase, ScanSettingsRow, ScannerRow, TagName};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{policies, query};
use portolan_oci::{Digest, Reference, manifest};
use portolan_registry_base::config::ScanSettings;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::{outcome, unless_leaderless};
use portolan_scan::{
    AdvisorySources, DatabaseKind, TrivyError, database_date, database_sources, has_landlock, unpack_database,
};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::fs;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_millis(500);
/// Pauses before another attempt: if the layer was out of reach, and if the disk has failed.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(5);
const DISK_PAUSE: Duration = Duration::from_secs(60);
/// The same if Trivy has failed with it, which a lack of memory may have caused.
const PROBE_PAUSE: Duration = Duration::from_secs(600);
/// Number of images that fail in a row before that is a problem of the node.
const FAILURES_IN_A_ROW: u32 = 3;

/// Returns the digests of the manifest and of the layer of a database, or why the tag names none.
pub(crate) fn database_layer(
    view: &dyn View,
    name: &TagName,
    kind: DatabaseKind,
) -> Result<Result<(Digest, Digest), String>, ViewError> {
    let Some(stored) = query::resolve(view, &name.repo, &Reference::Tag(name.tag.clone()))? else {
        return Ok(Err(format!("{name} does not exist; copy the database to this tag")));
    };
    let blobs = manifest::parse(Some(&stored.row.media_type), &stored.bytes).map(|parsed| parsed.blobs);
    let layer = blobs.into_iter().flatten().find(|blob| blob.media_type == kind.layer_type());
    let unfit = || format!("{name} is no such database: it has no layer of the type {}", kind.layer_type());
    Ok(layer.map(|layer| (stored.digest, layer.digest)).ok_or_else(unfit))
}

/// The folder of a database. Once it is replaced, it disappears with its last job.
pub(super) struct UnpackedDatabase {
    pub(super) kind: DatabaseKind,
    pub(super) path: PathBuf,
    pub(super) database: ScanDatabase,
    pub(super) sources: AdvisorySources,
    is_replaced: AtomicBool,
}

impl Drop for UnpackedDatabase {
    fn drop(&mut self) {
        if *self.is_replaced.get_mut() {
            // The next start of the node removes what remains.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// The databases for the settings with this revision.
#[derive(Clone)]
pub(super) struct JobDatabases {
    pub(super) revision: u64,
    pub(super) main: Arc<UnpackedDatabase>,
    pub(super) java: Option<Arc<UnpackedDatabase>>,
}

/// One of the two databases.
#[derive(Default)]
struct DatabaseSlot {
    folder: Option<Arc<UnpackedDatabase>>,
    failure: Option<UnpackFailure>,
}

struct UnpackFailure {
    /// The revision of the settings, and the manifest of the tag.
    attempt: (u64, Option<Digest>),
    error: String,
    /// Whether waiting for the cluster does not help.
    is_rejected: bool,
    retry_at: Option<Instant>,
}

pub(super) struct DatabaseKeeper {
    node: Arc<ScanningNode>,
    is_sandboxed: bool,
    /// `None` until the folders of the last start are cleaned up.
    slots: tokio::sync::Mutex<Option<[DatabaseSlot; 2]>>,
    ready: Mutex<Option<JobDatabases>>,
    probes: tokio::sync::Mutex<TrivyProbes>,
}

const KINDS: [DatabaseKind; 2] = [DatabaseKind::Vulnerabilities, DatabaseKind::Java];

impl DatabaseKeeper {
    pub(super) fn new(node: &Arc<ScanningNode>) -> Self {
        Self {
            node: Arc::clone(node),
            is_sandboxed: has_landlock(),
            slots: None.into(),
            ready: Mutex::default(),
            probes: TrivyProbes::default().into(),
        }
    }

    /// `None` while this node cannot scan.
    pub(super) fn ready(&self) -> Option<JobDatabases> {
        self.ready.lock().clone()
    }

    pub(super) async fn step(self: Arc<Self>) -> Result<Duration, RegistryError> {
        unless_leaderless(self.keep().await).map(|()| INTERVAL)
    }

    async fn keep(&self) -> Result<(), RegistryError> {
        let (state, mut slots) = (&self.node.setup.state, self.slots.lock().await);
        let known = state.reader.local().read(scan::scanners)?.remove(&self.node.id);
        let slots = match &mut *slots {
            Some(slots) => slots,
            None => slots.insert(self.adopt(known.as_ref()).await),
        };
        if state.reader.is_cut_off() || state.reader.local().read(level)? < SCANNING {
            return Ok(());
        }
        let settings = state.reader.local().read(scan::settings)?;
        let mut hindrance = if self.node.needs_work_dir()? {
            // Jobs from before the encryption lose their files. Usually there are none.
            let jobs = self.node.jobs.clone();
            let failure = outcome(spawn_blocking(move || remove_jobs(&jobs))).await?;
            let reason = "disks are encrypted, but a scan writes plain layers; set scan.work_dir to a tmpfs";
            Some(failure.map_or_else(|| reason.to_owned(), |failure| format!("{reason}; {failure}")))
        } else {
            self.hindrance().await
        };
        // A new node announces itself before it loads a database, so that the owners of images are known early.
        if let Some(settings) = settings.as_ref().filter(|_| hindrance.is_none() && known.is_some()) {
            hindrance = Box::pin(self.update_all(slots, settings)).await?;
        }
        let [main, java] = &*slots;
        let failures = [main, java].map(|slot| slot.failure.as_ref().filter(|_| settings.is_some()));
        let database_error = failures.into_iter().flatten().next().map(|failure| failure.error.clone());
        let row = ScannerRow {
            database: main.folder.as_ref().map(|folder| folder.database),
            java_database: java.folder.as_ref().map(|folder| folder.database),
            rejected: failures[0].filter(|failure| failure.is_rejected).and_then(|failure| failure.attempt.1),
            error: hindrance.or_else(|| database_error.clone().filter(|_| main.folder.is_none())),
            database_error,
            is_sandboxed: self.is_sandboxed,
            keeps_failing: self.node.failures.load(Ordering::Relaxed) >= FAILURES_IN_A_ROW
                && state.reader.local().read(level)? >= SCAN_COVERAGE,
        };
        // Without its Java database, a job would fail although the database is only on its way.
        let awaits_java = java.folder.is_none() && failures[1].is_some_and(|failure| !failure.is_rejected);
        let usable =
            settings.zip(main.folder.clone()).filter(|_| row.error.is_none() && known.is_some() && !awaits_java);
        *self.ready.lock() = usable.map(|(settings, main)| JobDatabases {
            revision: settings.revision,
            main,
            java: java.folder.clone(),
        });
        if known.as_ref() != Some(&row) {
            if let Some(error) = row.error.as_ref().or(row.database_error.as_ref()) {
                tracing::warn!(error, "this node cannot scan as it should; see `portolan scan status`");
            }
            propose(state, ScanCommand::SetScanner(Some(row))).await?;
        }
        Ok(())
    }

    /// Keeps the databases of the last start, and removes everything else that it has left.
    async fn adopt(&self, known: Option<&ScannerRow>) -> [DatabaseSlot; 2] {
        let (node, used) = (Arc::clone(&self.node), known.map_or([None; 2], |row| [row.database, row.java_database]));
        let adopt = move || {
            let slots = std::array::from_fn(|at| {
                let folder = used[at].and_then(|used| open(&node, KINDS[at], used.digest).ok());
                DatabaseSlot { folder, failure: None }
            });
            let is_used = |path: &PathBuf| slots.iter().flat_map(|slot| &slot.folder).any(|used| used.path == *path);
            let databases =
                std::fs::read_dir(&node.databases).into_iter().flatten().flatten().map(|entry| entry.path());
            for path in databases.filter(|path| !is_used(path)) {
                // An unused database only takes space, and the next start retries.
                let _ = std::fs::remove_dir_all(path);
            }
            remove_jobs_or_warn(&node.jobs);
            slots
        };
        outcome(spawn_blocking(adopt)).await.unwrap_or_default()
    }

    /// Returns why this node cannot run a job.
    async fn hindrance(&self) -> Option<String> {
        if let Some(reason) = sandbox_hindrance(self.is_sandboxed, &self.node.setup.config) {
            return Some(reason.to_owned());
        }

        let (program, jobs) = (&self.node.trivy.program, &self.node.jobs);
        if !fs::metadata(program).await.is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0) {
            return Some(format!(
                "{} is missing or not executable; install Trivy, or correct scan.trivy",
                program.display()
            ));
        }
        if let Err(error) = fs::DirBuilder::new().recursive(true).mode(0o700).create(jobs).await {
            return Some(format!("cannot create {}: {error}; correct scan.work_dir", jobs.display()));
        }
        self.node.check_space(jobs, 0).err().map(|error| error.to_string())
    }

    /// Returns why Trivy does not work with the database that the node has afterwards.
    async fn update_all(
        &self,
        slots: &mut [DatabaseSlot; 2],
        settings: &ScanSettingsRow,
    ) -> Result<Option<String>, RegistryError> {
        if self.probes.lock().await.notice_program(&self.node).await {
            slots[0].failure = None;
        }
        let names = [Some(&settings.database), settings.java_database.as_ref()];
        for ((slot, kind), name) in slots.iter_mut().zip(KINDS).zip(names) {
            self.update(slot, kind, name, settings).await?;
        }
        let Some(main) = &slots[0].folder else { return Ok(None) };
        Ok(self.probes.lock().await.hindrance(&self.node, main.database.digest, &main.path).await)
    }

    async fn update(
        &self,
        slot: &mut DatabaseSlot,
        kind: DatabaseKind,
        name: Option<&TagName>,
        settings: &ScanSettingsRow,
    ) -> Result<(), RegistryError> {
        let Some(name) = name else {
            slot.replace(None);
            return Ok(());
        };
        let state = self.node.setup.state.reader.local();
        let tagged = state.read(|view| query::tag(view, &name.repo, &name.tag))?.map(|row| row.digest);
        if tagged.is_some() && tagged == slot.folder.as_ref().map(|folder| folder.database.digest) {
            slot.failure = None;
        }
        let (attempt, used) = ((settings.revision, tagged), slot.folder.as_ref().map(|folder| folder.database.digest));
        let is_waiting = |failure: &UnpackFailure| {
            failure.attempt == attempt && failure.retry_at.is_none_or(|retry_at| retry_at > Instant::now())
        };
        if (tagged.is_some() && tagged == used) || slot.failure.as_ref().is_some_and(is_waiting) {
            return Ok(());
        }
        let (region, regions) =
            (&self.node.setup.region, state.read(|view| policies::effective(view, &name.repo))?.regions);
        let (error, is_rejected, pause) = match state.read(|view| database_layer(view, name, kind))? {
            Ok(_) if !regions.allow(region) => {
                (format!("{name} must not be stored in {region}"), true, Some(DISK_PAUSE))
            }
            Err(reason) => (reason, true, None),
            Ok((digest, layer)) => match self.unpack(kind, name, (digest, layer)).await {
                Ok(folder) => {
                    if kind == DatabaseKind::Vulnerabilities
                        && let Err(error) = self.probes.lock().await.run(&self.node, digest, &folder.path).await
                    {
                        folder.is_replaced.store(true, Ordering::Relaxed);
                        (format!("cannot use {name}: {}", probe::describe(&error)), true, Some(PROBE_PAUSE))
                    } else {
                        tracing::info!(%name, %digest, "unpacked a database for vulnerability scans");
                        slot.replace(Some(folder));
                        return Ok(());
                    }
                }
                Err(WorkError::Cluster(error)) => {
                    (format!("cannot read {name}: {error}"), false, Some(UNREACHABLE_PAUSE))
                }
                Err(WorkError::Trivy(error)) => {
                    let pause = matches!(error, TrivyError::Io { .. } | TrivyError::Disk).then_some(DISK_PAUSE);
                    (format!("cannot unpack {name}: {error}"), true, pause)
                }
            },
        };
        let retry_at = pause.map(|pause| Instant::now() + pause);
        slot.failure = Some(UnpackFailure { attempt, error, is_rejected, retry_at });
        Ok(())
    }

    async fn unpack(
        &self,
        kind: DatabaseKind,
        name: &TagName,
        (digest, layer): (Digest, Digest),
    ) -> Result<Arc<UnpackedDatabase>, WorkError> {
        let mut stream = self.node.setup.pulls.blob_open(&name.repo, &layer, None).await?.stream;
        let (node, (sender, receiver)) = (Arc::clone(&self.node), mpsc::channel(4));
        let reader = LayerReader { receiver, piece: Bytes::new() };
        let unpack = move || {
            let (path, failed) = (folder_of(&node, kind, &digest), TrivyError::io("write the database"));
            let part = path.with_extension("part");
            std::fs::create_dir_all(&part).map_err(failed)?;
            let unpacked = unpack_database(kind, reader, &part, |bytes| node.check_space(&part, bytes));
            let moved = unpacked
                .and_then(|()| database_date(kind, &part))
                .and_then(|_| database_sources(kind, &part))
                .and_then(|_| std::fs::rename(&part, &path).map_err(failed));
            // After the rename there is no such folder.
            let _ = std::fs::remove_dir_all(&part);
            moved.and_then(|()| open(&node, kind, digest))
        };
        let send = async move {
            while let Some(piece) = stream.try_next().await.map_err(|_| RegistryError::Unreachable(layer))? {
                if sender.send(piece).await.is_err() {
                    break;
                }
            }
            Ok::<_, RegistryError>(())
        };
        let (sent, unpacked) = tokio::join!(send, outcome(spawn_blocking(unpack)));
        match unpacked? {
            Ok(folder) => Ok(folder),
            Err(error) => sent.map_err(Into::into).and(Err(error.into())),
        }
    }
}

/// The bytes of a layer for a blocking thread. They end early if the node stops.
struct LayerReader {
    receiver: mpsc::Receiver<Bytes>,
    piece: Bytes,
}

impl Read for LayerReader {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.receiver.blocking_recv() else { break };
            self.piece = piece;
        }
        (&mut self.piece).reader().read(buffer)
    }
}

impl DatabaseSlot {
    fn replace(&mut self, folder: Option<Arc<UnpackedDatabase>>) {
        if let Some(old) = std::mem::replace(self, Self { folder, failure: None }).folder {
            old.is_replaced.store(true, Ordering::Relaxed);
        }
    }
}

fn folder_of(node: &ScanningNode, kind: DatabaseKind, digest: &Digest) -> PathBuf {
    node.databases.join(format!("{}-{}", kind.folder(), digest.hex()))
}

fn open(node: &ScanningNode, kind: DatabaseKind, digest: Digest) -> Result<Arc<UnpackedDatabase>, TrivyError> {
    let path = folder_of(node, kind, &digest);
    let database = ScanDatabase { digest, updated_ms: database_date(kind, &path)? };
    let sources = database_sources(kind, &path)?;
    Ok(Arc::new(UnpackedDatabase { kind, path, database, sources, is_replaced: AtomicBool::new(false) }))
}

/// Returns why a node must not run Trivy. Without a sandbox, an image that exploits Trivy gets the keys of the node.
fn sandbox_hindrance(is_sandboxed: bool, config: &ScanSettings) -> Option<&'static str> {
    let reason = "Landlock is unavailable, so Trivy could read the keys of the node; \
                  enable Landlock in the kernel and the seccomp profile, or set scan.allow_unsandboxed";
    (!is_sandboxed && !config.allow_unsandboxed).then_some(reason)
}

#[cfg(test)]
mod tests {
    use super::{ScanSettings, sandbox_hindrance};

    #[test]
    fn a_node_without_landlock_scans_only_with_permission() {
        let default = ScanSettings::default();
        let permitted = ScanSettings { allow_unsandboxed: true, ..ScanSettings::default() };

        assert!(sandbox_hindrance(false, &default).is_some_and(|reason| reason.contains("scan.allow_unsandboxed")));
        assert_eq!(sandbox_hindrance(false, &permitted), None);
        assert_eq!(sandbox_hindrance(true, &default), None);
    }
}

//! The rows of scans, their changes, and the evidence that an image passes a rule about severities.

use crate::id::RepoId;
use crate::policy::RepoPrefix;
use bytes::Bytes;
use portolan_oci::{Digest, RepoName, Tag};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagName {
    pub repo: RepoName,
    pub tag: Tag,
}

impl fmt::Display for TagName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.repo, self.tag)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanSettingsRow {
    pub database: TagName,
    pub java_database: Option<TagName>,
    pub excluded: Vec<RepoPrefix>,
    /// Log index of the last change.
    pub revision: u64,
}

/// A database that a node has unpacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanDatabase {
    /// Digest of its manifest.
    pub digest: Digest,
    pub updated_ms: u64,
}

/// What a scanning node says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScannerRow {
    pub database: Option<ScanDatabase>,
    pub java_database: Option<ScanDatabase>,
    /// The database that it has failed to unpack.
    pub rejected: Option<Digest>,
    /// Why it does not use the databases that the tags name.
    pub database_error: Option<String>,
    /// Why it takes no images.
    pub error: Option<String>,
    pub is_sandboxed: bool,
    /// Whether its last images have all failed. Requires level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_failing: bool,
}

/// An image of one platform. The edges of its configuration lead to its repositories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanTarget {
    pub image: Digest,
    pub config: Digest,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRow {
    pub target: ScanTarget,
    pub sbom: Option<SbomRow>,
    /// Stays valid until the next one replaces it.
    pub report: Option<MatchRow>,
    /// The last attempt, if it has failed.
    pub failure: Option<FailureRow>,
    /// Time of the last request to read the layers again.
    pub requested_ms: u64,
    /// Log index of the last new SBOM or report.
    pub changed: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SbomRow {
    pub blob: Digest,
    pub size: u64,
    /// The manifest that attaches it, which is the same in all repositories.
    pub referrer: Digest,
    pub manifest: Bytes,
    /// The referrers of earlier SBOMs, which repositories may still have.
    pub replaced: Vec<Digest>,
    pub os: Option<String>,
    /// According to the configuration of the image.
    pub platform: Option<String>,
    pub packages: u64,
    /// Requires level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub analysis: Option<Box<LayerAnalysis>>,
}

impl SbomRow {
    /// The digest and the size of the configuration of its referrer.
    #[must_use]
    pub fn config(&self) -> (Digest, u64) {
        self.analysis.as_ref().and_then(|analysis| analysis.cache).unwrap_or_else(|| (Digest::sha256_of(b"{}"), 2))
    }
}

/// What Trivy has found in the layers, and an SBOM cannot express.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerAnalysis {
    /// The digest and the size of the blob with Trivy's cache, if that has written one.
    pub cache: Option<(Digest, u64)>,
    pub has_os_packages: bool,
    /// `None` without Java archives.
    pub java: Option<JavaReading>,
}

/// The database that has identified the Java archives of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JavaReading {
    pub database: ScanDatabase,
    /// Time from which a newer database reads the image again.
    pub next_ms: u64,
}

/// An operating system whose packages were not matched against maintained advisories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncheckedSystem {
    /// As Trivy names it; `none` without a release file.
    pub family: String,
    pub release: String,
    pub cause: UncheckedCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UncheckedCause {
    Unsupported,
    NoPackageList,
    NoAdvisories,
    Ended,
}

impl UncheckedSystem {
    /// Its id in exceptions.
    #[must_use]
    pub fn id(&self) -> String {
        format!("os:{}", self.family)
    }
}

impl fmt::Display for UncheckedSystem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = format!("{} {}", self.family, self.release);
        let name = name.trim_end();
        match self.cause {
            _ if self.family == "none" => formatter.write_str("no release file names a system that Trivy knows"),
            UncheckedCause::Unsupported => write!(formatter, "Trivy does not check the packages of {name}"),
            UncheckedCause::NoPackageList => write!(formatter, "it lacks the list of the packages of {name}"),
            UncheckedCause::NoAdvisories => write!(formatter, "the database has no advisories for {name}"),
            UncheckedCause::Ended => write!(formatter, "{name} has ended, and gets no new advisories"),
        }
    }
}

/// The result of matching an SBOM against a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatchRow {
    pub sbom: Digest,
    pub database: ScanDatabase,
    pub has_packages: bool,
    pub counts: FindingCounts,
    pub at_ms: u64,
    /// Log index of the last change of the findings.
    pub revision: u64,
    /// Requires level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<UncheckedSystem>,
}

impl MatchRow {
    #[must_use]
    pub fn event(&self) -> ScanEvent {
        ScanEvent::Matched { has_packages: self.has_packages, counts: self.counts, unchecked: self.unchecked.clone() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRow {
    pub error: String,
    pub attempts: u32,
    pub at_ms: u64,
    /// The revision of the settings, and the database of a match. The failure ends when one of them changes.
    pub conditions: (u64, Option<Digest>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FindingSeverity {
    Critical,
    High,
    Medium,
    Low,
    Unknown,
}

impl FindingSeverity {
    /// The worst first, which is also their order.
    pub const ALL: [Self; 5] = [Self::Critical, Self::High, Self::Medium, Self::Low, Self::Unknown];

    #[must_use]
    pub const fn name(self) -> &'static str {
        ["critical", "high", "medium", "low", "unknown"][self as usize]
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|severity| severity.name().eq_ignore_ascii_case(name))
    }
}

/// Numbers of findings in the order of [`FindingSeverity::ALL`].
pub type FindingCounts = [u64; 5];

/// The findings that a gate refuses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeverityRule {
    /// Each severity includes the worse ones, and has the time for which a finding is tolerated.
    pub denied: Vec<(FindingSeverity, u64)>,
    pub includes_unfixed: bool,
    pub max_database_age_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceptionName {
    /// It counts for the gates at and below this prefix.
    pub prefix: RepoPrefix,
    /// The vulnerability. Its case does not matter.
    pub id: String,
    /// It counts for the repositories below this prefix.
    pub only: RepoPrefix,
}

/// As the arguments of a command.
impl fmt::Display for ExceptionName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.prefix.as_argument(), self.id)?;
        if self.only == self.prefix { Ok(()) } else { write!(formatter, " --only {}", self.only) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceptionRow {
    pub name: ExceptionName,
    pub until_ms: u64,
    pub reason: String,
    pub by: String,
    /// Log index of the last change.
    pub revision: u64,
}

/// The revisions of the reports and exceptions because of which an image passes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanEvidence {
    pub reports: Vec<(Digest, u64)>,
    pub exceptions: Vec<(ExceptionName, u64)>,
}

/// The details of [`crate::events::EventType::ScanFinished`]: the report, or the error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanEvent {
    Matched {
        has_packages: bool,
        counts: FindingCounts,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unchecked: Option<UncheckedSystem>,
    },
    Failed(String),
}

/// See [`crate::command::Command::Scan`]. The apply sets times and revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanCommand {
    /// Enables or disables scanning, if the settings have the expected revision.
    SetSettings { settings: Option<ScanSettingsRow>, expected: Option<u64> },
    /// Replaces the row of the proposing node.
    SetScanner(Option<ScannerRow>),
    /// Asks to read the layers of images again.
    Request(Vec<ScanTarget>),
    /// Records an SBOM and attaches it in a repository, if the image still has the one that the proposer has seen.
    RecordSbom { target: ScanTarget, seen: Option<Digest>, sbom: SbomRow, packages: Bytes, repo: RepoName },
    /// Attaches the recorded SBOM in another repository, instead of earlier ones.
    Attach { repo: RepoId, image: Digest },
    /// Records the titles of vulnerabilities that have none.
    RecordTitles(Vec<(String, String)>),
    /// Records a report of the image's SBOM: the first one, or one for the current database.
    RecordFindings { image: Digest, report: MatchRow, findings: Bytes },
    /// States that the current database gives the findings that the images had at the log index `as_of`.
    Confirm { images: Vec<Digest>, database: ScanDatabase, as_of: u64 },
    /// Records a failure, unless the image has got a result since the log index `as_of`.
    RecordFailure { target: ScanTarget, failure: FailureRow, as_of: u64 },
    /// Replaces or removes an exception, if it has the expected revision.
    SetException { name: ExceptionName, row: Option<ExceptionRow>, expected: Option<u64> },
}

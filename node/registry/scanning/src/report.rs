//! Requests and reports about scans.

use portolan_meta::scan::{FindingCounts, FindingSeverity, ScanDatabase, UncheckedCause};
use portolan_oci::Digest;
use portolan_registry_base::open_enum::OpenEnum;
use portolan_units::exact;
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The state of an image. An index has the worst one of its platforms, which is the last in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScanState {
    NoPackages,
    Scanned,
    Pending,
    Unsupported,
    Failed,
}

impl ScanState {
    /// Without findings, a platform without packages decides, so that the index does not look clean.
    pub(crate) fn of_platforms(states: impl Iterator<Item = Self>, has_findings: bool) -> Self {
        states.max_by_key(|state| (has_findings || *state != Self::Scanned, *state)).unwrap_or(Self::Unsupported)
    }
}

/// What the cluster scans, and with which databases.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanningRequest {
    /// `REPOSITORY:TAG` of the vulnerability database in this registry.
    pub database: String,
    /// The same for the Java database. Without it, the scan of an image with a Java archive fails.
    #[serde(default)]
    pub java_database: Option<String>,
    /// Up to 256 prefixes whose images are not scanned.
    #[serde(default)]
    pub exclude: Vec<String>,
}

/// The state of scanning. Only operators and auditors get the settings, the nodes and the warnings.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Scanning")]
pub struct ScanningReport {
    /// Whether the cluster scans images.
    pub enabled: bool,
    /// `null` while it does not.
    pub settings: Option<ScanningRequest>,
    /// Changes with the settings. In quotes, it is the value for `If-Match`.
    pub revision: u64,
    /// The database in use; `null` if no node has one.
    pub database: Option<DatabaseReport>,
    /// The same for the Java database.
    pub java_database: Option<DatabaseReport>,
    /// The nodes whose configuration names Trivy.
    pub nodes: Vec<ScannerReport>,
    /// Number of images in scope that the client may read, by state. Empty in the response to a change.
    pub images: BTreeMap<String, u64>,
    /// Number of those with a report of an earlier database.
    pub outdated: u64,
    /// Number of those with an unchecked operating system.
    #[serde(default)]
    pub unchecked: u64,
    /// Why new vulnerabilities may go unnoticed.
    pub problems: Vec<String>,
    /// Problems of single nodes.
    pub warnings: Vec<String>,
}

/// A vulnerability database.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VulnerabilityDatabase")]
pub struct DatabaseReport {
    /// Digest of its manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// The time at which it was built (RFC 3339).
    pub updated_at: String,
}

impl From<ScanDatabase> for DatabaseReport {
    fn from(database: ScanDatabase) -> Self {
        Self { digest: database.digest, updated_at: rfc3339(database.updated_ms) }
    }
}

/// A node whose configuration names Trivy.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Scanner")]
pub struct ScannerReport {
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// The database that it uses; `null` if it has none yet.
    pub database: Option<DatabaseReport>,
    /// Whether Landlock confines Trivy.
    pub sandbox: bool,
    /// Why it takes no images; `null` if it does.
    pub error: Option<String>,
}

/// The vulnerabilities of an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Scan")]
pub struct ScanReport {
    /// Digest of the image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Of an index: the worst state of its platforms. No findings mean that none is known only with `scanned`, and if
    /// no platform is `unchecked`.
    pub state: OpenEnum<ScanState>,
    /// Why there is no report, or why it was not renewed.
    pub error: Option<String>,
    /// Whether the cluster is still working on it: on a report for the current database, or on attaching the SBOM.
    pub in_progress: bool,
    /// The oldest database of its platforms; `null` without a report.
    pub database: Option<DatabaseReport>,
    /// The image itself, or the platforms of an index.
    pub platforms: Vec<PlatformScan>,
    /// The findings of all platforms, the worst first.
    pub findings: Vec<FindingReport>,
}

impl ScanReport {
    /// Whether a platform has an unchecked operating system.
    #[must_use]
    pub fn is_unchecked(&self) -> bool {
        self.platforms.iter().any(|platform| platform.unchecked.is_some())
    }
}

/// The scan of one platform.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlatformScan {
    /// Digest of its manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Such as `linux/amd64`; `null` if it is not known.
    pub platform: Option<String>,
    /// Its state.
    pub state: OpenEnum<ScanState>,
    /// The operating system that Trivy has found, such as `debian 12.5`.
    pub os: Option<String>,
    /// Number of packages in its SBOM.
    pub packages: u64,
    /// Digest of the manifest that attaches the SBOM; `null` if there is none yet.
    #[schemars(with = "Option<String>")]
    pub sbom: Option<Digest>,
    /// `null` unless the packages of its operating system were not matched against maintained advisories.
    pub unchecked: Option<UncheckedReport>,
}

/// Why the vulnerabilities of an operating system are not known.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "UncheckedSystem")]
pub struct UncheckedReport {
    /// Its id in exceptions, such as `os:fedora`.
    pub id: String,
    /// A gate only warns about `ended`, and refuses the others.
    pub cause: OpenEnum<UncheckedCause>,
    /// The cause, for people.
    pub reason: String,
    /// The exception with the shortest prefix that covers it now; `null` if there is none.
    pub exception: Option<FindingException>,
}

/// A vulnerability of a package.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Finding")]
pub struct FindingReport {
    /// Such as `CVE-2021-44228`.
    pub id: String,
    /// The ids of vendors for it, such as `GHSA-…` or `DSA-…`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Its severity.
    pub severity: OpenEnum<FindingSeverity>,
    /// Up to 200 bytes; empty if the database has none.
    pub title: String,
    /// Name of the package.
    pub package: String,
    /// The installed version.
    pub version: String,
    /// `null` if there is no fix.
    pub fixed_version: Option<String>,
    /// The platform that has the package; `null` if it is not known.
    pub platform: Option<String>,
    /// The exception with the shortest prefix that covers it now; `null` if there is none.
    pub exception: Option<FindingException>,
}

/// Why gates tolerate a finding.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FindingException {
    /// Its end (RFC 3339).
    pub until: String,
    /// Its reason.
    pub reason: String,
    /// Its author.
    pub by: String,
}

/// The scan of an image in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScanSummary {
    /// Of an index: the worst state of its platforms.
    pub state: OpenEnum<ScanState>,
    /// The worst severity of a finding; `null` without findings.
    pub severity: Option<OpenEnum<FindingSeverity>>,
    /// Number of findings with this severity, in all platforms.
    pub count: u64,
    /// Whether a platform has an unchecked operating system.
    #[serde(default)]
    pub unchecked: bool,
}

impl ScanSummary {
    pub(crate) fn new(state: ScanState, counts: FindingCounts, unchecked: bool) -> Self {
        let worst = FindingSeverity::ALL.into_iter().zip(counts).find(|(_, count)| *count > 0);
        let (severity, count) = worst.unzip();
        Self { state: state.into(), severity: severity.map(OpenEnum::from), count: count.unwrap_or(0), unchecked }
    }
}

/// One page of the images with a vulnerability or a package.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScanSearch")]
pub struct ScanSearchReport {
    /// Ordered by repository and digest. A page may have none, although more pages follow.
    pub images: Vec<FoundImage>,
    /// Number of images in scope without a complete report for the current database, among those that this page has
    /// examined.
    pub not_scanned: u64,
    /// Number of these that have a current report, but no packages or an unchecked operating system.
    #[serde(default)]
    pub unchecked: u64,
    /// Like `not_scanned`, for images that are excluded, or were not used for 30 days.
    pub out_of_scope: u64,
    /// Value of the parameter `after` for the next page; `null` on the last page.
    pub next: Option<String>,
}

/// An image with a vulnerability or a package. An index stands for its platforms.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FoundImage {
    /// Name of the repository.
    pub repo: String,
    /// Digest of the image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Up to 100 of its tags.
    pub tags: Vec<String>,
    /// Up to 100 of the affected or matching packages.
    pub packages: Vec<FoundPackage>,
    /// The regions that have pulled it.
    pub pulled: Vec<RegionPull>,
    /// The names of its holds.
    pub holds: Vec<String>,
}

/// A package of an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct FoundPackage {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
}

/// The last pull of an image in a region.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RegionPull {
    /// Name of the region.
    pub region: String,
    /// The day in UTC, such as `2026-01-31`.
    pub day: String,
}

/// How long gates are to tolerate a vulnerability, and why.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExceptionRequest {
    /// From 1 second to 365 days, in milliseconds.
    pub for_ms: u64,
    /// One line of up to 512 bytes.
    pub reason: String,
}

/// Exceptions.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScanExceptions")]
pub struct ExceptionsReport {
    /// Ordered by prefix and vulnerability. Ended ones stay for 30 days.
    pub exceptions: Vec<ExceptionReport>,
}

/// An exception from gates.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScanException")]
pub struct ExceptionReport {
    /// It counts for the gates at and below this prefix.
    pub prefix: String,
    /// The vulnerability.
    pub id: String,
    /// It counts only for the repositories below this prefix; `null` for all.
    pub only: Option<String>,
    /// Its end (RFC 3339).
    pub until: String,
    /// Whether it has ended.
    pub ended: bool,
    /// Its reason.
    pub reason: String,
    /// Its author.
    pub by: String,
    /// Changes with the exception. In quotes, it is the value for `If-Match`.
    pub revision: u64,
}

/// The findings that a gate refuses. It also refuses images without a report.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SeveritySettings {
    /// 1 to 5 different severities. Each includes the worse ones.
    pub deny: Vec<DeniedSeverity>,
    /// Whether findings without a fix count too.
    #[serde(default)]
    pub include_unfixed: bool,
    /// Maximum age of the database of a report, in milliseconds; `null` for any. The default is 30 days.
    #[serde(default = "SeveritySettings::default_database_age_ms")]
    pub max_database_age_ms: Option<u64>,
}

impl SeveritySettings {
    /// A database that nobody updates knows no new vulnerability, so a gate stops trusting it after this time.
    #[must_use]
    pub const fn default_database_age_ms() -> Option<u64> {
        Some(30 * portolan_units::time::DAY_MS)
    }
}

/// A severity that a gate refuses.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeniedSeverity {
    /// The severity.
    pub severity: OpenEnum<FindingSeverity>,
    /// Time from the day of its publication for which a finding is tolerated, in milliseconds.
    #[serde(default)]
    pub grace_ms: u64,
}

/// For people: `no critical or high (after 30d) findings with a fix`.
impl fmt::Display for SeveritySettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |ms| exact::without_spaces(&exact::milliseconds(ms));
        let name = |denied: &DeniedSeverity| match denied.grace_ms {
            0 => denied.severity.to_string(),
            ms => format!("{} (after {})", denied.severity, time(ms)),
        };
        let names = self.deny.iter().map(name).collect::<Vec<_>>().join(" or ");
        write!(formatter, "no {names} findings{}", if self.include_unfixed { "" } else { " with a fix" })?;
        let age = self.max_database_age_ms.map(time);
        age.map_or(Ok(()), |age| write!(formatter, " in a database of at most {age}"))
    }
}

#[cfg(test)]
mod tests {
    use super::ScanState::{self, NoPackages, Pending, Scanned};

    #[test]
    fn an_index_looks_clean_only_if_all_platforms_have_packages() {
        for (states, has_findings, expected) in [
            ([Scanned, Scanned], false, Scanned),
            ([NoPackages, Scanned], false, NoPackages),
            ([NoPackages, Scanned], true, Scanned),
            ([NoPackages, Pending], false, Pending),
        ] {
            assert_eq!(ScanState::of_platforms(states.into_iter(), has_findings), expected, "{states:?}");
        }
    }
}

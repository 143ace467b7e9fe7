//! Reads the JSON of Trivy's two steps.

use crate::error::{TrivyError, plain};
use crate::rows::RowText;
use crate::sources::AdvisorySources;
use chrono::DateTime;
use portolan_meta::scan::{DAY_MS, FindingCounts, FindingSeverity, UncheckedCause, UncheckedSystem};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// Bounds the memory of the parser. A real SBOM of the maximum size has half as many.
const MAX_OBJECTS: usize = 1_000_000;
const MAX_ID_BYTES: usize = 128;
const MAX_TITLE_BYTES: usize = 200;
const MAX_SYSTEM_BYTES: usize = 64;
const OS_PACKAGES: [&str; 3] = ["pkg:deb/", "pkg:apk/", "pkg:rpm/"];

/// The result of the step "sbom".
#[derive(Debug)]
pub struct SbomOutput {
    /// Such as `debian 12.5`.
    pub os: Option<String>,
    pub packages: RowText,
    pub has_os_packages: bool,
}

/// The result of the step "match".
#[derive(Debug, Default)]
pub struct MatchOutput {
    pub findings: RowText,
    pub counts: FindingCounts,
    /// By the ids of the vulnerabilities.
    pub titles: BTreeMap<String, String>,
    system: Option<TrivySystem>,
    /// The number of findings in the packages of the operating system, if Trivy has matched these.
    system_findings: Option<usize>,
    /// The release whose advisories Trivy has searched, if its log names one.
    searched_release: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CycloneDx {
    bom_format: String,
    components: Option<Vec<SbomComponent>>,
}

#[derive(Deserialize)]
struct SbomComponent {
    #[serde(rename = "type")]
    kind: Box<str>,
    name: Box<str>,
    group: Option<Box<str>>,
    version: Option<Box<str>>,
    purl: Option<Box<str>>,
    properties: Option<Vec<SbomProperty>>,
}

#[derive(Deserialize)]
struct SbomProperty {
    name: Box<str>,
    value: Option<Box<str>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TrivyReport {
    schema_version: u32,
    metadata: Option<TrivyMetadata>,
    results: Option<Vec<TrivyResult>>,
}

#[derive(Deserialize)]
struct TrivyMetadata {
    #[serde(rename = "OS")]
    system: Option<TrivySystem>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TrivySystem {
    family: String,
    name: String,
    #[serde(rename = "EOSL")]
    has_ended: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TrivyResult {
    class: Option<Box<str>>,
    vulnerabilities: Option<Vec<TrivyVulnerability>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TrivyVulnerability {
    #[serde(rename = "VulnerabilityID")]
    id: Box<str>,
    #[serde(rename = "VendorIDs")]
    aliases: Option<BTreeSet<String>>,
    pkg_name: Box<str>,
    installed_version: Option<Box<str>>,
    fixed_version: Option<Box<str>>,
    severity: Option<Box<str>>,
    title: Option<Box<str>>,
    published_date: Option<Box<str>>,
}

impl SbomOutput {
    /// # Errors
    /// `Output`.
    pub fn parse(json: &[u8]) -> Result<Self, TrivyError> {
        let CycloneDx { bom_format, components } = parse(json)?;
        if bom_format != "CycloneDX" {
            return Err(TrivyError::Output("its format is not CycloneDX".to_owned()));
        }
        let (mut os, mut lines) = (None, BTreeSet::new());
        for component in components.iter().flatten() {
            let version = component.version.as_deref().unwrap_or_default();
            if &*component.kind == "operating-system" {
                os = Some(plain(format!("{} {version}", component.name).trim(), MAX_TITLE_BYTES));
            } else if &*component.kind == "library" || component.purl.is_some() {
                let name = component.full_name();
                let mut properties = component.properties.iter().flatten();
                let source = properties.find(|property| &*property.name == "aquasecurity:trivy:SrcName");
                let source = source.and_then(|property| property.value.as_deref()).filter(|source| *source != name);
                lines.insert(line(&[&name, version, source.unwrap_or_default()]));
            }
        }
        let mut urls = components.iter().flatten().filter_map(|component| component.purl.as_deref());
        let has_os_packages = urls.any(|url| OS_PACKAGES.iter().any(|kind| url.starts_with(kind)));
        Ok(Self { os, packages: RowText::of_lines(&lines), has_os_packages })
    }
}

impl SbomComponent {
    /// The name that findings have: `org.example:log` or `@scope/name`.
    fn full_name(&self) -> String {
        let is_maven = self.purl.as_ref().is_some_and(|purl| purl.starts_with("pkg:maven/"));
        match self.group.as_deref().filter(|group| !group.is_empty()) {
            Some(group) => format!("{group}{}{}", if is_maven { ':' } else { '/' }, self.name),
            None => self.name.to_string(),
        }
    }
}

impl MatchOutput {
    /// # Errors
    /// `Output`.
    pub fn parse(json: &[u8]) -> Result<Self, TrivyError> {
        let TrivyReport { schema_version, metadata, results } = parse(json)?;
        if schema_version != 2 {
            return Err(TrivyError::Output(format!("its schema has version {schema_version} instead of 2")));
        }
        let (mut output, mut lines) = (Self::default(), BTreeSet::new());
        for found in results.iter().flatten().flat_map(|result| result.vulnerabilities.iter().flatten()) {
            if found.id.is_empty() || found.id.len() > MAX_ID_BYTES {
                return Err(TrivyError::Output(format!("an id does not have 1 to {MAX_ID_BYTES} bytes")));
            }
            let [version, fix, severity, title, date] =
                [&found.installed_version, &found.fixed_version, &found.severity, &found.title, &found.published_date]
                    .map(|text| text.as_deref().unwrap_or_default());
            let severity = FindingSeverity::parse(severity).unwrap_or(FindingSeverity::Unknown);
            let day = parse_date(date).map(|at_ms| (at_ms / DAY_MS).to_string()).unwrap_or_default();
            let aliases = found.aliases.iter().flatten().map(String::as_str).collect::<Vec<_>>().join(" ");
            let fields: [&str; 7] = [&found.id, &found.pkg_name, version, severity.name(), fix, &day, &aliases];
            if lines.insert(line(&fields[..fields.len() - usize::from(aliases.is_empty())])) {
                output.counts[severity as usize] += 1;
            }
            if !title.is_empty() {
                output.titles.insert(plain(&found.id, MAX_ID_BYTES), plain(title, MAX_TITLE_BYTES));
            }
        }
        let of_system = results.iter().flatten().find(|result| result.class.as_deref() == Some("os-pkgs"));
        let system_findings = of_system.map(|result| result.vulnerabilities.as_ref().map_or(0, Vec::len));
        let system = metadata.and_then(|metadata| metadata.system).filter(|system| !system.family.is_empty());
        Ok(Self { findings: RowText::of_lines(&lines), system, system_findings, ..output })
    }

    /// Adds what only the log says. Trivy may search another release than the one that it reports, such as the
    /// `latest-stable` in the address of Alpine's packages.
    #[must_use]
    pub fn with_log(self, log: &str) -> Self {
        let line =
            log.lines().find(|line| line.contains("] Detecting") && line.contains("os_version=")).unwrap_or_default();
        let field =
            |name: &str| line.split_once(&format!("{name}=\""))?.1.split('"').next().filter(|text| !text.is_empty());
        let release = field("repository").or_else(|| field("os_version"));
        Self { searched_release: release.map(|text| text.trim_end_matches("-ESM").to_owned()), ..self }
    }

    /// Returns the operating system, if the lack of findings in its packages means nothing.
    #[must_use]
    pub fn unchecked(&self, sources: &AdvisorySources, has_os_packages: bool) -> Option<UncheckedSystem> {
        let TrivySystem { family, name, has_ended } = self.system.as_ref()?;
        let other_release = self.searched_release.as_ref().filter(|searched| !name.starts_with(*searched));
        let lacks_source = sources.lack(family, self.searched_release.as_ref().unwrap_or(name));
        let cause = match self.system_findings {
            None => UncheckedCause::Unsupported,
            Some(0) if is_only_listed(family, name) => UncheckedCause::Unsupported,
            Some(0) if !has_os_packages => UncheckedCause::NoPackageList,
            Some(0) if lacks_source => UncheckedCause::NoAdvisories,
            _ if *has_ended => UncheckedCause::Ended,
            Some(_) => return None,
        };
        let release = other_release.filter(|_| cause == UncheckedCause::NoAdvisories).unwrap_or(name);
        Some(UncheckedSystem {
            family: plain(family, MAX_SYSTEM_BYTES),
            release: plain(release, MAX_SYSTEM_BYTES),
            cause,
        })
    }
}

/// Whether an SBOM of Trivy has a component for an operating system. Texts from the image have escaped quotation marks,
/// so they cannot imitate it.
pub(crate) fn names_a_system(sbom: &[u8]) -> bool {
    memchr::memmem::find(sbom, br#""type": "operating-system""#).is_some()
}

/// Trivy documents these systems as "SBOM only", but reports an empty result for them.
fn is_only_listed(family: &str, release: &str) -> bool {
    let major = release.split('.').next().and_then(|major| major.parse::<u32>().ok());
    ["bottlerocket", "coreos"].contains(&family) || family == "redhat" && major >= Some(10)
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, TrivyError> {
    if json.iter().filter(|byte| matches!(byte, b'{' | b'[')).count() > MAX_OBJECTS {
        return Err(TrivyError::Output(format!("it has more than {MAX_OBJECTS} objects and lists")));
    }
    serde_json::from_slice(json).map_err(|error| TrivyError::Output(plain(&error.to_string(), MAX_TITLE_BYTES)))
}

fn line(fields: &[&str]) -> String {
    fields.iter().map(|field| plain(field, usize::MAX)).collect::<Vec<_>>().join("\t")
}

/// Returns milliseconds since the Unix epoch. Go prints a missing date as one before that.
pub(crate) fn parse_date(text: &str) -> Option<u64> {
    u64::try_from(DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis()).ok()
}

#[cfg(test)]
mod tests;

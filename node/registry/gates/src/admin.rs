//! Lists and changes signers and gates.

use crate::evaluation::GateEvaluator;
use crate::report::{
    BoundSigner, GateCheckReport, GateReport, GateSettings, GatesReport, RequirementReport, RequirementSettings,
    SignerReport, SignerSettings, SignersReport,
};
use crate::survey::{SurveyRequest, survey};
use portolan_meta::cache_gate::{self, CacheMode, CacheRule};
use portolan_meta::command::Command;
use portolan_meta::deletion::repos_below;
use portolan_meta::gate::{
    self, GateChange, GateCommand, GateRequirement, GateRow, SignerName, SignerRow, SignerTrust,
};
use portolan_meta::level::{CACHE_GATES, FURTHER_SIGNATURES, SIGNING};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::ClusterRow;
use portolan_meta::scan::{self, DAY_MS};
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::upstream::{UpstreamRow, upstreams};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::state::{Staleness, StateServices};
use portolan_registry_scanning::{parse_severity_rule, severity_settings};
use portolan_registry_upstreams::Upstreams;
use portolan_signing::{SignerError, TrustedCertificates, key_fingerprint, key_trust, keyless_trust};
use portolan_units::time::rfc3339;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Maximum number of requirements of a gate, and of signers in each.
const MAX_REQUIREMENTS: usize = 8;
const MAX_NAME_BYTES: usize = 63;
const MAX_TYPE_BYTES: usize = 256;
const MIN_AGES_MS: RangeInclusive<u64> = 1_000..=90 * DAY_MS;

/// How a client wants a change to be made.
pub struct GateEdit {
    pub by: String,
    /// The revision that the change must replace.
    pub expected: Option<u64>,
    pub is_dry_run: bool,
}

pub struct GateAdmin {
    state: StateServices,
    evaluator: GateEvaluator,
    upstreams: Arc<Upstreams>,
}

pub(crate) fn invalid(reason: impl Display) -> RegistryError {
    GateError::Invalid(reason.to_string()).into()
}

pub(crate) async fn commit(state: &StateServices, change: GateChange, edit: GateEdit) -> Result<(), RegistryError> {
    let GateEdit { by, expected, is_dry_run: false } = edit else { return Ok(()) };
    state.writer.commit(Command::Gate(Box::new(GateCommand { change, expected, by }))).await
}

impl GateAdmin {
    pub(crate) fn new(state: &StateServices, evaluator: GateEvaluator, upstreams: &Arc<Upstreams>) -> Self {
        Self { state: state.clone(), evaluator, upstreams: Arc::clone(upstreams) }
    }

    /// Lists the signers whose prefixes are selected.
    pub async fn signers(
        &self,
        is_listed: &(dyn Fn(&RepoPrefix) -> bool + Sync),
    ) -> Result<(SignersReport, Option<Staleness>), RegistryError> {
        let stale = self.state.reader.confirm().await?;
        let (signers, mut gates) = self.read(|view| Ok((gate::signers(view)?, gate::gates(view)?)))?;
        gates.retain(|gate| is_listed(&gate.prefix));
        let listed = signers.into_iter().filter(|row| is_listed(&row.name.prefix));
        let signers = self.read(|view| listed.map(|row| describe_signer(view, row, &gates)).collect())?;
        Ok((SignersReport { signers }, stale))
    }

    /// Creates or replaces a signer.
    pub async fn set_signer(
        &self,
        name: &SignerName,
        wanted: &SignerSettings,
        edit: GateEdit,
    ) -> Result<SignerReport, RegistryError> {
        let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
        if name.name.len() > MAX_NAME_BYTES
            || !name.name.starts_with(char::is_alphanumeric)
            || !name.name.bytes().all(is_valid)
        {
            return Err(invalid(format_args!(
                "invalid name {:?}; use up to {MAX_NAME_BYTES} lowercase letters and digits, with -, _ or . after the first",
                name.name
            )));
        }
        let (trust, root) = trust_of(wanted).map_err(invalid)?;
        match trust {
            SignerTrust::X509 { .. } => {
                self.state.reader.at_level(FURTHER_SIGNATURES, "signers with certificates").await?
            }
            _ => self.state.reader.at_level(SIGNING, "signers").await?,
        };
        if edit.is_dry_run {
            let row =
                SignerRow { name: name.clone(), trust, revision: 0, by: edit.by, at_ms: self.state.reader.now_ms() };
            return Ok(signer_report(row, root, &self.read(gate::gates)?));
        }
        commit(&self.state, GateChange::SetSigner { name: name.clone(), trust, root }, edit).await?;
        self.signer(name)
    }

    /// Removes a signer, also if gates use it. Returns it as it was.
    pub async fn remove_signer(&self, name: &SignerName, edit: GateEdit) -> Result<SignerReport, RegistryError> {
        self.state.reader.at_level(SIGNING, "signers").await?;
        let report = self.signer(name)?;
        commit(&self.state, GateChange::RemoveSigner(name.clone()), edit).await.map(|()| report)
    }

    fn signer(&self, name: &SignerName) -> Result<SignerReport, RegistryError> {
        let (row, gates) = self.read(|view| Ok((gate::signer(view, name)?, gate::gates(view)?)))?;
        let unknown = || GateError::Unknown(format!("there is no signer {name}; see `portolan signer ls`"));
        let row = row.ok_or_else(unknown)?;
        Ok(self.read(|view| describe_signer(view, row, &gates))?)
    }

    /// Lists the gates whose prefixes are selected.
    pub async fn gates(
        &self,
        is_listed: &(dyn Fn(&RepoPrefix) -> bool + Sync),
    ) -> Result<(GatesReport, Option<Staleness>), RegistryError> {
        let stale = self.state.reader.confirm().await?;
        let gates = self.read(|view| {
            let listed = gate::gates(view)?.into_iter().filter(|row| is_listed(&row.prefix));
            listed.map(|row| describe_gate(view, row)).collect()
        })?;
        Ok((GatesReport { gates }, stale))
    }

    /// Creates or replaces a gate.
    pub async fn set_gate(
        &self,
        prefix: &RepoPrefix,
        wanted: &GateSettings,
        edit: GateEdit,
    ) -> Result<GateReport, RegistryError> {
        let row = self.bind(prefix, wanted).await?;
        let warnings = self.read(|view| gate_warnings(view, &row))?;
        commit(&self.state, GateChange::SetGate(row), edit).await?;
        Ok(GateReport { warnings, ..self.gate(prefix)? })
    }

    /// Describes a gate without setting it, with one page of the tags that it would refuse.
    pub async fn try_gate(
        &self,
        request: &SurveyRequest<'_>,
        wanted: &GateSettings,
    ) -> Result<GateReport, RegistryError> {
        let row = self.bind(request.prefix, wanted).await?;
        let gates = vec![GateRow { rehearses: true, ..row.clone() }];
        let check = survey((&self.state, &self.evaluator, &self.upstreams), gates, request).await?;
        let warnings = self.read(|view| gate_warnings(view, &row))?;
        Ok(GateReport { check: Some(check), warnings, ..self.read(|view| describe_gate(view, row))? })
    }

    /// Removes a gate, and returns it as it was.
    pub async fn remove_gate(&self, prefix: &RepoPrefix, edit: GateEdit) -> Result<GateReport, RegistryError> {
        self.state.reader.at_level(SIGNING, "gates").await?;
        let report = self.gate(prefix)?;
        commit(&self.state, GateChange::RemoveGate(prefix.clone()), edit).await.map(|()| report)
    }

    /// Returns one page of the tags below a prefix that would not pass their gates now.
    pub async fn check(&self, request: &SurveyRequest<'_>) -> Result<GateCheckReport, RegistryError> {
        let SurveyRequest { prefix, long_name, .. } = request;
        let meets_by_long_name = |gate: &GateRow| {
            long_name.as_ref().is_some_and(|long| gate.prefix.covers(&long.repo))
                || self.upstreams.long_name_of_prefix(&gate.prefix).is_some_and(|long| prefix.covers(&long))
        };

        let mut gates = self.state.reader.linearizable().await?.read(gate::gates)?;
        gates.retain(|gate| gate.prefix.overlaps(prefix) || gate.caches.is_some() && meets_by_long_name(gate));

        if gates.is_empty() {
            let prefix = prefix.as_str();
            return Err(GateError::Unknown(format!("no gate applies to {prefix:?}; see `portolan gate ls`")).into());
        }
        survey((&self.state, &self.evaluator, &self.upstreams), gates, request).await
    }

    fn gate(&self, prefix: &RepoPrefix) -> Result<GateReport, RegistryError> {
        let found = self.read(|view| gate::gate(view, prefix)?.map(|row| describe_gate(view, row)).transpose())?;
        let prefix = prefix.as_str();
        Ok(found.ok_or_else(|| GateError::Unknown(format!("{prefix:?} has no gate; see `portolan gate ls`")))?)
    }

    /// Checks the settings of a gate, and finds the signers that they name.
    async fn bind(&self, prefix: &RepoPrefix, wanted: &GateSettings) -> Result<GateRow, RegistryError> {
        let tags = wanted.tags.as_deref().map(TagPattern::parse).transpose().map_err(invalid)?;
        // A gate that selects no tag would silently protect nothing.
        if let Some(mistake) = tags.iter().flat_map(TagPattern::mistakes).next() {
            return Err(invalid(mistake));
        }
        let severity = wanted.severity.as_ref().map(parse_severity_rule).transpose().map_err(invalid)?;
        let caches = self.cache_rule(prefix, wanted).await?;
        let needs_requirement = severity.is_none() && wanted.min_age_ms.is_none();
        if !(usize::from(needs_requirement)..=MAX_REQUIREMENTS).contains(&wanted.requirements.len()) {
            return Err(invalid(format_args!(
                "a gate needs 1 to {MAX_REQUIREMENTS} requirements; use --signed-by, --attested or --deny-severity, \
                 or --min-age for a cache"
            )));
        }
        let mut signers = self.state.reader.at_level(SIGNING, "gates").await?.read(gate::signers)?;
        signers.retain(|row| row.name.prefix.contains(prefix));
        let old = self.read(|view| gate::gate(view, prefix))?.unwrap_or_default();
        let requirements =
            wanted.requirements.iter().map(|one| requirement(one, prefix, &signers, &old)).collect::<Result<_, _>>()?;
        let at_ms = self.state.reader.now_ms();
        Ok(GateRow {
            prefix: prefix.clone(),
            tags,
            requirements,
            severity,
            caches,
            rehearses: wanted.rehearse,
            at_ms,
            ..GateRow::default()
        })
    }

    async fn cache_rule(&self, prefix: &RepoPrefix, wanted: &GateSettings) -> Result<Option<CacheRule>, RegistryError> {
        if let Some(ms) = wanted.min_age_ms.filter(|ms| !MIN_AGES_MS.contains(ms)) {
            let age = portolan_units::exact::milliseconds(ms);
            return Err(invalid(format_args!("a minimum age of {age} is out of range; give 1s to 90d")));
        }

        let overlaps = |cache: &UpstreamRow| cache.is_plain_cache() && cache.prefix.overlaps(prefix);
        let is_cached = self.state.reader.at_level(SIGNING, "gates").await?.read(upstreams)?.iter().any(overlaps);
        let mode = match wanted.caches.unwrap_or(is_cached.then_some(CacheMode::Moves)) {
            None if wanted.min_age_ms.is_some() => {
                return Err(invalid("--min-age concerns only caches; add --caches moves or --caches all"));
            }
            None => return Ok(None),
            Some(CacheMode::All) if wanted.tags.is_some() => {
                return Err(invalid("--caches all also checks digests, which have no tag; omit --tags, or use moves"));
            }
            Some(mode) => mode,
        };

        let cluster = self.state.reader.at_level(CACHE_GATES, "gates for caches").await?.read(query::cluster)?;
        let ClusterRow { cluster_id, epoch } = cluster.ok_or(RegistryError::NotConfirmed)?;
        Ok(Some(CacheRule { mode, min_age_ms: wanted.min_age_ms.unwrap_or(0), cluster_id, epoch }))
    }

    fn read<T>(&self, read: impl FnOnce(&dyn View) -> Result<T, ViewError>) -> Result<T, ViewError> {
        self.state.reader.local().read(read)
    }
}

/// `signers` are those at and above the prefix, the nearest last. The `old` gate may keep removed ones.
fn requirement(
    RequirementSettings { predicate_type, signers: names }: &RequirementSettings,
    prefix: &RepoPrefix,
    signers: &[SignerRow],
    old: &GateRow,
) -> Result<GateRequirement, RegistryError> {
    let is_uri = |text: &str| {
        text.len() <= MAX_TYPE_BYTES && text.contains(':') && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    if let Some(text) = predicate_type.as_ref().filter(|text| !is_uri(text)) {
        return Err(invalid(format_args!(
            "invalid predicate type {text:.MAX_TYPE_BYTES$}; give its URI, such as https://slsa.dev/provenance/v1"
        )));
    }
    if !(1..=MAX_REQUIREMENTS).contains(&names.len()) {
        return Err(invalid(format_args!("a requirement needs 1 to {MAX_REQUIREMENTS} signers")));
    }
    let nearest = |name: &String| {
        let mut existing = signers.iter().map(|row| &row.name);
        let found = match name.split_once(':') {
            None => existing.rfind(|own| own.name == *name),
            Some((at, name)) => existing
                .chain(old.requirements.iter().flat_map(|one| &one.signers))
                .find(|own| own.prefix.as_str() == at && own.name == name),
        };
        found.cloned().ok_or_else(|| {
            let known: Vec<&str> = signers.iter().map(|row| row.name.name.as_str()).take(20).collect();
            let advice = match known.join(", ") {
                known if known.is_empty() => "add one with `portolan signer set`".to_owned(),
                known => format!("known signers: {known}"),
            };
            invalid(format_args!(
                "unknown signer \"{name:.MAX_NAME_BYTES$}\" at or above {:?}; {advice}",
                prefix.as_str()
            ))
        })
    };
    Ok(GateRequirement {
        predicate_type: predicate_type.clone().filter(|kind| kind != portolan_signing::COSIGN_SIGNATURE),
        signers: names.iter().map(nearest).collect::<Result<_, _>>()?,
    })
}

/// Returns the trust, and the row with its root or its certificates.
fn trust_of(wanted: &SignerSettings) -> Result<(SignerTrust, Option<String>), SignerError> {
    let SignerSettings { key, issuer, identity, trusted_root, certificates, subjects, timestamp_ca, aws_profiles } =
        wanted;
    let is_keyless = issuer.is_some() || identity.is_some() || trusted_root.is_some();
    let is_notation = certificates.is_some() || timestamp_ca.is_some() || subjects.len() + aws_profiles.len() > 0;
    let (trust, row) = match (key, issuer.as_ref().zip(identity.as_ref()), certificates) {
        (Some(key), ..) if !is_keyless && !is_notation => return Ok((key_trust(key.as_bytes())?, None)),
        (None, Some((issuer, identity)), _) if !is_notation => {
            keyless_trust(issuer, identity, trusted_root.as_deref())?
        }
        (None, _, Some(pem)) if !is_keyless => {
            TrustedCertificates::new(pem, timestamp_ca.as_deref())?.trust(subjects, aws_profiles)?
        }
        _ => {
            return Err(SignerError::Identities(
                "give either a key, or an issuer and an identity, or certificates; add --replace to change the kind",
            ));
        }
    };
    Ok((trust, Some(row)))
}

fn describe_signer(view: &dyn View, row: SignerRow, gates: &[GateRow]) -> Result<SignerReport, ViewError> {
    let stored = gate::trusted_root(view, &row.name)?;
    Ok(signer_report(row, stored, gates))
}

/// `stored` is the row with its root or its certificates.
fn signer_report(row: SignerRow, stored: Option<String>, gates: &[GateRow]) -> SignerReport {
    let common = SignerReport {
        gates: gates.iter().filter(|gate| gate.uses(&row.name)).map(|gate| gate.prefix.to_string()).collect(),
        prefix: row.name.prefix.to_string(),
        name: row.name.name,
        revision: row.revision,
        changed_by: row.by,
        changed_at: rfc3339(row.at_ms),
        ..SignerReport::default()
    };
    match row.trust {
        SignerTrust::Key(key) => SignerReport { fingerprint: key_fingerprint(&key), key: Some(key), ..common },
        SignerTrust::Keyless { issuer, identity, root } => SignerReport {
            issuer: Some(issuer),
            identity: Some(identity),
            trusted_root: Some(root),
            trusted_root_json: stored,
            ..common
        },
        SignerTrust::X509 { subjects, aws_profiles, .. } => {
            let stored = stored.and_then(|row| TrustedCertificates::of_row(&row).ok());
            let certificates_end = stored.as_ref().and_then(TrustedCertificates::end_ms).map(rfc3339);
            let (certificates, timestamp_ca) =
                stored.map(|own| (Some(own.certificates), own.timestamp_ca)).unwrap_or_default();
            SignerReport { certificates, certificates_end, subjects, timestamp_ca, aws_profiles, ..common }
        }
    }
}

/// Returns why a gate may protect nothing, or refuse everything.
fn gate_warnings(view: &dyn View, row: &GateRow) -> Result<Vec<String>, ViewError> {
    let (prefix, mut warnings) = (&row.prefix, Vec::new());
    if row.severity.is_some() && scan::settings(view)?.is_none() {
        warnings.push("scanning is off, so no new image passes; run `portolan scan enable`".to_owned());
    }
    for name in row.requirements.iter().filter(|one| one.predicate_type.is_some()).flat_map(|one| &one.signers) {
        if gate::signer(view, name)?.is_some_and(|signer| matches!(signer.trust, SignerTrust::X509 { .. })) {
            warnings.push(format!("the signer {} is for Notation, which has no attestations", name.name));
        }
    }

    let mut caches = upstreams(view)?;
    caches.retain(|cache| !cache.migrates && cache.prefix.overlaps(prefix));
    let checks_cache = row.caches.is_some() && caches.iter().any(|cache| cache.follow.is_none());
    if !checks_cache && repos_below(view, prefix, None, 1)?.is_empty() {
        warnings.push(format!("no repository is below {:?} yet; a prefix has no host name", prefix.as_str()));
    }
    if !checks_cache && row.caches.is_some() {
        warnings.push(format!("--caches has no effect, because {:?} has no cache", prefix.as_str()));
    }
    warnings.extend(caches.iter().filter_map(|cache| cache_warning(row, cache)));
    Ok(warnings)
}

fn cache_warning(gate: &GateRow, cache: &UpstreamRow) -> Option<String> {
    let name = cache.prefix.as_str();
    if cache.follow.is_some() {
        Some(format!("pulls through the cache {name:?} pass no gate; promote from it instead"))
    } else if gate.caches.is_none() {
        Some(format!("pulls through the cache {name:?} do not pass this gate; add --caches moves or --caches all"))
    } else if gate.checks_first_pulls() && !gate.rehearses {
        Some(format!(
            "a client that already uses {name:?} as a mirror pulls a refused image from the original registry; run \
             `portolan client-config` for it again"
        ))
    } else {
        None
    }
}

fn describe_gate(view: &dyn View, row: GateRow) -> Result<GateReport, ViewError> {
    let bound = |signer: SignerName| {
        let removed = gate::signer(view, &signer)?.is_none();
        Ok(BoundSigner { prefix: signer.prefix.to_string(), name: signer.name, removed })
    };
    let describe = |GateRequirement { predicate_type, signers }| {
        Ok(RequirementReport {
            predicate_type,
            signers: signers.into_iter().map(bound).collect::<Result<_, ViewError>>()?,
        })
    };
    Ok(GateReport {
        suspended: cache_gate::is_suspended(view, &row)?,
        caches: row.caches.as_ref().map(|rule| rule.mode.into()),
        min_age_ms: Some(row.min_age_ms()).filter(|ms| *ms > 0),
        prefix: row.prefix.to_string(),
        tags: row.tags.map(String::from),
        requirements: row.requirements.into_iter().map(describe).collect::<Result<_, ViewError>>()?,
        severity: row.severity.map(severity_settings),
        rehearse: row.rehearses,
        revision: row.revision,
        changed_by: row.by,
        changed_at: rfc3339(row.at_ms),
        check: None,
        warnings: Vec::new(),
    })
}

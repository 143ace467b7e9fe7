//! Lists and changes signers and gates.

use crate::evaluation::GateEvaluator;
use crate::report::{
    BoundSigner, GateCheckReport, GateReport, GateSettings, GatesReport, RequirementReport, RequirementSettings,
    SignerReport, SignerSettings, SignersReport,
};
use crate::survey::survey;
use portolan_meta::command::Command;
use portolan_meta::gate::{
    self, GateChange, GateCommand, GateRequirement, GateRow, SignerName, SignerRow, SignerTrust,
};
use portolan_meta::level::SIGNING;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::state::{Staleness, StateServices};
use portolan_registry_scanning::{parse_severity_rule, severity_settings};
use portolan_units::time::rfc3339;
use std::fmt::Display;

/// Maximum number of requirements of a gate, and of signers in each.
const MAX_REQUIREMENTS: usize = 8;
const MAX_NAME_BYTES: usize = 63;
const MAX_TYPE_BYTES: usize = 256;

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
}

pub(crate) fn invalid(reason: impl Display) -> RegistryError {
    GateError::Invalid(reason.to_string()).into()
}

pub(crate) async fn commit(state: &StateServices, change: GateChange, edit: GateEdit) -> Result<(), RegistryError> {
    let GateEdit { by, expected, is_dry_run: false } = edit else { return Ok(()) };
    state.writer.commit(Command::Gate(Box::new(GateCommand { change, expected, by }))).await
}

impl GateAdmin {
    pub(crate) fn new(state: &StateServices, evaluator: GateEvaluator) -> Self {
        Self { state: state.clone(), evaluator }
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
        Ok((SignersReport { signers: listed.map(|row| describe_signer(row, &gates)).collect() }, stale))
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
        let (trust, root) = match (&wanted.key, &wanted.issuer, &wanted.identity, wanted.trusted_root.as_deref()) {
            (Some(key), None, None, None) => (portolan_signing::key_trust(key.as_bytes()).map_err(invalid)?, None),
            (None, Some(issuer), Some(identity), root) => {
                let (trust, root) = portolan_signing::keyless_trust(issuer, identity, root).map_err(invalid)?;
                (trust, Some(root))
            }
            _ => return Err(invalid("give either a key, or an issuer and an identity")),
        };
        self.state.reader.at_level(SIGNING, "signers").await?;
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
        Ok(describe_signer(row.ok_or_else(unknown)?, &gates))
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
        commit(&self.state, GateChange::SetGate(self.bind(prefix, wanted).await?), edit).await?;
        self.gate(prefix)
    }

    /// Describes a gate without setting it, with one page of the tags that it would refuse.
    pub async fn try_gate(
        &self,
        prefix: &RepoPrefix,
        wanted: &GateSettings,
        after: Option<&str>,
    ) -> Result<GateReport, RegistryError> {
        let row = self.bind(prefix, wanted).await?;
        let gates = vec![GateRow { rehearses: true, ..row.clone() }];
        let check = survey((&self.state, &self.evaluator), gates, prefix, after).await?;
        Ok(GateReport { check: Some(check), ..self.read(|view| describe_gate(view, row))? })
    }

    /// Removes a gate, and returns it as it was.
    pub async fn remove_gate(&self, prefix: &RepoPrefix, edit: GateEdit) -> Result<GateReport, RegistryError> {
        self.state.reader.at_level(SIGNING, "gates").await?;
        let report = self.gate(prefix)?;
        commit(&self.state, GateChange::RemoveGate(prefix.clone()), edit).await.map(|()| report)
    }

    /// Returns one page of the tags below a prefix that would not pass their gates now.
    pub async fn check(&self, prefix: &RepoPrefix, after: Option<&str>) -> Result<GateCheckReport, RegistryError> {
        let mut gates = self.state.reader.linearizable().await?.read(gate::gates)?;
        gates.retain(|gate| gate.prefix.contains(prefix) || prefix.contains(&gate.prefix));
        if gates.is_empty() {
            let prefix = prefix.as_str();
            return Err(GateError::Unknown(format!("no gate applies to {prefix:?}; see `portolan gate ls`")).into());
        }
        survey((&self.state, &self.evaluator), gates, prefix, after).await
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
        if !(usize::from(severity.is_none())..=MAX_REQUIREMENTS).contains(&wanted.requirements.len()) {
            return Err(invalid(format_args!(
                "a gate needs 1 to {MAX_REQUIREMENTS} requirements; use --signed-by, --attested or --deny-severity"
            )));
        }
        let mut signers = self.state.reader.at_level(SIGNING, "gates").await?.read(gate::signers)?;
        signers.retain(|row| row.name.prefix.contains(prefix));
        let requirements =
            wanted.requirements.iter().map(|one| requirement(one, prefix, &signers)).collect::<Result<_, _>>()?;
        let at_ms = self.state.reader.now_ms();
        Ok(GateRow {
            prefix: prefix.clone(),
            tags,
            requirements,
            severity,
            rehearses: wanted.rehearse,
            at_ms,
            ..GateRow::default()
        })
    }

    fn read<T>(&self, read: impl FnOnce(&dyn View) -> Result<T, ViewError>) -> Result<T, ViewError> {
        self.state.reader.local().read(read)
    }
}

/// `signers` are those at and above the prefix, the nearest last.
fn requirement(
    RequirementSettings { predicate_type, signers: names }: &RequirementSettings,
    prefix: &RepoPrefix,
    signers: &[SignerRow],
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
        signers.iter().rfind(|row| row.name.name == *name).map(|row| row.name.clone()).ok_or_else(|| {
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

fn describe_signer(row: SignerRow, gates: &[GateRow]) -> SignerReport {
    let (key, issuer, identity, trusted_root) = match row.trust {
        SignerTrust::Key(key) => (Some(key), None, None, None),
        SignerTrust::Keyless { issuer, identity, root } => (None, Some(issuer), Some(identity), Some(root)),
    };
    SignerReport {
        gates: gates.iter().filter(|gate| gate.uses(&row.name)).map(|gate| gate.prefix.to_string()).collect(),
        prefix: row.name.prefix.to_string(),
        name: row.name.name,
        fingerprint: key.as_deref().and_then(portolan_signing::key_fingerprint),
        key,
        issuer,
        identity,
        trusted_root,
        revision: row.revision,
        changed_by: row.by,
        changed_at: rfc3339(row.at_ms),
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
        prefix: row.prefix.to_string(),
        tags: row.tags.map(String::from),
        requirements: row.requirements.into_iter().map(describe).collect::<Result<_, ViewError>>()?,
        severity: row.severity.map(severity_settings),
        rehearse: row.rehearses,
        revision: row.revision,
        changed_by: row.by,
        changed_at: rfc3339(row.at_ms),
        check: None,
    })
}

//! Sends one write to its endpoint, or its dry run.

use super::entry::{SettingEntry, SettingKind, SettingName};
use super::gate_defaults::decides_gates;
use super::plan::{SettingsPlan, requirements, signer_of, upstream_of};
use super::requests;
use super::steps::SettingWrite;
use crate::cli::identity;
use crate::client::{ClientError, NodeClient};
use crate::commands::formatting::counted;
use crate::endpoint_request::EndpointRequest;
use portolan_api::endpoint::{AdminEndpoint, EndpointReply};
use portolan_api::endpoints::access::SET_ACCESS;
use portolan_api::endpoints::downstreams::{REMOVE_DOWNSTREAM, SET_DOWNSTREAM};
use portolan_api::endpoints::gates::{REMOVE_GATE, REMOVE_SIGNER, SET_GATE, SET_SIGNER};
use portolan_api::endpoints::lifecycle::SET_LIFECYCLE;
use portolan_api::endpoints::principals::{PrincipalEndpoints, REMOVE_GROUP, REMOVE_ROBOT, REVOKE_SECRETS};
use portolan_api::endpoints::providers::{REMOVE_PROVIDER, SET_PROVIDER};
use portolan_api::endpoints::repos::SET_REPOS;
use portolan_api::endpoints::roles::{GRANT_ROLE, REVOKE_ROLE};
use portolan_api::endpoints::upstreams::{CANCEL_IMPORT, REMOVE_UPSTREAM, SET_UPSTREAM, START_IMPORT};
use portolan_api::endpoints::webhooks::{REMOVE_WEBHOOK, SET_WEBHOOK};
use portolan_oci::Digest;
use portolan_registry::{
    ExternalGroup, GrantRequest, PrincipalKind, PrincipalRequest, PrincipalSettings, RetentionReport, Role,
    SecretChanges, SecretSettings,
};
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;

/// The node evaluates new rules for all images below their prefix.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Their names fit into the body of one request.
const MEMBERS_PER_REQUEST: usize = 100;

/// What the node says about a write.
#[derive(Default)]
pub(super) struct WriteEffects {
    pub(super) secrets: SecretChanges,
    pub(super) retention: Option<RetentionReport>,
    pub(super) warnings: Vec<String>,
    pub(super) unconfirmed: Vec<String>,
}

pub(super) struct SettingSender<'a> {
    pub(super) client: &'a NodeClient,
    pub(super) plan: &'a SettingsPlan,
    pub(super) write: &'a SettingWrite,
    pub(super) is_dry_run: bool,
}

impl SettingSender<'_> {
    pub(super) async fn send(self) -> Result<WriteEffects, ClientError> {
        match &self.write.after {
            _ if self.is_dry_run && !self.has_dry_run() => Ok(WriteEffects::default()),
            Some(entry) => self.set(entry).await,
            None => Ok(WriteEffects { unconfirmed: self.remove().await?, ..WriteEffects::default() }),
        }
    }

    /// `checks` stands in for the dry runs of writes that depend on earlier ones.
    fn has_dry_run(&self) -> bool {
        let (SettingWrite { name, after: Some(entry), is_second: false, .. }, plan) = (self.write, self.plan) else {
            return false;
        };
        let is_new = |other: &SettingName| plan.wanted.contains_key(other) && !plan.current.contains_key(other);
        match name.kind {
            SettingKind::Robot | SettingKind::Group | SettingKind::Import => false,
            // The node refuses this role until the caches below its prefix have their `only`.
            SettingKind::Role(_) if name.name == "anyone" => !plan.wanted.iter().any(|(other, upstream)| {
                let is_changed = |old: &SettingEntry| old.values != upstream.values || !upstream.secrets.is_empty();
                other.kind == SettingKind::Upstream
                    && name.prefix.contains(&other.prefix)
                    && plan.current.get(other).is_some_and(is_changed)
            }),
            SettingKind::Role(_) => {
                ![SettingKind::Robot, SettingKind::Group].iter().any(|kind| is_new(&kind.named(&name.name)))
            }
            SettingKind::Gate => {
                let signers = requirements(entry).into_iter().flat_map(|one| one.signers);
                !signers.filter_map(|text| signer_of(&plan.target, &name.prefix, &text)).any(|signer| is_new(&signer))
            }
            // The node refuses a downstream in a cache that becomes a site only with this file.
            SettingKind::Downstream if is_new(name) => {
                let is_site = |entries| upstream_of(entries, &name.prefix).map(|upstream| upstream.has("follow"));
                [&plan.current, &plan.target].map(is_site) != [Some(false), Some(true)]
            }
            SettingKind::Access => {
                !plan.wanted.keys().any(|other| other.kind == SettingKind::Role(Role::Admin) && is_new(other))
            }
            _ => true,
        }
    }

    /// Creates a request with the parameters of the entry that the endpoint takes.
    fn call<R: EndpointReply<Report: DeserializeOwned>, B, S>(
        &self,
        endpoint: &AdminEndpoint<R, B, S>,
    ) -> EndpointRequest<'_, R::Report, B> {
        let SettingName { kind, prefix, name } = &self.write.name;
        let mut parameters =
            vec![("prefix", prefix.as_str()), ("name", name), ("principal", name), ("from_file", "true")];
        if let SettingKind::Role(role) = kind {
            parameters.push(("role", role.name()));
        }
        parameters
            .extend(self.write.after.as_ref().is_some_and(|entry| entry.is_unchecked).then_some(("unchecked", "true")));
        if *kind == SettingKind::Upstream && decides_gates(&self.write.name, &self.plan.wanted, &self.plan.target) {
            parameters.push(("ungated", "true"));
        }
        parameters.extend(self.is_dry_run.then_some(("all", "true")));
        // The user has confirmed the final state of the file, of which the node sees only one step.
        parameters.push(("expire_immutable", "true"));
        parameters.retain(|(key, _)| endpoint.route.declares(key));
        parameters.extend(self.is_dry_run.then_some(("dry_run", "true")));
        self.client.call(endpoint, &parameters).within(TIMEOUT)
    }

    async fn set(&self, entry: &SettingEntry) -> Result<WriteEffects, ClientError> {
        let SettingName { kind, prefix, name } = self.write.name.clone();
        let mut effects = WriteEffects::default();
        match kind {
            SettingKind::Provider => {
                let report = self.call(&SET_PROVIDER).body(&requests::provider(entry)).await?.data;
                effects.secrets = report.changed;
                effects.unconfirmed = report.unconfirmed;
            }
            SettingKind::Robot => return self.set_account(PrincipalKind::Robot, entry).await,
            SettingKind::Group => return self.set_account(PrincipalKind::Group, entry).await,
            SettingKind::Role(role) => {
                let grant = GrantRequest::exact(prefix, name, role, entry.text("ends_at"));
                effects.unconfirmed = self.call(&GRANT_ROLE).body(&grant).await?.data.unconfirmed;
            }
            SettingKind::Signer => drop(self.call(&SET_SIGNER).body(&requests::signer(entry)).await?),
            SettingKind::Upstream => {
                effects.secrets = self.call(&SET_UPSTREAM).body(&requests::upstream(entry)).await?.data.changed;
            }
            SettingKind::Prefix => return self.set_prefix(entry).await,
            SettingKind::Gate => {
                let gate = requests::gate(entry, &prefix, &self.plan.target);
                effects.warnings = self.call(&SET_GATE).body(&gate).await?.data.warnings;
            }
            SettingKind::Webhook => {
                let webhook = requests::webhook(entry, self.client.server());
                effects.secrets = self.call(&SET_WEBHOOK).body(&webhook).await?.data.changed;
            }
            SettingKind::Downstream => return self.set_downstream(entry).await,
            SettingKind::Import => drop(self.call(&START_IMPORT).body(&requests::import(entry)).await?),
            SettingKind::Access => {
                effects.unconfirmed = self.call(&SET_ACCESS).body(&requests::access(entry)).await?.data.unconfirmed;
            }
        }
        Ok(effects)
    }

    async fn set_downstream(&self, entry: &SettingEntry) -> Result<WriteEffects, ClientError> {
        let report = self.call(&SET_DOWNSTREAM).body(&requests::downstream(entry)).await?.data;
        let selected = report.repositories.unwrap_or_default();
        let refused = Vec::from_iter(selected.iter().filter_map(|one| Some((&one.name, one.error.as_ref()?))));

        let warning = refused.first().map(|(name, error)| {
            let count = counted(refused.len() as u64, "repository");
            format!("with the current rules of the prefixes, {count} cannot be sent, such as {name}: {error}")
        });
        Ok(WriteEffects { secrets: report.changed, warnings: Vec::from_iter(warning), ..WriteEffects::default() })
    }

    async fn set_prefix(&self, new: &SettingEntry) -> Result<WriteEffects, ClientError> {
        let old = self.write.before.clone().unwrap_or_default();
        let mut effects = WriteEffects::default();
        // The entry of a delegated prefix repeats the values of its team, which may have changed them meanwhile.
        let condition = |digest: Digest| Some(format!("\"{digest}\""));

        let [old_placement, placement] = [&old, new].map(requests::placement);
        if placement != old_placement {
            let request = self.call(&SET_REPOS).body(&placement).if_match(condition(old_placement.digest()));
            effects.warnings = request.await?.data.warnings;
        }

        let [old_lifecycle, lifecycle] = [&old, new].map(requests::lifecycle);
        if lifecycle != old_lifecycle {
            let request = self.call(&SET_LIFECYCLE).body(&lifecycle).if_match(condition(old_lifecycle.digest()));
            let change = request.await?.data;
            effects.warnings.extend(change.warnings);
            effects.retention = change.plan;
        }
        Ok(effects)
    }

    async fn set_account(&self, kind: PrincipalKind, new: &SettingEntry) -> Result<WriteEffects, ClientError> {
        let mut effects = WriteEffects::default();
        if self.write.before.is_none() {
            effects.warnings = self.create_account(kind, new).await?;
        }
        let old = self.write.before.clone().unwrap_or_default();
        let nothing = PrincipalSettings::default;
        let differs = |key: &str| old.values.get(key) != new.values.get(key);
        let mut changes = vec![PrincipalSettings {
            enabled: differs("disabled").then(|| !new.has("disabled")),
            identities: differs("identity").then(|| new.each("identity", identity)),
            ..nothing()
        }];
        let [before, after] = [&old, new].map(|entry| BTreeSet::from_iter(entry.list("members")));
        for names in Vec::from_iter(before.symmetric_difference(&after).cloned()).chunks(MEMBERS_PER_REQUEST) {
            let (add_members, remove_members) = names.iter().cloned().partition(|name| after.contains(name));
            changes.push(PrincipalSettings { add_members, remove_members, ..nothing() });
        }
        for change in changes.iter().filter(|change| **change != nothing()) {
            effects.unconfirmed = self.call(&PrincipalEndpoints::of(kind).change).body(change).await?.data.unconfirmed;
        }
        Ok(effects)
    }

    /// Returns the warnings of the node.
    async fn create_account(&self, kind: PrincipalKind, entry: &SettingEntry) -> Result<Vec<String>, ClientError> {
        let wanted = PrincipalRequest {
            name: self.write.name.name.clone(),
            home: entry.text("home"),
            certificate: entry.text("certificate"),
            group: entry
                .text("provider")
                .zip(entry.text("group"))
                .map(|(provider, group)| ExternalGroup { provider, group }),
            secret: (kind == PrincipalKind::Robot).then(SecretSettings::unused),
            ..PrincipalRequest::default()
        };
        let created = self.call(&PrincipalEndpoints::of(kind).create).body(&wanted).await?;
        if wanted.secret.is_some() {
            self.call(&REVOKE_SECRETS).await?;
        }
        Ok(created.data.warnings)
    }

    async fn remove(&self) -> Result<Vec<String>, ClientError> {
        match self.write.name.kind {
            SettingKind::Robot => return Ok(self.call(&REMOVE_ROBOT).await?.data.unconfirmed),
            SettingKind::Group => return Ok(self.call(&REMOVE_GROUP).await?.data.unconfirmed),
            SettingKind::Role(_) => return Ok(self.call(&REVOKE_ROLE).await?.data.unconfirmed),
            SettingKind::Provider => return Ok(self.call(&REMOVE_PROVIDER).await?.data.unconfirmed),
            SettingKind::Signer => drop(self.call(&REMOVE_SIGNER).await?),
            SettingKind::Upstream => drop(self.call(&REMOVE_UPSTREAM).await?),
            SettingKind::Gate => drop(self.call(&REMOVE_GATE).await?),
            SettingKind::Webhook => drop(self.call(&REMOVE_WEBHOOK).await?),
            SettingKind::Downstream => drop(self.call(&REMOVE_DOWNSTREAM).await?),
            SettingKind::Import => drop(self.call(&CANCEL_IMPORT).await?),
            SettingKind::Prefix | SettingKind::Access => {}
        }
        Ok(Vec::new())
    }
}

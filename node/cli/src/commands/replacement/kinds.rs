//! The options of each kind of setting, and which of their changes end a protection.

use super::changes::{OptionChanges, duration};
use portolan_registry::gates::{BoundSigner, GateReport, RequirementReport, SignerReport};
use portolan_registry::scanning::{DeniedSeverity, FindingSeverity, ScanningReport, SeveritySettings};
use portolan_registry::{ProviderSettings, UpstreamReport, WebhookReport};
use std::collections::BTreeSet;

pub(crate) trait ReplacedSetting {
    /// `both` has the old version first.
    fn compare(both: [&Self; 2], changes: &mut OptionChanges);

    /// Version 0.3 leaves some options out of its reports.
    fn is_whole(&self) -> bool {
        true
    }
}

impl ReplacedSetting for GateReport {
    fn compare(both @ [old, new]: [&Self; 2], changes: &mut OptionChanges) {
        for (flag, is_attestation) in [("--signed-by", false), ("--attested", true)] {
            let is_meant = |one: &&RequirementReport| one.predicate_type.is_some() == is_attestation;
            let is_kept = |old| new.requirements.iter().any(|new| implies(new, old));
            let is_weaker = !old.requirements.iter().filter(is_meant).all(is_kept);
            changes.note(flag, both.map(|gate| gate.requirements.iter().filter(is_meant).map(requirement)), is_weaker);
        }
        compare_severity(both.map(|gate| gate.severity.as_ref()), changes);
        let tags @ [before, after] = both.map(|gate| gate.tags.as_deref().unwrap_or("*"));
        let narrower = format!("the gate now applies only to the tags {after}, instead of {before}");
        changes.mode("--tags", tags, (!selects_all_of(after, before)).then_some(narrower.as_str()));
        let modes = both.map(|gate| if gate.rehearse { "rehearse" } else { "enforce" });
        changes.mode("mode", modes, new.rehearse.then_some("the gate is no longer enforced, and refuses nothing"));
    }
}

/// Whether new globs certainly select each tag that the old ones select.
fn selects_all_of(new: &str, old: &str) -> bool {
    let [(new_excluded, new_included), (old_excluded, old_included)] = [new, old]
        .map(|globs| globs.split(',').map(str::trim).partition::<BTreeSet<_>, _>(|glob| glob.starts_with('!')));
    let includes_more = !old_included.is_empty() && old_included.is_subset(&new_included);
    new_excluded.is_subset(&old_excluded) && (new_included.contains("*") || includes_more)
}

fn implies(new: &RequirementReport, old: &RequirementReport) -> bool {
    let is_known = |one: &BoundSigner| old.signers.iter().any(|own| own.name == one.name && own.prefix == one.prefix);
    new.predicate_type == old.predicate_type && new.signers.iter().all(is_known)
}

fn requirement(report: &RequirementReport) -> String {
    let name = |one: &BoundSigner| match one.prefix.as_str() {
        "" => one.name.clone(),
        prefix => format!("{} (of {prefix})", one.name),
    };
    let kind = report.predicate_type.as_ref().map(|kind| format!("{kind}="));
    kind.unwrap_or_default() + &report.signers.iter().map(name).collect::<Vec<_>>().join(",")
}

fn compare_severity(rules: [Option<&SeveritySettings>; 2], changes: &mut OptionChanges) {
    let denied @ [old, new] = rules.map(|rule| rule.map(|rule| rule.deny.as_slice()).unwrap_or_default());
    let rank = |one: &DeniedSeverity| FindingSeverity::ALL.iter().position(|known| one.severity == *known);
    let is_kept = |old: &DeniedSeverity| new.iter().any(|new| rank(new) >= rank(old) && new.grace_ms <= old.grace_ms);
    let text = |one: &DeniedSeverity| match one.grace_ms {
        0 => one.severity.to_string(),
        ms => format!("{}={}", one.severity, duration(ms)),
    };
    changes.note("--deny-severity", denied.map(|list| list.iter().map(text)), !old.iter().all(is_kept));
    changes.plain("--include-unfixed", rules.map(|rule| rule?.include_unfixed.then_some("(on)")));
    let ages @ [before, after] = rules.map(|rule| rule?.max_database_age_ms);
    changes.time("--max-database-age", ages, before.is_some() && after > before);
}

impl ReplacedSetting for SignerReport {
    fn compare(both @ [old, new]: [&Self; 2], changes: &mut OptionChanges) {
        changes.plain("--key", both.map(|own| own.fingerprint));
        changes.limit("--issuer", both.map(|own| &own.issuer));
        changes.limit("--identity", both.map(|own| &own.identity));
        changes.plain("--trusted-root", both.map(|own| own.trusted_root));
        if old.trusted_root.zip(new.trusted_root).is_some_and(|(old, new)| old != new) {
            let warning =
                "the signer has another trusted root; without --trusted-root, that of Sigstore's public instance";
            changes.warnings.push(warning.to_owned());
        }
        changes.trust_store("--certificates", both.map(|own| &own.certificates));
        changes.exceptions("--subject", both.map(|own| &own.subjects));
        changes.trust_store("--timestamp-ca", both.map(|own| &own.timestamp_ca));
        changes.limit("--aws-profile", both.map(|own| &own.aws_profiles));
    }

    fn is_whole(&self) -> bool {
        self.trusted_root.is_none() || self.trusted_root_json.is_some()
    }
}

impl ReplacedSetting for ScanningReport {
    fn compare(both: [&Self; 2], changes: &mut OptionChanges) {
        let [Some(old), Some(new)] = both.map(|own| own.settings.as_ref()) else { return };
        changes.plain("--database", [[&old.database], [&new.database]]);
        changes.plain("--java-database", [&old.java_database, &new.java_database]);
        changes.exceptions("--exclude", [&old.exclude, &new.exclude]);
    }
}

impl ReplacedSetting for UpstreamReport {
    fn compare(both @ [old, new]: [&Self; 2], changes: &mut OptionChanges) {
        changes.note("--url", both.map(|own| [&own.url]), old.url.starts_with(&format!("{}/", new.url)));
        let loss = match old {
            Self { follow: true, .. } => {
                Some("without --follow, it evicts images and misses the quarantines of the hub")
            }
            _ => old.migrate.then_some("without --migrate, the prefix refuses pushes"),
        };
        changes.mode("kind", both.map(Self::kind), loss);
        changes.limit("--tags", both.map(|own| &own.tags));
        let rates =
            both.map(|own| own.bytes_per_second.map(|rate| portolan_units::exact::rate(rate.saturating_mul(8))));
        changes.note("--rate", rates, old.bytes_per_second.is_some() && new.bytes_per_second.is_none());
        changes.plain("--credential-helper", both.map(|own| &own.credential_helper));
        changes.file("--ca-file", both.map(|own| &own.ca));
        changes.exceptions("--allow-host", both.map(|own| &own.allow_hosts));
        changes.time("--check", both.map(|own| own.check_ms), false);
        let [before, after] = both.map(|own| duration(own.keep_ms.unwrap_or(0)));
        let sooner = format!("--keep {before} no longer applies; images are evicted after {after}");
        changes.mode(
            "--keep",
            [&before, &after],
            (!new.migrate && new.keep_ms < old.keep_ms).then_some(sooner.as_str()),
        );
        changes.limit("--via", both.map(|own| &own.via));
        changes.limit("--only", both.map(|own| &own.only));
        changes.plain("--mirror-of", both.map(|own| &own.mirror_of));
        changes.plain("--mirror-host", both.map(|own| &own.mirror_host));
    }

    fn is_whole(&self) -> bool {
        self.check_ms.is_some()
    }
}

impl ReplacedSetting for WebhookReport {
    fn compare(both @ [old, new]: [&Self; 2], changes: &mut OptionChanges) {
        changes.plain("--url", both.map(|own| [&own.origin]));
        changes.plain("--on", both.map(|own| &own.on));
        let dropped = old.on.iter().filter(|kind| !new.on.contains(kind));
        changes.warnings.extend(dropped.map(|kind| format!("--on {kind} no longer applies")));
        changes.limit("--tags", both.map(|own| &own.tags));
        changes.plain("--format", both.map(|own| [&own.format]));
        changes.file("--ca-file", both.map(|own| &own.ca));
        changes.plain("--registry", both.map(|own| &own.registry));
        changes.limit("--via", both.map(|own| &own.via));
    }

    fn is_whole(&self) -> bool {
        self.registry.is_some()
    }
}

impl ReplacedSetting for ProviderSettings {
    fn compare(both: [&Self; 2], changes: &mut OptionChanges) {
        let oidc = both.map(|own| if let Self::Oidc(settings) = own { Some(settings) } else { None });
        let ldap = both.map(|own| if let Self::Ldap(settings) = own { Some(settings) } else { None });
        changes.plain("--oidc", oidc.map(|own| Some(&own?.issuer)));
        changes.plain("--client-id", oidc.map(|own| own?.client_id.as_ref()));
        changes.limit("--audience", oidc.map(|own| Some(&own?.audience)));
        changes.plain("--groups-claim", oidc.map(|own| own?.groups_claim.as_ref()));
        let claims = oidc.map(|own| own.into_iter().flat_map(|own| &own.required_claims));
        changes.conditions("--require", claims.map(|claims| claims.map(|(name, value)| format!("{name}={value}"))));
        changes.file("--keys", oidc.map(|own| own.map_or(&None, |own| &own.keys)));
        changes.plain("--ldap", ldap.map(|own| Some(&own?.url)));
        changes.limit("--users", ldap.map(|own| Some(&own?.users.base)));
        changes.limit("--users-filter", ldap.map(|own| Some(&own?.users.filter)));
        changes.plain("--name-attribute", ldap.map(|own| Some(&own?.name_attribute)));
        changes.limit("--groups", ldap.map(|own| Some(&own?.groups.as_ref()?.base)));
        changes.limit("--groups-filter", ldap.map(|own| Some(&own?.groups.as_ref()?.filter)));
        changes.plain("--bind-dn", ldap.map(|own| own?.bind_dn.as_ref()));
        let authorities = both.map(|own| match own {
            Self::Oidc(settings) => &settings.ca,
            Self::Ldap(settings) => &settings.ca,
        });
        changes.file("--ca-file", authorities);
    }
}

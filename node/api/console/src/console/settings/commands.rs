//! Commands with the current values of settings, for people to edit. Others chose these values, so each is quoted.

use portolan_registry::gates::{GateReport, SignerReport};
use portolan_registry::{OpenEnum, RepoPrefix, RepoSettings, TagReadsSetting};
use portolan_units::exact;
use portolan_units::text::{printable, shell_word};
use std::fmt::Display;

/// The words of `portolan NOUN set`.
struct SetCommand(Vec<String>);

impl SetCommand {
    fn new(noun: &str, prefix: &str) -> Self {
        Self(vec![format!("portolan {noun} set {}", if prefix.is_empty() { "/" } else { prefix })])
    }

    fn word(&mut self, word: &str) {
        self.0.push(shell_word(word));
    }

    /// Adds the option once for each value.
    fn option(&mut self, name: &str, values: impl IntoIterator<Item = impl Display>) {
        for value in values {
            let value = printable(&value.to_string());
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            self.0.push(format!("--{name}{separator}{}", shell_word(&value)));
        }
    }

    fn finish(self) -> String {
        self.0.join(" ")
    }
}

pub(super) fn placement(prefix: &RepoPrefix, settings: &RepoSettings) -> String {
    let RepoSettings { regions, copies, ack, tag_reads, partition, blob_checks } = settings;
    let mut command = SetCommand::new("repo", prefix.as_str());
    let regions = regions.clone().unwrap_or_default();
    let names = regions.named().map_or_else(|| "all".to_owned(), |names| Vec::from_iter(names.clone()).join(","));
    // No region has an empty name, so this is about all others.
    command.option(if regions.allow("") { "regions" } else { "never-outside" }, [names]);
    command.option("copies", copies);
    command.option("ack-regions", ack.map(|ack| ack.regions));
    command.option("ack-copies", ack.map(|ack| ack.copies));
    let reads = tag_reads.map(|reads| match reads {
        TagReadsSetting::Linearizable => "linearizable".to_owned(),
        TagReadsSetting::Local => "local".to_owned(),
        TagReadsSetting::BoundedMs(age) => format!("bounded:{}", duration(age)),
    });
    command.option("tag-reads", reads);
    command.option("without-leader", partition.map(OpenEnum::Known));
    command.option("blob-checks", blob_checks.map(OpenEnum::Known));
    command.finish()
}

/// `signers`: those at and above the prefix of the gate.
pub(super) fn gate(prefix: &RepoPrefix, gate: &GateReport, signers: &[SignerReport]) -> String {
    let mut command = SetCommand::new("gate", prefix.as_str());
    command.option("tags", &gate.tags);
    for requirement in &gate.requirements {
        let names = requirement.settings(prefix, signers).signers.join(",");
        match &requirement.predicate_type {
            Some(kind) => command.option("attested", [format!("{kind}={names}")]),
            None => command.option("signed-by", [names]),
        }
    }
    if let Some(severity) = &gate.severity {
        let denied = severity.deny.iter().map(|denied| match denied.grace_ms {
            0 => denied.severity.to_string(),
            grace_ms => format!("{}={}", denied.severity, duration(grace_ms)),
        });
        command.option("deny-severity", [denied.collect::<Vec<_>>().join(",")]);
        command.option("max-database-age", severity.max_database_age_ms.map(duration));
        if severity.include_unfixed {
            command.word("--include-unfixed");
        }
    }
    command.option("caches", &gate.caches);
    command.option("min-age", gate.min_age_ms.map(duration));
    if gate.rehearse {
        command.word("--rehearse");
    }
    command.finish()
}

/// The command keeps the certificates and the trusted root, which are files. A key is all that its signer has.
pub(super) fn signer(signer: &SignerReport) -> String {
    let mut command = SetCommand::new("signer", &signer.prefix);
    command.word(&signer.name);
    command.option("key", signer.key.as_ref().map(|_| "FILE"));
    command.option("issuer", &signer.issuer);
    command.option("identity", &signer.identity);
    command.option("subject", &signer.subjects);
    command.option("aws-profile", &signer.aws_profiles);
    command.finish()
}

fn duration(ms: u64) -> String {
    exact::without_spaces(&exact::milliseconds(ms))
}

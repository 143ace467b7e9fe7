//! `portolan signer`, `portolan gate` and `portolan image verify`.

mod withheld;

use super::admin_api::{finish, print_result, read_file};
use super::certificate_file::read_certificates;
use super::formatting::{counted, minute, now_ms, prefix_label, short_digest};
use super::image_query::ImageQuery;
use super::replacement::{SettingReplacement, incomplete};
use super::terminal::{print_report, render_table, require_confirmation, table};
use super::unused_prefix::warn_if_unused;
use crate::cli::{GateAction, GateArgs, GateSetArgs, SignerArgs, SignerCommand, SignerSetArgs, VerifyArgs};
use crate::client::{ClientError, NodeClient};
use indicatif::ProgressBar;
use portolan_api::endpoints::gates::{
    CHECK_GATES, LIST_GATES, LIST_SIGNERS, REMOVE_GATE, REMOVE_SIGNER, SET_GATE, SET_SIGNER, VERIFY_SIGNATURES,
};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::ImageRef;
use portolan_registry::gates::{
    CacheMode, GateCheckReport, GateReport, GateSettings, RequirementReport, RequirementSettings, SignatureState,
    SignaturesReport, SignerReport, SignerSettings,
};
use portolan_registry::scanning::SeveritySettings;
use portolan_units::time::parse_moment;
use std::io;
use std::time::Duration;

/// Time limit of a request for which the node reads signatures.
pub(super) const VERIFY_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs a subcommand of `portolan signer`.
pub async fn signer(command: &SignerCommand) -> Result<(), CommandError> {
    match command {
        SignerCommand::Set(args) => set_signer(args).await,
        SignerCommand::Ls(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let report = client.call(&LIST_SIGNERS, &[("prefix", args.prefix.as_str())]).await?;
            print_result(&args.query, &report, |report| render_signers(&report.signers))
        }
        SignerCommand::Rm(args) => {
            let named = [("prefix", args.prefix.as_str()), ("name", &args.name)];
            let report = NodeClient::from_args(&args.query.server)?.call(&REMOVE_SIGNER, &named).await?;
            let used = report.data.gates.iter().map(|gate| {
                let prefix = if gate.is_empty() { "/" } else { gate };
                format!(
                    "the gate {gate:?} no longer accepts it; `portolan gate check {prefix}` lists the affected tags"
                )
            });
            let lines: Vec<String> =
                [format!("the signer {} is removed", report.data.name)].into_iter().chain(used).collect();
            finish(&args.query, &report.json, &lines, true)
        }
    }
}

async fn set_signer(args: &SignerSetArgs) -> Result<(), CommandError> {
    let SignerArgs { prefix, name, query } = &args.signer;
    let mut files = SignerSettings {
        key: read_file(args.key.as_deref())?,
        trusted_root: read_file(args.trusted_root.as_deref())?,
        certificates: args.certificates.as_deref().map(read_certificates).transpose()?,
        timestamp_ca: args.timestamp_ca.as_deref().map(read_certificates).transpose()?,
        ..SignerSettings::default()
    };
    if let Some(path) = args.key.as_ref().or(args.trusted_root.as_ref()) {
        files.keep_public().map_err(|error| CommandError::file(path)(io::Error::other(error)))?;
    }

    let client = NodeClient::from_args(&query.server)?;
    let named = [("prefix", prefix.as_str()), ("name", name)];
    let is_meant = |one: &SignerReport| one.prefix == prefix.as_str() && one.name == *name;
    let read = async || {
        let listed = client.call(&LIST_SIGNERS, &named[..1]).strict().await?;
        Ok::<_, ClientError>(listed.data.signers.into_iter().find(is_meant))
    };

    let old = SettingReplacement::new(&args.merging, read().await?);
    let wanted = SignerSettings {
        key: old.value(files.key, |old| old.key.clone()),
        issuer: old.value(args.issuer.clone(), |old| old.issuer.clone()),
        identity: old.value(args.identity.clone(), |old| old.identity.clone()),
        trusted_root: old.value(files.trusted_root, |old| old.trusted_root_json.clone()),
        certificates: old.value(files.certificates, |old| old.certificates.clone()),
        subjects: old.list(&args.subject, |old| old.subjects.clone()),
        timestamp_ca: old.value(files.timestamp_ca, |old| old.timestamp_ca.clone()),
        aws_profiles: old.list(&args.aws_profile, |old| old.aws_profiles.clone()),
    };
    if wanted.key.is_none() && wanted.certificates.is_none() && (wanted.issuer.is_none() || wanted.identity.is_none()) {
        return Err(incomplete("--key, or --issuer and --identity, or --certificates"));
    }

    let report = old.send(|old| old.revision, || client.call(&SET_SIGNER, &named).body(&wanted), read()).await?;
    old.print(query, Some(&report.data))?;
    warn_if_unused(&client, prefix.as_str()).await;
    if let Some(end) = report.data.certificates_end.as_ref().filter(|end| parse_moment(end) < Some(now_ms())) {
        eprintln!(
            "warning: a certificate has ended on {end:.10}; only signatures with a trusted time before that count"
        );
    }
    finish(query, &report.json, &[render_signers(&[report.data])], true)
}

fn render_signers(signers: &[SignerReport]) -> String {
    if signers.is_empty() {
        return "no signers; `portolan signer set` adds one".to_owned();
    }
    let mut rows = table(&["PREFIX", "NAME", "TRUSTS", "GATES", "CHANGED", "BY"]);
    for signer in signers {
        let gates: Vec<&str> = signer.gates.iter().map(|prefix| prefix_label(prefix)).collect();
        let gates = if gates.is_empty() { "-".to_owned() } else { gates.join(",") };
        let (trust, changed) = (signer.trust(), minute(&signer.changed_at));
        rows.add_row([prefix_label(&signer.prefix), &signer.name, &trust, &gates, &changed, &signer.changed_by]);
    }
    render_table(&rows)
}

/// Runs a subcommand of `portolan gate`.
pub async fn gate(command: &GateAction) -> Result<(), CommandError> {
    match command {
        GateAction::Set(args) => set_gate(args).await,
        GateAction::Ls(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let report = client.call(&LIST_GATES, &[("prefix", args.prefix.as_str())]).await?;
            print_result(&args.query, &report, |report| render_gates(&report.gates))
        }
        GateAction::Check(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            check(args, async |after| {
                let parameters = [("prefix", args.prefix.as_str()), ("after", after)];
                Ok(client.call(&CHECK_GATES, &parameters).within(VERIFY_TIMEOUT).await?.data)
            })
            .await
        }
        GateAction::Withheld(args) => withheld::list(args).await,
        GateAction::Override(args) => withheld::override_gates(args).await,
        GateAction::Rm(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let report = client.call(&REMOVE_GATE, &[("prefix", args.prefix.as_str())]).await?;
            print_result(&args.query, &report, |_| "the gate is removed".to_owned())
        }
    }
}

async fn set_gate(args: &GateSetArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.gate.query.server)?;
    let prefix = ("prefix", args.gate.prefix.as_str());
    let read = async || {
        let listed = client.call(&LIST_GATES, &[prefix]).strict().await?;
        Ok::<_, ClientError>(listed.data.gates.into_iter().find(|one| one.prefix == prefix.1))
    };

    let old = SettingReplacement::new(&args.merging, read().await?);
    let signers = client.call(&LIST_SIGNERS, &[prefix]).await?.data.signers;
    let wanted = gate_settings(args, &old, &signers)?;

    let print_changes = |new: &GateReport| {
        old.print(&args.gate.query, Some(new))?;
        for warning in &new.warnings {
            eprintln!("warning: {warning}");
        }
        Ok::<_, CommandError>(())
    };
    if !args.dry_run {
        check_mode(args, &old)?;
        let report = old.send(|old| old.revision, || client.call(&SET_GATE, &[prefix]).body(&wanted), read()).await?;
        print_changes(&report.data)?;
        return finish(&args.gate.query, &report.json, &[render_gates(&[report.data])], true);
    }
    check(&args.gate, async |after| {
        let request = client.call(&SET_GATE, &[prefix, ("dry_run", "true"), ("after", after)]).body(&wanted);
        let tried = request.within(VERIFY_TIMEOUT).await?.data;
        if after.is_empty() {
            print_changes(&tried)?;
        }
        Ok(tried.check.unwrap_or_default())
    })
    .await
}

/// A gate that rehearses refuses nothing, so no command may leave it in that mode, or put it there, by accident.
fn check_mode(args: &GateSetArgs, old: &SettingReplacement<GateReport>) -> Result<(), CommandError> {
    let prefix = args.gate.prefix.as_argument();
    if old.kept().is_some_and(|old| old.rehearse) && !args.rehearse && !args.enforce {
        return Err(CommandError::Usage(UsageError::RehearsingGate(prefix.to_owned())));
    }

    if old.stored().is_some_and(|old| !old.rehearse) && args.rehearse && !args.yes {
        eprintln!("With --rehearse, the gate of {prefix} refuses no image any more. --dry-run tries a change safely.");
        require_confirmation("Stop enforcing the gate?")?;
    }
    Ok(())
}

fn gate_settings(
    args: &GateSetArgs,
    old: &SettingReplacement<GateReport>,
    signers: &[SignerReport],
) -> Result<GateSettings, CommandError> {
    let settings = |one: &RequirementReport| one.settings(&args.gate.prefix, signers);
    let required = |given: &[RequirementSettings], is_attestation: bool| {
        let is_meant = |one: &&RequirementReport| one.predicate_type.is_some() == is_attestation;
        old.list(given, |old| old.requirements.iter().filter(is_meant).map(settings).collect())
    };

    // A newer node may report a mode that this program does not know. A merge must not drop it.
    let kept_caches = old.kept().map(|old| {
        old.caches.as_ref().map(|mode| mode.to_string().parse::<CacheMode>()).transpose().map_err(io::Error::other)
    });
    let wanted = GateSettings {
        tags: old.value(args.tags.clone(), |old| old.tags.clone()),
        requirements: [required(&args.signed_by, false), required(&args.attested, true)].concat(),
        severity: severity_settings(args, old)?,
        caches: args.caches.map(Ok).or(kept_caches).transpose()?,
        min_age_ms: old.value(args.min_age, |old| old.min_age_ms),
        rehearse: old.flag(args.rehearse, args.enforce, |old| old.rehearse),
    };

    if wanted.requirements.is_empty() && wanted.severity.is_none() && wanted.min_age_ms.is_none() {
        return Err(incomplete("--signed-by, --attested, --deny-severity or --min-age"));
    }
    Ok(wanted)
}

fn severity_settings(
    args: &GateSetArgs,
    old: &SettingReplacement<GateReport>,
) -> Result<Option<SeveritySettings>, CommandError> {
    let deny = old.list(&args.deny_severity, |old| old.severity.iter().flat_map(|rule| rule.deny.clone()).collect());
    if deny.is_empty() {
        let needs_severity = args.include_unfixed || args.max_database_age.is_some();
        return if needs_severity { Err(incomplete("--deny-severity")) } else { Ok(None) };
    }

    let include_unfixed = old.flag(args.include_unfixed, args.exclude_unfixed, |old| {
        old.severity.as_ref().is_some_and(|rule| rule.include_unfixed)
    });
    let age = old.value(args.max_database_age, |old| Some(old.severity.as_ref()?.max_database_age_ms));
    let max_database_age_ms = age.unwrap_or_else(SeveritySettings::default_database_age_ms);
    Ok(Some(SeveritySettings { deny, include_unfixed, max_database_age_ms }))
}

/// Reads all pages of a check, and prints them as one.
async fn check(
    args: &GateArgs,
    page: impl AsyncFn(&str) -> Result<GateCheckReport, CommandError>,
) -> Result<(), CommandError> {
    let (mut all, progress) = (page("").await?, ProgressBar::new_spinner());
    while let Some(after) = all.next.take() {
        progress.set_message(format!("checked {}, up to {after}", counted(all.checked, "tag")));
        let next = page(&after).await?;
        all.failing.extend(next.failing);
        all.outdated += next.outdated;
        (all.checked, all.next) = (all.checked + next.checked, next.next);
    }
    progress.finish_and_clear();
    if all.outdated > 0 {
        eprintln!(
            "warning: {} passed with reports of an earlier database; check again when `portolan scan status` shows no \
             pending scans",
            counted(all.outdated, "tag")
        );
    }
    let mut lines: Vec<String> = all.failing.iter().flat_map(|tag| tag.reasons.clone()).collect();
    lines.push(format!("checked {}; {} would not pass", counted(all.checked, "tag"), all.failing.len()));
    finish(&args.query, &serde_json::to_string(&all).map_err(io::Error::other)?, &lines, all.failing.is_empty())
}

fn render_gates(gates: &[GateReport]) -> String {
    if gates.is_empty() {
        return "no gates; `portolan gate set` adds one".to_owned();
    }
    let mut rows = table(&["PREFIX", "TAGS", "REQUIRES", "CACHES", "MODE", "CHANGED", "BY"]);
    for gate in gates {
        let (tags, mode) = (gate.tags.as_deref().unwrap_or("*"), if gate.rehearse { "rehearse" } else { "enforce" });
        let caches = gate.caches.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string);
        let caches = if gate.suspended { caches + " (suspended)" } else { caches };
        rows.add_row([
            prefix_label(&gate.prefix),
            tags,
            &gate.requires(),
            &caches,
            mode,
            &minute(&gate.changed_at),
            &gate.changed_by,
        ]);
    }

    let mut text = render_table(&rows);
    text.extend(gates.iter().filter(|gate| gate.suspended).map(|gate| format!("\n\n{}", suspension(&gate.prefix))));
    text
}

/// Explains why the gate of a prefix does less than its settings say, and how to resume it.
pub(super) fn suspension(prefix: &str) -> String {
    let prefix = if prefix.is_empty() { "/" } else { prefix };
    format!(
        "the gate of {prefix} is suspended after a restore or recovery, and refuses no first pull; when the images in use \
         are in the cache again, resume it with `portolan gate set {prefix}`"
    )
}

/// Prints the verdicts of the signatures of an image, and fails unless it is verified.
pub async fn verify(VerifyArgs { image }: &VerifyArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::new(&image.image, &image.query)?;
    let read = async |client: &NodeClient, image: &ImageRef| {
        client.call(&VERIFY_SIGNATURES, &[("image", &image.to_string())]).within(VERIFY_TIMEOUT).await
    };
    let report = query.run(read).await?;
    print_report(&report, image.query.json, |report| render_verdicts(&query.image, report))?;
    if report.data.state == SignatureState::Verified { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

fn render_verdicts(image: &ImageRef, report: &SignaturesReport) -> String {
    let signed = report.signer().map(|signer| format!(", signed by {signer}")).unwrap_or_default();
    let summary = format!("{}@{}: {}{signed}", image.repo, report.digest, report.state);
    let mut rows = table(&["MANIFEST", "FORMAT", "CONTENT", "RESULT"]);
    for one in &report.signatures {
        let identity = one.identity.as_ref().map(|identity| format!(" ({identity})")).unwrap_or_default();
        let result =
            one.signer.as_ref().map(|signer| format!("verified by {signer}{identity}")).or_else(|| one.error.clone());
        let (manifest, content) = (one.manifest.to_string(), one.predicate_type.as_deref().unwrap_or("signature"));
        rows.add_row([short_digest(&manifest), &one.format, content, &result.unwrap_or_default()]);
    }
    if report.signatures.is_empty() { summary } else { format!("{summary}\n\n{}", render_table(&rows)) }
}

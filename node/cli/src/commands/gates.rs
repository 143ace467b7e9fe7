//! `portolan signer`, `portolan gate` and `portolan image verify`.

use super::admin_api::{finish, print_result, read_file};
use super::formatting::{counted, minute, prefix_label, short_digest};
use super::image_query::ImageQuery;
use super::terminal::{print_report, render_table, table};
use crate::cli::{GateAction, GateArgs, GateSetArgs, SignerCommand, SignerSetArgs, VerifyArgs};
use crate::client::NodeClient;
use indicatif::ProgressBar;
use portolan_api::endpoints::gates::{
    CHECK_GATES, LIST_GATES, LIST_SIGNERS, REMOVE_GATE, REMOVE_SIGNER, SET_GATE, SET_SIGNER, VERIFY_SIGNATURES,
};
use portolan_process::error::CommandError;
use portolan_registry::ImageRef;
use portolan_registry::gates::{
    GateCheckReport, GateReport, GateSettings, SignatureState, SignaturesReport, SignerReport, SignerSettings,
};
use portolan_registry::scanning::SeveritySettings;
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
                let prefix = if gate.is_empty() { "''" } else { gate };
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

async fn set_signer(
    SignerSetArgs { signer, key, issuer, identity, trusted_root }: &SignerSetArgs,
) -> Result<(), CommandError> {
    let mut wanted = SignerSettings {
        key: read_file(key.as_deref())?,
        issuer: issuer.clone(),
        identity: identity.clone(),
        trusted_root: read_file(trusted_root.as_deref())?,
    };
    if let Some(path) = key.as_ref().or(trusted_root.as_ref()) {
        wanted.keep_public().map_err(|error| CommandError::file(path)(io::Error::other(error)))?;
    }
    let named = [("prefix", signer.prefix.as_str()), ("name", &signer.name)];
    let report = NodeClient::from_args(&signer.query.server)?.call(&SET_SIGNER, &named).body(&wanted).await?;
    finish(&signer.query, &report.json, &[render_signers(&[report.data])], true)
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
        GateAction::Rm(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let report = client.call(&REMOVE_GATE, &[("prefix", args.prefix.as_str())]).await?;
            print_result(&args.query, &report, |_| "the gate is removed".to_owned())
        }
    }
}

async fn set_gate(args: &GateSetArgs) -> Result<(), CommandError> {
    let (client, prefix) = (NodeClient::from_args(&args.gate.query.server)?, ("prefix", args.gate.prefix.as_str()));
    let requirements = [&args.signed_by[..], &args.attested].concat();
    let severity = (!args.deny_severity.is_empty()).then(|| SeveritySettings {
        deny: args.deny_severity.clone(),
        include_unfixed: args.include_unfixed,
        max_database_age_ms: args.max_database_age,
    });
    let wanted = GateSettings { tags: args.tags.clone(), requirements, severity, rehearse: args.rehearse };
    if !args.dry_run {
        let report = client.call(&SET_GATE, &[prefix]).body(&wanted).await?;
        return finish(&args.gate.query, &report.json, &[render_gates(&[report.data])], true);
    }
    check(&args.gate, async |after| {
        let request = client.call(&SET_GATE, &[prefix, ("dry_run", "true"), ("after", after)]).body(&wanted);
        Ok(request.within(VERIFY_TIMEOUT).await?.data.check.unwrap_or_default())
    })
    .await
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
        (all.checked, all.next) = (all.checked + next.checked, next.next);
    }
    progress.finish_and_clear();
    let mut lines: Vec<String> = all.failing.iter().flat_map(|tag| tag.reasons.clone()).collect();
    lines.push(format!("checked {}; {} would not pass", counted(all.checked, "tag"), all.failing.len()));
    finish(&args.query, &serde_json::to_string(&all).map_err(io::Error::other)?, &lines, all.failing.is_empty())
}

fn render_gates(gates: &[GateReport]) -> String {
    if gates.is_empty() {
        return "no gates; `portolan gate set` adds one".to_owned();
    }
    let mut rows = table(&["PREFIX", "TAGS", "REQUIRES", "MODE", "CHANGED", "BY"]);
    for gate in gates {
        let (tags, mode) = (gate.tags.as_deref().unwrap_or("*"), if gate.rehearse { "rehearse" } else { "enforce" });
        rows.add_row([
            prefix_label(&gate.prefix),
            tags,
            &gate.requires(),
            mode,
            &minute(&gate.changed_at),
            &gate.changed_by,
        ]);
    }
    render_table(&rows)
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

//! `portolan settings apply`: checks everything, shows the changes, and makes them.

use super::changes::PlannedChanges;
use super::checks::PlanChecks;
use super::entry::{SettingKind, SettingName};
use super::file::{FileProblems, SettingsDocument};
use super::live::LiveSettings;
use super::plan::{SettingsPlan, upwards};
use super::sender::{SettingSender, WriteEffects};
use super::steps::{SettingWrite, writes};
use super::values::SecretReading;
use crate::cli::SettingsApplyArgs;
use crate::client::{ClientError, NodeClient};
use crate::commands::formatting::counted;
use crate::commands::revocation::require_confirmed;
use crate::commands::terminal::{print_line, print_warnings, require_confirmation};
use crate::commands::unused_prefix::warn_if_unused;
use futures::future::join_all;
use indicatif::ProgressBar;
use portolan_process::error::CommandError;
use portolan_registry::{RepoPrefix, RetentionReport, SecretChange};
use std::collections::BTreeSet;
use std::io;

/// Each write waits for the nodes of all regions.
const CONCURRENT: usize = 8;
/// Number of expiring tags that are named for each prefix.
const NAMED_TAGS: usize = 50;
/// Number of new prefixes that are checked for repositories.
const CHECKED_PREFIXES: usize = 20;

pub(super) async fn run(args: &SettingsApplyArgs) -> Result<(), CommandError> {
    let path = &args.source.file;
    let is_json = args.source.query.json;
    let mut file = SettingsDocument::read(path, SecretReading::Read)?;
    let client = NodeClient::from_args(&args.source.query.server)?;
    let live = LiveSettings::read(&client).await.or_else(|error| file.problems.check(path).and(Err(error)))?;
    live.cluster.check(&file, path, is_json)?;

    let plan = SettingsPlan::new(&file, &live, args.prune);
    let regions = client.cluster().await?.data.nodes.into_iter().map(|node| node.region).collect();
    PlanChecks { plan: &plan, live: &live, regions, caller: client.user_name().await? }.run(&mut file.problems);
    plan.check_times(&live.entries, &mut file.problems);
    file.problems.check(path)?;

    let mut run = SettingsRun {
        client,
        changes: PlannedChanges::of(&plan),
        plan,
        expiring: Vec::new(),
        warned: BTreeSet::new(),
        unconfirmed: BTreeSet::new(),
    };
    let writes = run.rehearse(&mut file.problems).await?;
    file.problems.check(path)?;
    run.announce(is_json, &live)?;
    run.warn_once(Vec::from_iter(file.delegation_warning(&live.entries).filter(|_| args.prune)));
    run.check_new_prefixes().await;
    let summary = if writes.is_empty() {
        Ok("nothing to change")
    } else if args.dry_run {
        Ok("the cluster would accept this; nothing was changed")
    } else {
        run.confirm(args, &live)?;
        run.write(&writes).await.map(|()| "the changes are made")
    };
    print_line(&match &summary {
        _ if is_json => run.changes.json(),
        Ok(summary) => (*summary).to_owned(),
        Err(_) => {
            let (open, progress) = (run.changes.lines(false), run.changes.progress());
            format!("\nnot done:\n{open}{progress}; correct the cause, and run the command again")
        }
    })?;
    let confirmed = require_confirmed(&Vec::from_iter(run.unconfirmed));
    summary.and(confirmed)
}

struct SettingsRun {
    client: NodeClient,
    plan: SettingsPlan,
    changes: PlannedChanges,
    /// Lines about what new retention rules delete now.
    expiring: Vec<String>,
    warned: BTreeSet<String>,
    /// The nodes that have not confirmed a write that takes access away.
    unconfirmed: BTreeSet<String>,
}

impl SettingsRun {
    async fn send(&self, writes: &[&SettingWrite], is_dry_run: bool) -> Vec<Result<WriteEffects, ClientError>> {
        let Self { client, plan, .. } = self;
        join_all(writes.iter().map(|write| SettingSender { client, plan, write, is_dry_run }.send())).await
    }

    /// Sends the dry runs. Returns the writes that change anything.
    async fn rehearse(&mut self, problems: &mut FileProblems) -> Result<Vec<SettingWrite>, CommandError> {
        let mut writes = writes(&self.plan);
        let mut rotated = BTreeSet::new();
        let progress = ProgressBar::new(writes.len() as u64);
        for some in Vec::from_iter(&writes).chunks(CONCURRENT) {
            for (SettingWrite { name, after, .. }, answer) in some.iter().zip(self.send(some, true).await) {
                let Some(entry) = after else { continue };
                let effects = match answer {
                    Err(ClientError::Refused { status: 400 | 403 | 404 | 409 | 413, message, .. }) => {
                        problems.add_at(name, entry, "", message);
                        continue;
                    }
                    answer => answer?,
                };
                for (key, change) in effects.secrets.iter().filter(|(key, _)| entry.has(key)) {
                    if *change == SecretChange::Removed {
                        problems.add_at(
                            name,
                            entry,
                            key,
                            "the address or the account changes, so give the value again with env or file",
                        );
                    } else if self.plan.current.get(name).is_some_and(|old| old.has(key)) {
                        self.changes.add_secret(name, key, "(secret)", "(new secret)");
                        rotated.insert(name.clone());
                    }
                }
                self.expiring.extend(effects.retention.iter().flat_map(|report| expiring(&self.plan, name, report)));
                progress.suspend(|| self.warn(name, &effects));
            }
            progress.inc(some.len() as u64);
        }
        writes.retain(|write| write.changes_values() || rotated.contains(&write.name));
        Ok(writes)
    }

    fn warn(&mut self, name: &SettingName, effects: &WriteEffects) {
        let late = effects
            .unconfirmed
            .iter()
            .map(|node| format!("{node} has not confirmed all changes, and may still decide without them"));
        self.warn_once(effects.warnings.iter().map(|text| format!("{name}: {text}")).chain(late).collect());
    }

    /// The plan, the dry run and the write may each yield the same warning.
    fn warn_once(&mut self, mut warnings: Vec<String>) {
        warnings.retain(|warning| self.warned.insert(warning.clone()));
        print_warnings(&warnings);
    }

    fn announce(&mut self, is_json: bool, live: &LiveSettings) -> io::Result<()> {
        let text = self.changes.lines(false) + &self.expiring.join("\n");
        if is_json {
            // The JSON comes after the writes, too late for a person who has to confirm them.
            text.lines().for_each(|line| eprintln!("{line}"));
        } else if !text.is_empty() {
            print_line(text.trim_end())?;
        }
        self.warn_once(self.changes.warnings(&self.plan, live));
        Ok(())
    }

    async fn check_new_prefixes(&self) {
        let SettingsPlan { current, wanted, .. } = &self.plan;
        let known: BTreeSet<&RepoPrefix> = current.keys().map(|name| &name.prefix).collect();
        // The node warns about a gate itself, and a cache begins empty.
        let is_exempt = |prefix: &RepoPrefix| {
            [SettingKind::Gate, SettingKind::Upstream].iter().any(|kind| wanted.contains_key(&kind.at(prefix, "")))
        };
        let named: BTreeSet<&RepoPrefix> = wanted.keys().map(|name| &name.prefix).collect();
        for prefix in named.difference(&known).filter(|prefix| !is_exempt(prefix)).take(CHECKED_PREFIXES) {
            warn_if_unused(&self.client, prefix.as_str()).await;
        }
    }

    fn confirm(&self, args: &SettingsApplyArgs, live: &LiveSettings) -> Result<(), CommandError> {
        let [enforces, will_enforce] = [&self.plan.current, &self.plan.target].map(|entries| {
            entries.get(&SettingKind::Access.named("")).and_then(|access| access.text("mode")).as_deref()
                == Some("enforce")
        });
        let removes = self.plan.removed().any(|(name, _)| name.kind != SettingKind::Import)
            || args.prune && !self.plan.overrides.is_empty();
        let ended = self.plan.ended_protections(&live.entries);
        let immutable = self.plan.expired_immutable_tags(&live.entries);
        let ends_protection = !ended.is_empty() || !immutable.is_empty();
        let is_risky = removes || ends_protection || !self.expiring.is_empty() || enforces && !will_enforce;
        if args.yes || !is_risky {
            return Ok(());
        }

        for (name, protection) in ended {
            eprintln!("{name} ends an inherited protection: {protection}");
        }
        for text in immutable {
            eprintln!("{text}");
        }
        eprintln!(
            "this removes entries, deletes images, ends a protection or opens the cluster; nothing has changed yet"
        );
        require_confirmation("Make these changes?")
    }

    async fn write(&mut self, writes: &[SettingWrite]) -> Result<(), CommandError> {
        let twice: BTreeSet<&SettingName> =
            writes.iter().filter(|write| write.is_second).map(|write| &write.name).collect();
        let progress = ProgressBar::new(writes.len() as u64);
        let mut open_grants = writes.iter().filter(|write| write.grants()).count();
        let mut half_done = BTreeSet::new();
        let mut has_failed = false;

        for some in writes.chunk_by(SettingWrite::is_beside).flat_map(|all| all.chunks(CONCURRENT)) {
            // Revocations continue after a failure, unless a grant is missing: they could then lock everybody out.
            let some = Vec::from_iter(some.iter().filter(|write| !has_failed || open_grants == 0 && write.revokes()));
            for (write, answer) in some.iter().zip(self.send(&some, false).await) {
                let name = &write.name;
                match answer {
                    Ok(effects) => {
                        progress.suspend(|| self.warn(name, &effects));
                        if write.takes_access() {
                            self.unconfirmed.extend(effects.unconfirmed);
                        }
                    }
                    Err(error) => {
                        progress.suspend(|| eprintln!("portolan: {name}: {error}"));
                        has_failed = true;
                        continue;
                    }
                }

                open_grants -= usize::from(write.grants());
                if write.is_second || !twice.contains(name) {
                    self.changes.mark_done(name);
                    half_done.remove(name);
                } else {
                    half_done.insert(name);
                }
            }
            progress.inc(some.len() as u64);
        }

        for name in half_done {
            eprintln!("warning: {name} is partly changed; `portolan settings diff` shows what is left");
        }
        if has_failed { Err(CommandError::NeedsAttention) } else { Ok(()) }
    }
}

/// The dry run does not know which longer prefixes get rules of their own, so their tags are left out here.
fn expiring(plan: &SettingsPlan, name: &SettingName, report: &RetentionReport) -> Vec<String> {
    let has_rules = |prefix: RepoPrefix| {
        plan.target.get(&SettingKind::Prefix.at(&prefix, "")).is_some_and(|entry| entry.has("retention"))
    };
    let is_spared = |repo: RepoPrefix| upwards(&repo).take_while(|prefix| *prefix != name.prefix).any(has_rules);
    let due = report.tags.iter().filter(|tag| tag.due);
    let (spared, named): (Vec<_>, Vec<_>) =
        due.partition(|tag| RepoPrefix::parse(&tag.repository).is_ok_and(is_spared));
    let mut lines: Vec<String> =
        named.iter().take(NAMED_TAGS).map(|tag| format!("! {}:{} expires now", tag.repository, tag.tag)).collect();
    let unnamed = report.expiring_tags.saturating_sub((spared.len() + lines.len()) as u64);
    for (count, noun) in [(unnamed, "further tag"), (report.untagged_images, "untagged image")] {
        lines.extend((count > 0).then(|| format!("! the rules of {name} delete up to {} now", counted(count, noun))));
    }
    let emptied = report.emptied_repositories.iter().filter(|repo| !RepoPrefix::parse(repo).is_ok_and(is_spared));
    lines.extend(emptied.map(|repo| format!("! {repo} loses all of its images")));
    lines
}

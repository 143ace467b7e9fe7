//! Checks the file against the settings that the cluster will have. A dry run sees only those that it has now.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::file::{FileProblems, unknown};
use super::live::LiveSettings;
use super::plan::{SettingsPlan, requirements, signer_of, upstream_of};
use super::requests::{import, lifecycle, placement, upstream};
use crate::cli::identity;
use portolan_meta::downstream::MAX_DOWNSTREAMS;
use portolan_meta::limits::{GATES, GRANTS_PER_PRINCIPAL, LIFECYCLES, POLICIES, PROVIDERS, SIGNERS, WORKLOADS};
use portolan_meta::row::BUILT_IN;
use portolan_meta::upstream::MAX_UPSTREAMS;
use portolan_meta::webhook::{MAX_PER_PREFIX, MAX_WEBHOOKS};
use portolan_registry::{LifecycleSettings, RepoPrefix, RepoSettings, Role};
use std::collections::{BTreeMap, BTreeSet};

const ADMIN: SettingKind = SettingKind::Role(Role::Admin);

/// A key, and what is wrong with it.
type KeyMistakes = Vec<(&'static str, String)>;

pub(super) struct PlanChecks<'a> {
    pub(super) plan: &'a SettingsPlan,
    pub(super) live: &'a LiveSettings,
    pub(super) regions: BTreeSet<String>,
    /// `None` for an admin token.
    pub(super) caller: Option<String>,
}

fn names(entries: &SettingEntries, kind: SettingKind) -> impl Iterator<Item = &str> + Clone {
    entries.range(kind.named("")..).map_while(move |(name, _)| (name.kind == kind).then_some(name.name.as_str()))
}

/// Without the whole URL, the file cannot point a webhook back to its receiver.
fn moved_receiver(entry: &SettingEntry, old: Option<&SettingEntry>) -> Option<String> {
    let stored = old?.origin.as_ref()?;
    let named = entry.origin.as_ref()?;
    (stored != named && !entry.secrets.contains_key("url")).then(|| {
        format!("the webhook posts to {stored}, not to {named}; give the URL with env or file, or change origin")
    })
}

impl PlanChecks<'_> {
    pub(super) fn run(&self, problems: &mut FileProblems) {
        for (name, entry) in &self.plan.wanted {
            let old = self.live.entries.get(name);
            let mistakes = match name.kind {
                _ if problems.is_full() => return,
                SettingKind::Robot | SettingKind::Group => self.of_account(name, entry, old),
                SettingKind::Role(Role::Reader) if name.name == "anyone" && old.is_none() => {
                    Vec::from_iter(self.of_public_prefix(&name.prefix).map(|text| ("", text)))
                }
                SettingKind::Role(role) => Vec::from_iter(self.of_role(name, role).map(|text| ("", text))),
                SettingKind::Gate => self.of_gate(name, entry, old),
                SettingKind::Import => Vec::from_iter(self.of_import(name, entry).map(|text| ("", text))),
                SettingKind::Upstream if self.live.migrations.contains(&name.prefix) => {
                    vec![("", "the prefix has a migration; end it with `portolan upstream rm` first".to_owned())]
                }
                SettingKind::Webhook => Vec::from_iter(moved_receiver(entry, old).map(|text| ("url", text))),
                SettingKind::Downstream => Vec::from_iter(self.of_downstream(name, entry, old).map(|text| ("", text))),
                _ => Vec::new(),
            };
            for (key, text) in mistakes.into_iter().chain(self.of_values(entry, old)) {
                problems.add_at(name, entry, key, text);
            }
        }
        if let Some(caller) = &self.caller
            && self.is_admin(&self.live.entries, caller)
            && !self.is_admin(&self.plan.target, caller)
        {
            problems.add(
                0,
                format_args!("{caller} would lose the role admin; keep it, or let another admin apply the file"),
            );
        }
        if let Some((name, access)) = self.plan.target.get_key_value(&SettingKind::Access.named(""))
            && access.text("mode").as_deref() == Some("enforce")
            && !self.has_lasting_admin()
            && !self.awaits_first_admin()
        {
            let advice =
                r#"no admin is sure to be able to sign in; add a user to prefixes."".roles.admin, without an end"#;
            problems.add_at(name, access, "mode", advice);
        }
        self.check_unmanaged(problems);
        self.check_limits(problems);
    }

    /// Refuses to remove what an entry outside of the file needs.
    fn check_unmanaged(&self, problems: &mut FileProblems) {
        let SettingsPlan { current, wanted, target, .. } = self.plan;
        for (name, entry) in target.iter().filter(|(name, _)| !wanted.contains_key(name)) {
            let signers = requirements(entry).into_iter().flat_map(|one| one.signers);
            let needed: Vec<SettingName> = match name.kind {
                SettingKind::Role(_) => {
                    vec![SettingKind::Robot.named(&name.name), SettingKind::Group.named(&name.name)]
                }
                SettingKind::Robot => entry
                    .each("identity", identity)
                    .iter()
                    .map(|one| SettingKind::Provider.named(&one.provider))
                    .collect(),
                _ => signers.filter_map(|signer| signer_of(current, &name.prefix, &signer)).collect(),
            };
            let advice = match name.kind {
                SettingKind::Role(role) => format!(
                    "add the missing entry to the file, or run `portolan role revoke {} {} {role}`",
                    name.prefix.as_argument(),
                    name.name
                ),
                _ => "add the missing entry to the file".to_owned(),
            };
            for lost in needed.iter().filter(|other| current.contains_key(other) && !target.contains_key(other)) {
                problems.add(0, format_args!("--prune would remove {lost}, which {name} needs; {advice}"));
            }
        }
    }

    fn of_values(&self, entry: &SettingEntry, old: Option<&SettingEntry>) -> KeyMistakes {
        let mut mistakes = Vec::new();
        for (key, value) in
            entry.values.iter().filter(|(key, value)| old.and_then(|old| old.values.get(*key)) != Some(value))
        {
            if value.is_object() && !entry.secrets.contains_key(key) {
                mistakes.push((
                    *key,
                    r#"the cluster has no stored value; write { env = "NAME" } or { file = "PATH" }"#.to_owned(),
                ));
            }
            if ["regions", "never_outside", "via"].contains(key) {
                let missing = entry.list(key).into_iter().filter(|region| !self.regions.contains(region));
                mistakes.extend(
                    missing.map(|region| (*key, unknown("region", &region, self.regions.iter().map(String::as_str)))),
                );
            }
        }
        mistakes
    }

    fn of_account(&self, name: &SettingName, entry: &SettingEntry, old: Option<&SettingEntry>) -> KeyMistakes {
        let (target, users, mut mistakes) = (&self.plan.target, &self.live.users, Vec::new());
        let other =
            if name.kind == SettingKind::Robot { SettingKind::Group } else { SettingKind::Robot }.named(&name.name);
        if users.contains_key(&name.name) || target.contains_key(&other) || self.live.entries.contains_key(&other) {
            mistakes.push(("", "another user, robot or group has this name".to_owned()));
        }
        for key in ["home", "certificate", "provider", "group"] {
            if old.is_some_and(|old| old.text(key) != entry.text(key)) {
                mistakes.push((key, format!("its {key} cannot change; use another name, or remove it first")));
            }
        }
        for member in entry.list("members").iter().filter(|member| !users.contains_key(*member)) {
            mistakes.push(("members", unknown("user", member, users.keys().map(String::as_str))));
        }
        let identities = entry.each("identity", identity);
        if identities.len() > WORKLOADS {
            mistakes.push(("identity", format!("give at most {WORKLOADS}")));
        }
        let issuers = identities.into_iter().map(|one| ("identity", one.provider));
        for (key, provider) in issuers.chain(entry.text("provider").map(|provider| ("provider", provider))) {
            match target.get(&SettingKind::Provider.named(&provider)) {
                None => mistakes.push((key, unknown("provider", &provider, names(target, SettingKind::Provider)))),
                Some(found) if key == "identity" && found.has("ldap") => {
                    mistakes.push((key, format!("{provider} issues no identity tokens")));
                }
                Some(_) => {}
            }
        }
        mistakes
    }

    fn of_role(&self, SettingName { prefix, name, .. }: &SettingName, role: Role) -> Option<String> {
        let (target, kinds) = (&self.plan.target, [SettingKind::Robot, SettingKind::Group]);
        let account = kinds.iter().find_map(|kind| target.get(&kind.named(name)));
        if account.is_none() && !self.live.users.contains_key(name) && BUILT_IN.iter().all(|(_, own)| own != name) {
            let known = kinds
                .into_iter()
                .flat_map(|kind| names(target, kind))
                .chain(self.live.users.keys().map(String::as_str));
            return Some(unknown("user, robot or group", name, known));
        }
        if role.is_of_cluster() && !prefix.as_str().is_empty() {
            return Some(r#"this role exists only on prefixes."""#.to_owned());
        }
        let home = account?.parsed("home", RepoPrefix::parse)?;
        (!home.contains(prefix)).then(|| format!("{name} can have roles only below its home {home}"))
    }

    /// The node refuses this too, but its dry run does not know the caches that the file adds or changes.
    fn of_public_prefix(&self, prefix: &RepoPrefix) -> Option<String> {
        let has_login = |cache: &SettingEntry| cache.has("credentials") || cache.has("credential_helper");
        let (name, _) = self.plan.target.iter().find(|(name, entry)| {
            let is_cache_below = name.kind == SettingKind::Upstream && prefix.contains(&name.prefix);
            is_cache_below && has_login(entry) && !entry.has("follow") && !entry.has("only")
        })?;
        Some(format!(
            "anyone could pull every image of the login of {name}; give that cache a key such as only = [\"*\"]"
        ))
    }

    fn of_gate(&self, name: &SettingName, entry: &SettingEntry, old: Option<&SettingEntry>) -> KeyMistakes {
        // A gate may keep a removed signer.
        let kept: Vec<String> = old.into_iter().flat_map(requirements).flat_map(|one| one.signers).collect();
        let (target, mut mistakes) = (&self.plan.target, Vec::new());
        for requirement in requirements(entry) {
            let key = if requirement.predicate_type.is_some() { "attested" } else { "signed_by" };
            for signer in requirement.signers {
                if signer_of(target, &name.prefix, &signer).is_none() && !kept.contains(&signer) {
                    let known = names(target, SettingKind::Signer)
                        .filter(|other| signer_of(target, &name.prefix, other).is_some());
                    mistakes.push((key, unknown("signer", &signer, known)));
                }
            }
        }
        if entry.has("tags") && entry.text("caches").as_deref() == Some("all") {
            mistakes
                .push(("tags", r#"a pull by digest has no tag; omit this key, or set caches = "moves""#.to_owned()));
        }
        let overlaps = |other: &RepoPrefix| other.contains(&name.prefix) || name.prefix.contains(other);
        if !entry.has("rehearse") && self.live.migrations.iter().any(overlaps) {
            mistakes.push(("", "no gate can be enforced during a migration; set rehearse = true".to_owned()));
        }
        mistakes
    }

    fn of_import(&self, name: &SettingName, entry: &SettingEntry) -> Option<String> {
        let cache = self.plan.wanted.get(&SettingKind::Upstream.at(&name.prefix, ""))?;
        let refusal = upstream(cache).check_import(&name.prefix, &import(entry)).err()?;
        // Otherwise the reader has reported it.
        (cache.has("url") && entry.has("from")).then(|| refusal.to_string())
    }

    fn of_downstream(&self, name: &SettingName, entry: &SettingEntry, old: Option<&SettingEntry>) -> Option<String> {
        if self.live.lacks_downstreams {
            return Some("the version of this node has no downstreams; upgrade the cluster".to_owned());
        }

        let is_changed = old.is_none_or(|old| old.values != entry.values);
        let is_cached = upstream_of(&self.plan.target, &name.prefix).is_some_and(|upstream| !upstream.has("follow"));
        (is_changed && is_cached).then(|| {
            "the tags of a cache are not sent; copy them to another prefix with `portolan image promote`".to_owned()
        })
    }

    fn is_admin(&self, entries: &SettingEntries, caller: &str) -> bool {
        let is_member = |name: &str| {
            let Some(group) = entries.get(&SettingKind::Group.named(name)).filter(|group| !group.has("disabled"))
            else {
                return false;
            };
            let is_reported = self.live.users.get(caller).is_some_and(|groups| groups.iter().any(|own| own == name));
            group.has("provider") && is_reported || group.list("members").iter().any(|member| member == caller)
        };
        entries.get(&SettingKind::Robot.named(caller)).is_none_or(|robot| !robot.has("disabled"))
            && names(entries, ADMIN).any(|holder| holder == caller || is_member(holder))
    }

    /// A cluster that its nodes have closed by `auth.mode` has no admin at first. A file cannot lock anybody out of it.
    fn awaits_first_admin(&self) -> bool {
        let [old, new] = [&self.plan.current, &self.plan.target]
            .map(|entries| entries.get(&SettingKind::Access.named("")).map(|access| &access.values));
        old == new && !self.plan.current.keys().any(|name| name.kind == ADMIN)
    }

    /// The cluster does not count groups, which can become empty. A new robot has no secret.
    fn has_lasting_admin(&self) -> bool {
        let target = &self.plan.target;
        target.iter().filter(|(role, entry)| role.kind == ADMIN && !entry.has("ends_at")).any(|(role, _)| {
            let name = SettingKind::Robot.named(&role.name);
            let existed = self.live.entries.contains_key(&name);
            let signs_in = |robot: &SettingEntry| existed || robot.has("identity") || robot.has("certificate");
            self.live.users.contains_key(&role.name)
                || target.get(&name).is_some_and(|robot| !robot.has("disabled") && signs_in(robot))
        })
    }

    fn check_limits(&self, problems: &mut FileProblems) {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for (name, entry) in &self.plan.target {
            let mut count = |what: &str, limit: usize| {
                let number = counts.entry(what.to_owned()).or_default();
                *number += 1;
                if *number == limit + 1 {
                    problems.add_at(name, entry, "", format_args!("the limit of {limit} {what} is exceeded"));
                }
            };
            match name.kind {
                SettingKind::Provider => count("providers", PROVIDERS),
                SettingKind::Signer => count("signers", SIGNERS),
                SettingKind::Gate => count("gates", GATES),
                SettingKind::Upstream => count("upstreams", MAX_UPSTREAMS),
                SettingKind::Downstream => count("downstreams", MAX_DOWNSTREAMS),
                SettingKind::Webhook => {
                    count("webhooks", MAX_WEBHOOKS);
                    count(&format!("webhooks of {}", name.prefix.as_argument()), MAX_PER_PREFIX);
                }
                SettingKind::Role(_) => count(&format!("roles of {}", name.name), GRANTS_PER_PRINCIPAL),
                _ => {}
            }
            if placement(entry) != RepoSettings::default() {
                count("prefixes with settings for copies and reads", POLICIES);
            }
            if lifecycle(entry) != LifecycleSettings::default() {
                count("prefixes with retention, immutable, quota or restore", LIFECYCLES);
            }
        }
    }
}

//! The work of an operator: accounts, providers, retention, the trash, holds, gates and webhooks.

use super::fixture::WITHIN;
use super::recording::RecordedCommand;
use portolan_chaos_tests::release_content::attach;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{AdminLogin, Cluster};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use reqwest::Method;
use serde_json::{Value, json};

/// Commands that change something, then those that show it. TEAM is a new name in each round, SECRET a file with
/// [`PROVIDER_SECRET`], and KEY one with the key that has signed `v1`. `_` stands for a space within an argument. No
/// node contacts the providers.
const COMMANDS: &[&str] = &[
    "user add TEAM-dev --secret",
    "user add TEAM-former --secret",
    "user set TEAM-former --disable",
    "robot add TEAM-ci --ttl 90d --networks 127.0.0.0/8",
    "robot add TEAM-leaked",
    "robot rotate TEAM-ci --overlap 7d",
    "secret add TEAM-dev --label laptop",
    "group add TEAM-staff",
    "group set TEAM-staff --add TEAM-dev,TEAM-former",
    "role grant TEAM TEAM-staff reader",
    "role grant TEAM TEAM-ci writer --ttl 90d",
    "role grant TEAM TEAM-leaked writer",
    "robot revoke TEAM-leaked",
    "provider set TEAM-ldap --ldap ldaps://127.0.0.1:1 --users ou=people,dc=corp --groups ou=groups,dc=corp \
     --bind-dn cn=search,dc=corp --bind-password-file SECRET --unchecked",
    "provider set TEAM-id --oidc https://127.0.0.1:1 --client-id portolan --client-secret-file SECRET \
     --groups-claim groups --unchecked",
    "group add TEAM-external --provider TEAM-id --group developers",
    "robot add TEAM-job --identity TEAM-id:project=1234",
    "repo set TEAM --retention expire_pr-*_older_14d --retention keep_v*_versions_5 --retention untagged_30d \
     --immutable v* --quota 2GB --restore 14d --yes",
    "image hold TEAM/app:v1 --as release --for 90d --reason in_use",
    "image hold TEAM/app:pr-1 --as review",
    "image release TEAM/app:pr-1 --as review",
    "image purge TEAM/app:leak --reason token --yes",
    "gc restore TEAM/app:restored",
    "cluster token --region us-east --ttl 7d",
    "cluster token ls",
    "cluster voters",
    "cluster trust status",
    "access",
    "user ls",
    "robot ls",
    "group ls",
    "secret ls TEAM-ci",
    "provider ls",
    "role ls TEAM",
    "role explain TEAM-ci push TEAM/app",
    "repo show TEAM/app",
    "repo usage TEAM",
    "image holds TEAM",
    "gc explain TEAM/app:pr-1",
    "gc explain TEAM/app:trashed",
    "gc restore TEAM/app:trashed --dry-run",
    "gc status",
    "scrub",
    "audit verify",
    // From 0.3 on.
    "repo set TEAM/leased --tag-reads local --blob-checks regional",
    "repo set TEAM/imported --retention keep_whole_images --retention untagged_30d --yes",
    "webhook set TEAM ci --url http://127.0.0.1:1/hook --tags v*",
    "webhook pause TEAM ci",
    "webhook set TEAM former --url http://127.0.0.1:1/hook --format chat",
    "webhook pause TEAM former",
    "webhook resume TEAM former",
    "webhook rm TEAM former",
    "signer set TEAM release --key KEY",
    "signer set TEAM former --key KEY",
    "signer rm TEAM former",
    "gate set TEAM/prod --signed-by release",
    "gate set TEAM/former --signed-by release --rehearse",
    "gate rm TEAM/former",
    "image promote TEAM/app:v1 TEAM/prod/app:v1 TEAM/app:v1 TEAM/prod/app:stable",
    "image promote TEAM/app:pr-1 TEAM/prod/app:hotfix --override an_outage",
    "image quarantine TEAM/prod/app:hotfix --reason a_backdoor --yes",
    "scan exception set TEAM CVE-2099-0001 --for 30d --reason not_reachable",
    "scan exception set TEAM CVE-2099-0002 --for 30d --reason not_reachable",
    "scan exception rm TEAM CVE-2099-0002",
    "webhook ls TEAM",
    "webhook log TEAM ci",
    "signer ls TEAM",
    "gate ls TEAM",
    "image verify TEAM/prod/app:v1",
    "image quarantined TEAM",
    "scan exception ls TEAM",
    // From 0.4 on.
    "gate set TEAM/prod --merge --enforce",
    "signer set TEAM release --merge",
    "webhook set TEAM ci --merge --tags v*,stable",
    "image promote TEAM/app:v1 TEAM/spare:first TEAM/app:v1 TEAM/spare:second",
    "tag rm TEAM/spare:first --yes",
    "image purge TEAM/spare:second --reason token --dry-run",
    "image rm TEAM/spare:second --yes",
    // From 0.5 on.
    "image restore TEAM/spare:second",
    "image ls TEAM/app",
    "robot add TEAM-deploy --home TEAM --role reader",
    "group show TEAM-staff",
    "whoami",
];
/// Options that `CHANGELOG.md` asks operators to add to these commands. The recordings name a command without them.
const UPGRADE_STEPS: [(&str, &str); 1] = [("image quarantine TEAM/prod/app:hotfix", "--prefix TEAM/prod/app")];
const PROVIDER_SECRET: &str = "the secret of a recorded provider";

/// The user that [`add_admin`] creates.
pub(super) fn admin() -> AdminLogin {
    AdminLogin { name: "operator".to_owned(), secret: "correct horse battery".to_owned() }
}

/// Creates a user with a password and all rights, and signs in as this user.
pub(crate) async fn add_admin(cluster: &mut Cluster) -> Result<()> {
    let AdminLogin { name, secret } = admin();
    let (status, text) =
        cluster.request(0, Method::POST, "users", Some(&json!({"name": name, "password": secret}))).await?;
    assert!(status.is_success(), "{text}");
    cluster.command(0, &["role", "grant", "", &name, "admin"]).await?;
    cluster.sign_in(admin());
    Ok(())
}

/// The commands of one round, each with its output.
pub(crate) struct Round(Vec<(&'static str, Value)>);

impl Round {
    /// Pushes and deletes images below the new prefix `team`, and runs all commands for it at a node.
    pub(crate) async fn run(cluster: &Cluster, at: usize, team: &str) -> Result<Self> {
        Self::run_only(cluster, at, team, |_| true).await
    }

    pub(super) async fn run_only(
        cluster: &Cluster,
        at: usize,
        team: &str,
        is_wanted: fn(&str) -> bool,
    ) -> Result<Self> {
        let registry = cluster.admin_registry(at, WITHIN);
        let repo = format!("{team}/app");
        for tag in ["v1", "pr-1", "leak", "trashed", "restored"] {
            let image = Image::seeded(seed_of(&format!("{repo}:{tag}")), &[700]);
            registry.push(&repo, tag, &image).await?;
            if ["trashed", "restored"].contains(&tag) {
                let url =
                    format!("http://{}/v2/{repo}/manifests/{}", cluster.nodes()[at].registry, image.manifest.digest);
                let AdminLogin { name, secret } = admin();
                http_client().delete(url).basic_auth(name, Some(secret)).send().await?.error_for_status()?;
            }
        }

        let key = CosignKey::generate();
        let released = Image::seeded(seed_of(&format!("{repo}:v1")), &[700]).manifest;
        attach(&registry, &repo, &released.digest, &key.bundle(&released.digest, SIGNATURE)).await?;

        let secret = tempfile::NamedTempFile::new()?;
        let key_file = tempfile::NamedTempFile::new()?;
        std::fs::write(&secret, PROVIDER_SECRET)?;
        std::fs::write(&key_file, key.public())?;

        let argument = |word: &str| match word {
            "SECRET" => secret.path().display().to_string(),
            "KEY" => key_file.path().display().to_string(),
            word => word.replace("TEAM", team).replace('_', " "),
        };
        let mut outputs = Vec::new();
        for line in COMMANDS.iter().copied().filter(|line| is_wanted(line)) {
            let steps = UPGRADE_STEPS.iter().filter(|(command, _)| line.starts_with(command));
            let words = line.split(' ').chain(steps.flat_map(|(_, options)| options.split(' ')));
            let arguments: Vec<String> = words.map(argument).collect();
            let output = cluster.portolan(at, &arguments.iter().map(String::as_str).collect::<Vec<_>>()).await?;
            // Some fields have the name of a prefix, which differs between the rounds.
            let output = output.to_string().replace(&format!("\"{team}\":"), "\"TEAM\":");
            outputs.push((line, serde_json::from_str(&output)?));
        }
        Ok(Self(outputs))
    }

    /// A text in the output of the first command that begins with these words.
    pub(super) fn printed(&self, words: &str, field: &str) -> Result<String> {
        let output = self.0.iter().find(|(line, _)| line.starts_with(words));
        let text = output.and_then(|(_, output)| output[field].as_str());
        Ok(text.ok_or_else(|| format!("`{words}` has printed no {field}"))?.to_owned())
    }

    pub(super) fn calls(&self) -> Vec<RecordedCommand> {
        self.0.iter().map(|(line, output)| RecordedCommand::of(line, output)).collect()
    }
}

/// Each image has its own blobs, so that a purge removes them.
pub(super) fn seed_of(image: &str) -> u64 {
    image.bytes().fold(0, |seed, byte| seed.wrapping_mul(131).wrapping_add(byte.into()))
}

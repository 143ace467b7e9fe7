//! The way of an operator from an open cluster to access control, with the commands of `docs/access.md`.

use crate::operator_cli::{CommandOutput, program, run};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use serde_json::json;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use tempfile::TempDir;

const PASSWORD: &str = "correct horse";
/// Prints the login of alice, as a credential helper does that stores the logins of docker.
const HELPER: &str = "#!/bin/sh\nread -r host\n\
    printf '{\"ServerURL\":\"%s\",\"Username\":\"alice\",\"Secret\":\"correct horse\"}' \"$host\"\n";

/// An operator with a home folder of their own.
struct Operator<'a> {
    cluster: &'a Cluster,
    home: TempDir,
}

impl Operator<'_> {
    /// Runs a command at a node, with this standard input and these variables.
    async fn run(&self, at: usize, line: &str, input: &str, variables: &[(&str, &str)]) -> Result<CommandOutput> {
        let server = self.cluster.nodes()[at].registry.as_str();
        self.run_line(&format!("{line} --server {server}"), input, variables).await
    }

    /// Like [`Self::run`], without adding `--server`.
    async fn run_line(&self, line: &str, input: &str, variables: &[(&str, &str)]) -> Result<CommandOutput> {
        let words: Vec<&str> = line.split(' ').collect();
        let file = self.home.path().join("input");
        fs::write(&file, input)?;
        let path = format!("{}:{}", self.home.path().display(), std::env::var("PATH").unwrap_or_default());
        let mut command = program(&words);
        command.env("DOCKER_CONFIG", self.home.path()).env("PATH", path).envs(variables.iter().copied());
        command.stdin(File::open(file)?);
        run(command).await
    }

    /// Runs a command with the login that docker has stored.
    async fn signed_in(&self, at: usize, line: &str) -> Result<CommandOutput> {
        self.run(at, line, "", &[]).await
    }

    /// Stores a login as `docker login` does with a credential helper.
    fn log_in_with_docker(&self) -> Result<()> {
        let helper = self.home.path().join("docker-credential-test");
        fs::write(&helper, HELPER)?;
        fs::set_permissions(helper, Permissions::from_mode(0o755))?;
        Ok(fs::write(self.home.path().join("config.json"), r#"{"credsStore":"test"}"#)?)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_closes_an_open_cluster() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient_with_changes()).await?;
    let operator = Operator { cluster: &cluster, home: tempfile::tempdir()? };
    // On the machine of a node, its admin token permits the first change.
    let data = cluster.nodes()[0].data.display().to_string();
    let own_machine = [("PORTOLAN_NODE_DATA_DIR", data.as_str())];
    let line = "user add alice --role admin --password-stdin";
    let created = operator.run(0, line, &format!("{PASSWORD}\n"), &own_machine).await?.success_output()?;
    assert_eq!(created, "created user alice\nalice is admin\n");
    operator.log_in_with_docker()?;

    let robot = operator.signed_in(1, "robot add ci --json").await?.json()?;
    let secret = robot["secret"].as_str().ok_or("no secret")?;
    operator.signed_in(2, "role grant team/app ci writer").await?.success_output()?;
    let enforced = operator.signed_in(0, "access enforce --json").await?.json()?;
    assert_eq!((&enforced["access"]["mode"], &enforced["unconfirmed"]), (&json!("enforce"), &json!([])));

    let stranger = [("DOCKER_CONFIG", "/nonexistent")];
    let refused = operator.run(2, "cluster status", "", &stranger).await?;
    assert!(refused.code == Some(1) && refused.stderr.contains("requires credentials"), "{}", refused.stderr);
    let status = operator.run(0, "cluster status --json", "", &[stranger[0], own_machine[0]]).await?;
    assert!(status.stdout.contains("cluster_id"), "the admin token of the node: {}", status.stderr);

    let image = Image::seeded(1, &[50_000]);
    let ci = |node: usize, secret: &str| cluster.registry(node).with_login("ci", secret);
    ci(0, secret).push("team/app", "v1", &image).await?;
    ci(2, secret).pull_and_compare("team/app", "v1", &image).await?;
    assert!(cluster.registry(2).manifest("team/app", "v1").await.is_err(), "nobody may pull without credentials");
    let explained = operator.signed_in(1, "role explain ci push team/app").await?.success_output()?;
    assert!(explained.starts_with("yes: ") && explained.contains("granted by alice"), "{explained}");

    apply_roles(&operator).await?;

    let rotated = operator.signed_in(1, "robot rotate ci --overlap 1h --json").await?.json()?;
    let new = rotated["secret"].as_str().ok_or("no secret")?;
    for secret in [secret, new] {
        ci(0, secret).manifest("team/app", "v1").await?;
    }
    let elsewhere = operator.signed_in(1, "secret add ci --networks 203.0.113.0/24 --json").await?.json()?;
    let elsewhere = elsewhere["secret"].as_str().ok_or("no secret")?;
    assert!(ci(2, elsewhere).manifest("team/app", "v1").await.is_err(), "this machine is in another network");
    let revoked = operator.signed_in(1, "robot revoke ci").await?.success_output()?;
    assert_eq!(revoked, "all secrets of ci are refused everywhere\n");
    for (node, secret) in [(0, secret), (1, new), (2, new)] {
        assert!(ci(node, secret).manifest("team/app", "v1").await.is_err(), "node {node} accepts a revoked secret");
    }
    import_and_remove(&operator).await?;
    drop(operator);
    cluster.stop().await?;
    Ok(())
}

/// Commands in the order in which they run while a node is down, each with its exit code.
const WHILE_A_NODE_IS_DOWN: [(&str, i32); 27] = [
    ("robot add ci --role reader:team", 0),
    ("role grant team ci writer --ttl 2h", 0),
    ("role grant team ci writer", 0),
    ("role grant team ci writer --ttl 1h", 1),
    ("role revoke team ci writer", 1),
    ("role apply roles.json --prune team", 1),
    ("robot rotate ci --overlap 1h", 1),
    ("robot rotate ci --json", 1),
    ("secret rm ci 3", 1),
    ("robot revoke ci", 1),
    ("settings apply grants.toml --yes", 0),
    ("settings apply disables.toml --yes", 1),
    ("robot set ci --enable", 0),
    ("robot rm ci", 1),
    ("user add bob", 0),
    ("group add devs", 0),
    ("group set devs --add bob", 0),
    ("group set devs --remove bob", 1),
    ("group rm devs", 1),
    ("user set bob --password-stdin", 1),
    ("user set bob --disable", 1),
    ("provider set id --oidc https://127.0.0.1:1 --unchecked", 0),
    ("provider rm id", 1),
    ("user add root --role admin", 0),
    ("access rotate-keys", 0),
    ("access rotate-keys --now", 1),
    ("access enforce", 1),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_takes_access_away_fails_and_names_the_node_that_has_not_confirmed_it() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient_with_changes()).await?;
    cluster.kill(2).await?;
    let operator = Operator { cluster: &cluster, home: tempfile::tempdir()? };
    let data = cluster.nodes()[0].data.display().to_string();
    let down = &cluster.nodes()[2].name;
    let files = [
        ("roles.json", r#"{"grants": []}"#),
        ("grants.toml", "version = 1\nprefixes.team.roles.reader = ['ci']"),
        ("disables.toml", "version = 1\nrobots.ci = { home = 'team', disabled = true }"),
    ];

    for (line, code) in WHILE_A_NODE_IS_DOWN {
        let mut line = line.to_owned();
        for (name, text) in files {
            let path = operator.home.path().join(name);
            fs::write(&path, text)?;
            line = line.replace(name, &path.display().to_string());
        }

        let output = operator.run(0, &line, PASSWORD, &[("PORTOLAN_NODE_DATA_DIR", &data)]).await?;
        let is_named = output.stderr.contains(&format!("{down} may still permit the previous access"));
        assert_eq!((output.code, is_named), (Some(code), code == 1), "{line}: {}{}", output.stdout, output.stderr);
    }
    Ok(())
}

/// Replaces the roles below a prefix by those in a file, which an editor on Windows has saved.
async fn apply_roles(operator: &Operator<'_>) -> Result<()> {
    const NOTHING: &str = "nothing to change: the cluster has these roles\n";
    let file = operator.home.path().join("roles.json");
    let apply = format!("role apply {} --prune team", file.display());
    fs::write(&file, operator.signed_in(0, "role ls --json").await?.success_output()?)?;
    assert_eq!(operator.signed_in(1, &apply).await?.success_output()?, NOTHING);
    let role = r#"{"prefix": "team", "principal": "ci", "role": "reader"}"#;
    fs::write(&file, format!("\u{feff}{{\"grants\": [\r\n{role}\r\n]}}\r\n"))?;
    let difference = "+ ci is reader of team\n- ci is writer of team/app\n";
    for (arguments, end) in
        [(" --dry-run", "would grant 1 and revoke 1; nothing was changed"), ("", "granted 1, revoked 1")]
    {
        let changed = operator.signed_in(2, &format!("{apply}{arguments}")).await?.success_output()?;
        assert_eq!(changed, format!("{difference}{end}\n"));
    }
    assert_eq!(operator.signed_in(0, &apply).await?.success_output()?, NOTHING);
    fs::write(&file, format!("{{\"grants\": [\n{}\n]}}", role.replace("\"ci\"", "\"nobody\"")))?;
    let refused = operator.signed_in(0, &apply).await?;
    assert!(refused.code == Some(2) && refused.stderr.contains("line 2: there is no"), "{}", refused.stderr);
    Ok(())
}

/// Imports the users of an htpasswd file. One of them has a form of password that cuts at 8 characters.
async fn import_and_remove(operator: &Operator<'_>) -> Result<()> {
    let file = operator.home.path().join("users.htpasswd");
    fs::write(&file, "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\neve:rqXexS6ZhobKA\n")?;
    let imported = operator.signed_in(0, &format!("user import {}", file.display())).await?;
    assert_eq!(imported.code, Some(1), "{}", imported.stderr);
    assert!(imported.stdout.starts_with("imported 1 user\nline 2 (eve): "), "{}", imported.stdout);
    let bob = [("PORTOLAN_USER", "bob"), ("PORTOLAN_PASSWORD", "password")];
    let question = "role explain bob pull team/app";
    let answer = operator.run(2, question, "", &bob).await?;
    assert!(answer.code == Some(1) && answer.stdout.starts_with("no: "), "{}{}", answer.stdout, answer.stderr);
    operator.signed_in(1, "user rm bob").await?.success_output()?;
    let removed = operator.run(2, question, "", &bob).await?;
    assert!(removed.stderr.contains("\n  bob: "), "the error names the user: {}", removed.stderr);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_of_the_last_login_gets_no_change_for_another_registry() -> Result<()> {
    let mut cluster = Cluster::start(Options { regions: vec!["eu"], ..Options::patient_with_changes() }).await?;
    let operator = Operator { cluster: &cluster, home: tempfile::tempdir()? };
    let data = cluster.nodes()[0].data.display().to_string();
    let line = "user add alice --role admin --password-stdin";
    operator.run(0, line, PASSWORD, &[("PORTOLAN_NODE_DATA_DIR", &data)]).await?.success_output()?;
    operator.run(0, "login --user alice --password-stdin", PASSWORD, &[]).await?.success_output()?;
    cluster.registry(0).push("team/app", "v1", &Image::seeded(1, &[1_000])).await?;

    for (line, input, expected) in [
        ("image hold other.example:5000/team/app:v1 --as prod", "", "your last login was at"),
        ("image hold Other.Example/team/app:v1 --as prod", "", "your last login was at"),
        ("image hold other.example/team/app:v1 --as prod", "", "unknown  1 image"),
        ("image hold - --as prod", "other.example:5000/team/app:v1 other.example/team/app:v1", "unknown  2 images"),
        ("image promote other.example:5000/team/app:v1 team/app:v2", "", "your last login was at"),
        ("image promote other.example/team/app:v1 team/app:v2", "", "other.example/team/app"),
        ("image promote team/app:v1 other.example/team/app:v2", "", "your last login was at"),
        ("image rm other.example:5000/team/app:v1 --yes", "", "give --server other.example:5000"),
    ] {
        let CommandOutput { code, stdout, stderr } = operator.run_line(line, input, &[]).await?;
        assert!(code != Some(0) && format!("{stdout}{stderr}").contains(expected), "{line}: {stdout}{stderr}");
    }
    assert_eq!(operator.run_line("image holds", "", &[]).await?.success_output()?, "no holds\n");

    // With `--server`, the host may be another address of the cluster.
    operator.run(0, "image hold - --as prod", "other.example:5000/team/app:v1", &[]).await?.success_output()?;
    let own = format!("{}/team/app:v1", cluster.nodes()[0].registry);
    operator.run_line("image hold - --as prod", &own, &[]).await?.success_output()?;
    drop(operator);
    cluster.stop().await?;
    Ok(())
}

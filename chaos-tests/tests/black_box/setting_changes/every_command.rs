//! Every `set` keeps the options that it omits, prints `old -> new`, and undoes no change of a concurrent one.

use super::changes;
use crate::operator_cli::{CommandOutput, portolan, program, run};
use crate::scanning::fixtures::{database, java_database, push};
use portolan_signing_fixtures::{CosignKey, SigstoreInstance};
use portolan_test_kit::Result;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, KEY_FILE, MasterKeyFile, Options};
use std::collections::BTreeSet;
use tempfile::TempDir;

const MANUAL: &str = include_str!("../../../../docs/commands.md");
/// Number of times that the changes of a command run concurrently.
const ROUNDS: usize = 3;

/// In its texts, `FILES` stands for a folder, `OTHER` for the address of another registry, and `BUCKET` for a bucket.
struct SetCommand {
    subject: &'static str,
    /// The options of the first command, which the later ones omit.
    first: &'static str,
    /// Independent changes: the options that make each one, the options that undo it, and the end of its only line.
    changes: &'static [[&'static str; 3]],
}

const COMMANDS: &[SetCommand] = &[
    SetCommand {
        subject: "scan enable",
        first: "--database tools:one --java-database tools:java --exclude a",
        changes: &[
            ["--database tools:two", "--database tools:one", "tools:one -> tools:two"],
            ["--exclude b", "--exclude a", "a -> b"],
        ],
    },
    SetCommand {
        subject: "scan exception set tools CVE-2099-0001 --for 1h",
        first: "--reason a",
        // Each command also moves the end.
        changes: &[],
    },
    SetCommand {
        subject: "signer set tools ci",
        first: "--issuer https://a.invalid --identity a --trusted-root FILES/root",
        changes: &[
            ["--identity b", "--identity a", "a -> b"],
            ["--issuer https://b.invalid", "--issuer https://a.invalid", "https://a.invalid -> https://b.invalid"],
        ],
    },
    SetCommand {
        subject: "gate set tools",
        first: "--signed-by ci --tags v* --deny-severity high --include-unfixed --max-database-age none",
        changes: &[
            ["--tags r*", "--tags v*", "v* -> r*"],
            ["--deny-severity low", "--deny-severity high", "high -> low"],
        ],
    },
    SetCommand {
        subject: "upstream set hub",
        first: "--url http://OTHER --only library/* --via eu --check 1h --keep 9d",
        changes: &[["--check 2h", "--check 1h", "1h -> 2h"], ["--keep 8d", "--keep 9d", "9d -> 8d"]],
    },
    SetCommand {
        subject: "upstream import hub",
        first: "--from FILES/images --every 1h",
        changes: &[
            ["--every 2h", "--every 1h", "1h -> 2h"],
            ["--from FILES/other-images", "--from FILES/images", "library/app -> library/other"],
        ],
    },
    SetCommand {
        subject: "downstream set out copy",
        first: "--url http://OTHER/copy --tags v* --only a --rate 1MB --no-attachments",
        changes: &[["--only b", "--only a", "a -> b"], ["--rate 2MB", "--rate 1MB", "1MB -> 2MB"]],
    },
    SetCommand {
        subject: "webhook set out ci",
        first: "--url http://OTHER/hook --tags v* --on tag.deleted --via eu",
        changes: &[
            ["--tags r*", "--tags v*", "v* -> r*"],
            ["--format chat", "--format cloudevents", "cloudevents -> chat"],
        ],
    },
    SetCommand {
        subject: "provider set id --unchecked",
        first: "--oidc https://OTHER --client-id a --require hd=example.org --audience a --groups-claim a",
        changes: &[["--audience b", "--audience a", "a -> b"], ["--groups-claim b", "--groups-claim a", "a -> b"]],
    },
    SetCommand {
        subject: "repo set team",
        first: "--copies 1 --immutable v* --quota 1GB --restore 9d",
        changes: &[["--immutable r*", "--immutable v*", "v* -> r*"], ["--restore 8d", "--restore 9d", "9 d -> 8 d"]],
    },
    SetCommand {
        subject: "bandwidth set",
        first: "9GB",
        changes: &[
            ["1GB --class pull", "none --class pull", "(none) -> 1GB/s"],
            ["2GB --class repair", "none --class repair", "(none) -> 2GB/s"],
        ],
    },
    SetCommand {
        subject: "access open",
        first: "--cut-off-limit 9d",
        changes: &[["--cut-off-limit 8d", "--cut-off-limit 9d", "9 d -> 8 d"]],
    },
    SetCommand { subject: "user set ann", first: "--enable", changes: &[["--disable", "--enable", "-> disabled"]] },
    SetCommand {
        subject: "robot set ci",
        first: "--identity id:ref=a",
        changes: &[
            ["--disable", "--enable", "enabled -> disabled"],
            ["--identity id:ref=b", "--identity id:ref=a", "id:ref=a -> id:ref=b"],
        ],
    },
    SetCommand {
        subject: "group set ops",
        first: "--add ann",
        changes: &[["--add bob", "--remove bob", "ann -> ann; bob"], ["--add eve", "--remove eve", "ann -> ann; eve"]],
    },
    SetCommand {
        subject: "storage set eu --bucket BUCKET",
        first: "ACCESS --bucket-region us-east-1",
        changes: &[
            ["--redirect on", "--redirect off", "(none) -> (on)"],
            ["--ca-file FILES/ca", "--ca-file /dev/null", ")"],
        ],
    },
    SetCommand {
        subject: "cluster encryption set --yes",
        first: "backups",
        changes: &[["none", "backups", "backups -> (none)"]],
    },
];

/// A cluster with everything that the commands name.
struct SetScene {
    cluster: Cluster,
    other: Cluster,
    files: TempDir,
    _master_key: MasterKeyFile,
}

impl SetScene {
    async fn start() -> Result<Self> {
        let master_key = MasterKeyFile::create()?;
        let mut options = Options { regions: vec!["eu"], ..Options::patient() };
        options.environment.push((KEY_FILE, master_key.path().to_owned()));
        let other = Options { regions: vec!["eu"], ..Options::patient() };
        let (cluster, other) = tokio::try_join!(Cluster::start(options), Cluster::start(other))?;

        let files = TempDir::new()?;
        let authority = portolan_signing_fixtures::notation::NotationKey::authority("root").self_signed();
        std::fs::write(files.path().join("ca"), authority.certificate().pem())?;
        std::fs::write(files.path().join("key"), CosignKey::generate().public())?;
        std::fs::write(files.path().join("root"), SigstoreInstance::new("own").trusted_root())?;
        std::fs::write(files.path().join("images"), "library/app")?;
        std::fs::write(files.path().join("other-images"), "library/other")?;
        std::fs::write(files.path().join("login"), "name:secret")?;
        Ok(Self { cluster, other, files, _master_key: master_key })
    }

    async fn output(&self, line: &str) -> Result<CommandOutput> {
        let node = &self.cluster.nodes()[0];
        let line = format!("{line} --server {} --token-file {}/admin.token", node.registry, node.data.display());
        let line = line.replace("OTHER", &self.other.nodes()[0].registry);
        let line = line.replace("FILES", &self.files.path().to_string_lossy());
        portolan(&Vec::from_iter(line.split_whitespace())).await
    }

    async fn run(&self, line: &str) -> Result<CommandOutput> {
        let output = self.output(line).await?;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
        Ok(output)
    }

    /// Runs commands concurrently. Each one that succeeds has to remain, so that its repetition changes nothing.
    async fn race(&self, lines: &[String]) -> Result<()> {
        let outputs = futures::future::try_join_all(lines.iter().map(|line| self.output(line))).await?;
        assert!(lines.is_empty() || outputs.iter().any(|output| output.code == Some(0)), "{lines:?}");

        for (line, output) in lines.iter().zip(outputs) {
            if output.code == Some(0) {
                assert_eq!(changes(&self.run(line).await?), [""; 0], "{line} was lost");
            } else {
                assert!(output.code == Some(1) && output.stderr.contains(" changed "), "{line}: {}", output.stderr);
            }
        }
        Ok(())
    }

    async fn walk(&self, subject: &str, first: &str, own: &[[&str; 3]]) -> Result<()> {
        self.run(&format!("{subject} {first}")).await?;

        for [change, undo, end] in own {
            let output = self.run(&format!("{subject} {change}")).await?;
            assert!(matches!(changes(&output)[..], [line] if line.ends_with(end)), "{subject}: {}", output.stdout);
            self.run(&format!("{subject} {undo}")).await?;
        }

        for _ in 0..ROUNDS {
            self.race(&Vec::from_iter(own.iter().map(|[change, ..]| format!("{subject} {change}")))).await?;
            for [_, undo, _] in own {
                self.run(&format!("{subject} {undo}")).await?;
            }
        }

        let again = self.run(&format!("{subject} {first}")).await?;
        assert!(changes(&again).iter().all(|line| line.starts_with("until") || line.contains("(new secret)")));
        Ok(())
    }
}

/// The commands of the manual that are named `set`, or have the option `--merge`.
fn commands_without_rows() -> BTreeSet<&'static str> {
    let sections = MANUAL.split("\n### ").skip(1).filter_map(|section| section.split_once('\n'));
    let names = sections.filter(|(name, text)| name.ends_with(" set") || text.contains("| `--merge` |"));
    names.map(|(name, _)| name).filter(|name| !COMMANDS.iter().any(|row| row.subject.starts_with(name))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_set_keeps_omitted_options_and_the_changes_of_a_concurrent_one() -> Result<()> {
    assert_eq!(commands_without_rows(), BTreeSet::new());
    let scene = SetScene::start().await?;
    for (name, image) in [("tools:one", database(1)?), ("tools:two", database(2)?), ("tools:java", java_database()?)] {
        push(&scene.cluster, name, &image).await?;
    }
    for line in ["user add ann", "user add bob", "user add eve", "robot add ci", "group add ops"] {
        scene.run(line).await?;
    }

    let minio = Minio::start_or_skip("storage set").await?;
    for SetCommand { subject, first, changes } in COMMANDS {
        match &minio {
            Some(minio) => {
                let access = minio.arguments("eu")[2..].join(" ");
                scene
                    .walk(&subject.replace("BUCKET", &Minio::url("eu")), &first.replace("ACCESS", &access), changes)
                    .await?;
            }
            None if subject.contains("BUCKET") => {}
            None => scene.walk(subject, first, changes).await?,
        }
    }

    let renewed = scene.run("scan exception set tools CVE-2099-0001 --for 2h --reason b").await?;
    assert!(changes(&renewed).contains(&"--reason: a -> b"), "{}", renewed.stdout);

    for number in 0..ROUNDS {
        let create = |option| format!("gate set tools/{number} {option}");
        scene.race(&["--signed-by ci", "--deny-severity high"].map(create)).await?;

        // The second command writes the limit back that it has read.
        scene.race(&[format!("access open --cut-off-limit {}d", number + 1), "access open".to_owned()]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_command_leaves_a_protection_off_by_accident() -> Result<()> {
    let scene = SetScene::start().await?;
    let moved = scene.other.nodes()[0].registry.replace("127.0.0.1", "localhost");

    for (line, code, text) in [
        ("upstream set hub", 2, "give --url"),
        ("webhook set hub ci", 2, "give --url"),
        ("signer set / a --issuer https://a.invalid", 2, "--identity"),
        ("gate set hub --signed-by a --include-unfixed", 2, "give --deny-severity"),
        ("upstream set hub --url http://OTHER --credentials-file FILES/login", 0, ""),
        (&format!("upstream set hub --url http://{moved}"), 0, "--credentials-file: (secret) -> (none)"),
        ("gate set hub --deny-severity high", 0, "at most 30d  moves"),
        ("gate set hub --rehearse", 2, "--yes"),
        ("gate set hub --replace --min-age 1d --rehearse", 2, "--yes"),
        ("gate set hub --rehearse --yes", 0, "no longer enforced"),
        ("gate set hub --min-age 1d", 2, "add --enforce"),
        ("gate set hub --min-age 1d --rehearse", 0, "--min-age: (none) -> 1d"),
        ("gate set hub --enforce", 0, "--rehearse: (on) -> (none)"),
        ("client-config podman --mirror docker.io=hub", 0, "location = \"docker.io\""),
        ("gate set hub --caches all", 0, "moves -> all"),
        ("client-config podman --mirror docker.io=hub", 0, "no fallback to docker.io"),
        ("client-config podman --mirror docker.io=hub --fallback", 0, "location = \"docker.io\""),
    ] {
        let output = scene.output(line).await?;
        let said = output.stdout + &output.stderr;
        assert!(output.code == Some(code) && said.contains(text), "{line}: {:?} {said}", output.code);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_cannot_see_the_gates_of_a_cache_writes_no_fallback() -> Result<()> {
    let cluster = Cluster::start(Options { regions: vec!["eu"], access: true, ..Options::patient() }).await?;
    let server = cluster.nodes()[0].registry.as_str();

    for (prefix, falls_back) in [("hub", true), ("team", false)] {
        let secret = cluster.add_robot(0, prefix, prefix, "reader").await?;
        let mut command = program(&["client-config", "podman", "--mirror", "docker.io=hub", "--server", server]);
        command.env("PORTOLAN_USER", prefix).env("PORTOLAN_PASSWORD", secret);

        let script = run(command).await?.success_output()?;

        assert_eq!(script.contains("location = \"docker.io\""), falls_back, "{prefix}: {script}");
    }
    Ok(())
}

//! Each command that changes a setting keeps the omitted options, and says what `--replace` drops.

mod every_command;

use crate::operator_cli::{CommandOutput, portolan};
use crate::scanning::fixtures::{database, java_database, push};
use portolan_signing_fixtures::notation::NotationKey;
use portolan_signing_fixtures::{CosignKey, SigstoreInstance};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use tempfile::TempDir;

/// In its texts, `FILES` stands for a folder, and `OTHER` for the address of another registry.
struct ReplacingCommand {
    subject: &'static str,
    required: &'static str,
    protections: &'static str,
    /// Parts of the warnings when these end.
    named: &'static [&'static str],
    /// Another option, and the only line about changes for it.
    merged: [&'static str; 2],
}

const COMMANDS: [ReplacingCommand; 9] = [
    ReplacingCommand {
        subject: "gate set tools",
        required: "--deny-severity critical",
        protections: "--signed-by release --attested urn:tested=release --include-unfixed --max-database-age 7d",
        named: &["--signed-by release", "urn:tested", "--include-unfixed", "7d", "high -> critical"],
        merged: ["--deny-severity high", "--deny-severity: critical -> high"],
    },
    ReplacingCommand {
        subject: "signer set tools ci",
        required: "--issuer https://id.invalid --identity one",
        protections: "--trusted-root FILES/root",
        named: &["public instance"],
        merged: ["--identity two", "--identity: one -> two"],
    },
    ReplacingCommand {
        subject: "signer set tools notation",
        required: "--certificates FILES/der --subject *",
        protections: "--timestamp-ca FILES/ca",
        named: &["--timestamp-ca", "O=Example -> *"],
        merged: ["--subject C=DE,ST=Berlin,O=Example", "--subject: * -> C=DE,ST=Berlin,O=Example"],
    },
    ReplacingCommand {
        subject: "scan enable",
        required: "--database tools:one",
        protections: "--java-database tools:java --exclude scratch",
        named: &["tools:java", "scratch"],
        merged: ["--database tools:two", "--database: tools:one -> tools:two"],
    },
    ReplacingCommand {
        subject: "upstream set hub",
        required: "--url http://OTHER",
        protections: "--only library/* --via eu --mirror-of docker.io --ca-file FILES/ca --keep 90d",
        named: &["library/*", "--via eu", "docker.io", "--ca-file", "90d"],
        merged: ["--check 1h", "--check: 5m -> 1h"],
    },
    ReplacingCommand {
        subject: "downstream set tools copy",
        required: "--url http://OTHER/copy",
        protections: "--only app --tags v* --via eu --ca-file FILES/ca",
        named: &["--only app", "--tags v*", "--via eu", "--ca-file", "--rate"],
        merged: ["--rate 2MB", "--rate: (none) -> 2MB"],
    },
    ReplacingCommand {
        subject: "webhook set tools ci",
        required: "--url http://OTHER/hook",
        protections: "--tags v* --on tag.deleted --via eu --ca-file FILES/ca",
        named: &["--tags v*", "tag.deleted", "--via eu", "--ca-file"],
        merged: ["--format chat", "--format: cloudevents -> chat"],
    },
    ReplacingCommand {
        subject: "provider set id --unchecked",
        required: "--oidc https://OTHER --client-id portolan",
        protections: "--require hd=example.org --audience prod",
        named: &["hd=example.org", "prod -> portolan"],
        merged: ["--groups-claim teams", "--groups-claim: (none) -> teams"],
    },
    ReplacingCommand {
        subject: "provider set corp --unchecked",
        required: "--ldap ldaps://OTHER --users dc=corp --ca-file FILES/ca",
        protections: "--users-filter (&(uid={name})(ou=staff)) --groups ou=teams",
        named: &["ou=staff", "ou=teams"],
        merged: ["--name-attribute cn", "--name-attribute: uid -> cn"],
    },
];

fn changes(output: &CommandOutput) -> Vec<&str> {
    output.stdout.lines().filter(|line| line.contains(" -> ")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_names_what_it_drops_and_a_merge_keeps_it() -> Result<()> {
    let start = || Cluster::start(Options { regions: vec!["eu"], ..Options::patient() });
    let (cluster, other, files) = (start().await?, start().await?, TempDir::new()?);
    let root = NotationKey::authority("root").self_signed();
    std::fs::write(files.path().join("der"), root.certificate().der())?;
    std::fs::write(files.path().join("ca"), root.certificate().pem())?;
    std::fs::write(files.path().join("key"), CosignKey::generate().public())?;
    std::fs::write(files.path().join("root"), SigstoreInstance::new("own").trusted_root())?;
    for (name, image) in [("tools:one", database(1)?), ("tools:two", database(2)?), ("tools:java", java_database()?)] {
        push(&cluster, name, &image).await?;
    }
    let run = async |line: &str| {
        let node = &cluster.nodes()[0];
        let line = format!("{line} --server {} --token-file {}/admin.token", node.registry, node.data.display());
        let line = line.replace("OTHER", &other.nodes()[0].registry).replace("FILES", &files.path().to_string_lossy());
        let output = portolan(&Vec::from_iter(line.split(' '))).await?;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
        Result::Ok(output)
    };
    run("signer set tools release --key FILES/key").await?;
    assert!(
        run("gate set tools/sub --signed-by release --deny-severity low").await?.stderr.contains("scanning is off")
    );
    // Neither a nearer signer of that name nor a removal changes the signers of a gate.
    for change in ["set tools/sub release --key FILES/key", "rm tools release", "set tools release --key FILES/key"] {
        run(&format!("signer {change}")).await?;
        assert_eq!(changes(&run("gate set tools/sub --merge").await?), [""; 0], "{change}");
    }
    run("scan enable --database tools:one --java-database tools:java --exclude scratch").await?;
    for ReplacingCommand { subject, required, protections, named, merged: [option, change] } in COMMANDS {
        for _ in 0..2 {
            let output = run(&format!("{subject} {required} {protections}")).await?;
            assert!(changes(&output).is_empty() && !output.stderr.contains("warning"), "{subject}: {}", output.stderr);
        }
        assert_eq!(changes(&run(&format!("{subject} --merge {option}")).await?), [change]);
        let output = run(&format!("{subject} {required} --replace --json")).await?;
        for text in named {
            let is_named = output.stderr.lines().any(|line| line.starts_with("warning: ") && line.contains(text));
            assert!(is_named, "{subject}: {text} in {}", output.stderr);
        }
        output.json()?;
    }
    std::fs::write(files.path().join("secret"), "Name:value")?;
    check_warnings(run).await
}

async fn check_warnings(run: impl AsyncFn(&str) -> Result<CommandOutput>) -> Result<()> {
    let weaker = run("gate set tools --rehearse --yes --tags v*").await?.stderr;
    assert!(weaker.contains("no longer enforced") && weaker.contains("--tags * -> v*"), "{weaker}");
    let stricter = run("gate set tools --merge --enforce --deny-severity high --tags r*,v*").await?;
    assert_eq!((changes(&stricter).len(), stricter.stderr.as_str()), (3, ""));
    run("gate set tools --merge --include-unfixed").await?;
    let fixable = run("gate set tools --merge --exclude-unfixed").await?;
    assert!(changes(&fixable).len() == 1 && fixable.stderr.contains("--include-unfixed"), "{}", fixable.stderr);
    run("upstream set tools/cache --url http://OTHER --ungated").await?;
    for (line, warning) in [
        ("gate set tools --merge", "do not pass this gate"),
        ("scan find --cve CVE-2099-0001 registry.example.org/tools", "no repository"),
        ("scan find --cve log4shell", "matches nothing"),
        ("scan exception set tools/app os:fedora --for 1h --reason known", "ignores this exception"),
        ("scan enable --merge --exclude=", "all repositories"),
        ("scan disable", "--database tools:one"),
    ] {
        assert!(run(line).await?.stderr.contains(warning), "{line}");
    }
    for (subject, secret, dropping) in [
        ("webhook set tools ci", "--headers-file", "--url http://OTHER/moved"),
        ("upstream set hub", "--credentials-file", "--credentials-file /dev/null"),
        ("downstream set tools copy", "--credentials-file", "--credentials-file /dev/null"),
        ("provider set id --unchecked", "--client-secret-file", "--client-id other"),
    ] {
        let added = run(&format!("{subject} --merge {secret} FILES/secret")).await?;
        assert_eq!(changes(&added), [format!("{secret}: (none) -> (new secret)")]);
        let dropped = run(&format!("{subject} --merge {dropping}")).await?.stderr;
        assert!(dropped.contains(&format!("warning: {secret} (secret) no longer applies")), "{dropped}");
    }
    Ok(())
}

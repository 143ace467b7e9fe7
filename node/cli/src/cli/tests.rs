#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{Cli, CliCommand, ClusterCommand, DevArgs, ImageCommand, SecretCommand, TokenCommand};
use clap::{CommandFactory, Parser};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

fn dev(arguments: &[&str]) -> DevArgs {
    let arguments = ["portolan", "dev"].iter().chain(arguments);
    match Cli::try_parse_from(arguments).unwrap().command {
        CliCommand::Dev(args) => args,
        other => panic!("not dev: {other:?}"),
    }
}

#[test]
fn the_definition_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn dev_has_the_documented_defaults() {
    let args = dev(&[]);
    assert_eq!(args.regions, ["eu-west", "us-east", "ap-south"]);
    assert_eq!((args.nodes_per_region, args.base_port), (1, 5001));
    assert_eq!(args.address, "127.0.0.1");
    assert!(!args.json && !args.demo && !args.keep && args.launcher.is_none());
}

#[test]
fn dev_accepts_lists_of_regions() {
    assert_eq!(dev(&["--regions", "a,b"]).regions, ["a", "b"]);
    let args = dev(&["--witness", "ap-south", "--edge", "office,home"]);
    assert_eq!(
        (args.witness, args.edge),
        (vec!["ap-south".to_owned()], ["office", "home"].map(str::to_owned).to_vec())
    );
    assert!(Cli::try_parse_from(["portolan", "dev", "--demo", "--witness", "ap-south"]).is_err());
}

#[test]
fn image_wait_accepts_a_list_of_regions() {
    let arguments = ["portolan", "image", "wait", "app:v1", "--regions", "eu,us", "--timeout", "2h"];
    let CliCommand::Image(ImageCommand::Wait(args)) = Cli::try_parse_from(arguments).unwrap().command else {
        panic!("not image wait");
    };
    assert_eq!((args.regions.as_slice(), args.timeout), (&["eu", "us"].map(str::to_owned)[..], 2 * HOUR));
    assert_eq!((args.image.image.as_str(), args.image.query.json), ("app:v1", false));
}

#[test]
fn cluster_token_creates_a_token_unless_a_subcommand_follows() {
    for (arguments, expected) in [
        (&[][..], "create"),
        (&["--region", "us", "--uses", "3", "--ttl", "2h", "--server", "eu1:5000"], "create"),
        (&["ls", "--server", "eu1:5000"], "ls"),
        (&["rm", "8CKG2T4N"], "rm 8ckg2t4n"),
    ] {
        let line = ["portolan", "cluster", "token"].iter().chain(arguments);
        let CliCommand::Cluster(ClusterCommand::Token(args)) = Cli::try_parse_from(line).unwrap().command else {
            panic!("not cluster token");
        };
        let found = match args.command {
            None => "create".to_owned(),
            Some(TokenCommand::Ls(_)) => "ls".to_owned(),
            Some(TokenCommand::Rm(args)) => format!("rm {}", args.id),
        };
        assert_eq!(found, expected, "{arguments:?}");
    }
}

/// The forms of the new commands that scripts rely on.
#[test]
fn the_forms_for_scripts_are_accepted() {
    let machine = "--dir /srv/eu1 --public 127.0.0.1:5001 --peer 127.0.0.1:7001 --ops 127.0.0.1:9101 --no-service";
    let init = format!("cluster init {machine} --region eu --name eu1 --json");
    let join = format!("cluster join ptl1.8ckg {machine} --json");
    for line in [
        init.as_str(),
        join.as_str(),
        "cluster token --region us --json",
        "cluster status --json",
        "cluster drain eu1 --wait --json",
        "cluster remove eu1 --wait --json",
        "cluster drain --region eu --cancel",
        "cluster remove --region eu --wait --yes --json",
        "cluster replace eu1 --json",
        "cluster promote eu1 --json",
        "cluster demote eu1 --json",
        "serve",
        "cluster secret --file /run/portolan/secret",
        "config check portolan.toml",
        "config check portolan.toml --server 10.0.0.1:5000 --json",
        "config show",
        "config show portolan.toml --changed --json",
        "health --write",
        "completion bash",
        "manual man1",
    ] {
        let arguments = ["portolan"].into_iter().chain(line.split(' '));
        Cli::try_parse_from(arguments).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

/// The commands about access, as on the pages and in scripts.
#[test]
fn the_commands_about_access_are_accepted() {
    for line in [
        "user add alice --role admin --password-stdin",
        "user add alice --user root --password-stdin --secret --json",
        "user set alice --password-stdin",
        "user set alice --disable --server eu1:5000",
        "user rm alice",
        "user import users.htpasswd --dry-run",
        "robot add ci --home team/app --identity github:repository_id=1,ref=refs/heads/main",
        "robot add puller --certificate ci.example.org",
        "robot add build --ttl 90d --networks 10.0.0.0/8,2001:db8::/32",
        "robot rotate ci --overlap 7d --networks 203.0.113.7",
        "robot revoke ci",
        "group add devs --provider corp --group cn=devs,dc=corp",
        "group set devs --add alice,bob --remove eve",
        "secret add",
        "secret add ci --label laptop --ttl 12h --networks 10.0.0.0/8",
        "secret rm 3",
        "secret rm ci 3 --json",
        "secret rm --server eu1:5000 3",
        "secret ls ci",
        "role grant team/app ci writer --ttl 7d",
        "role grant pub anyone reader",
        "role revoke team/app ci",
        "role revoke team/app ci writer",
        "role ls team --principal ci",
        "role explain ci push team/app",
        "role apply roles.json --dry-run --prune team",
        "access",
        "access --json",
        "access enforce --cut-off-limit 12h",
        "access open --cut-off-limit none",
        "access rotate-keys --now",
        "provider set github --oidc https://token.actions.githubusercontent.com",
        "provider set corp --ldap ldaps://dc --users dc=corp --bind-dn cn=r --bind-password-file secret --unchecked",
        "provider rm corp",
        "provider rm corp --unchecked",
        "login --provider corp",
        "console --server localhost:5001 --json",
        "dev --access",
    ] {
        let arguments = ["portolan"].into_iter().chain(line.split(' '));
        Cli::try_parse_from(arguments).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    let all = Cli::try_parse_from(["portolan", "role", "grant", "", "alice", "admin"]);
    assert!(all.is_ok(), "the empty prefix stands for all repositories");
}

#[test]
fn the_owner_of_a_secret_may_be_left_out() {
    for (arguments, expected) in
        [(&["3"][..], (None, 3)), (&["ci", "3"], (Some("ci"), 3)), (&["7", "3"], (Some("7"), 3))]
    {
        let line = ["portolan", "secret", "rm"].iter().chain(arguments);
        let CliCommand::Secret(SecretCommand::Rm(args)) = Cli::try_parse_from(line).unwrap().command else {
            panic!("not secret rm");
        };
        assert_eq!((args.principal.as_deref(), args.number), expected, "{arguments:?}");
    }
}

/// Each command of a released version with each of its flags.
const RELEASED_CALLS: [&str; 5] = [
    include_str!("../../../../chaos-tests/released/e2c0929/calls.txt"),
    include_str!("../../../../chaos-tests/released/c9531511/calls.txt"),
    include_str!("../../../../chaos-tests/released/6d68b630/calls.txt"),
    include_str!("../../../../chaos-tests/released/2084bf5c/calls.txt"),
    include_str!("../../../../chaos-tests/released/71aaf1b1/calls.txt"),
];

#[test]
fn commands_of_released_versions_are_accepted() {
    // Each file repeats the calls of the one before.
    let calls: std::collections::BTreeSet<&str> = RELEASED_CALLS.into_iter().flat_map(str::lines).collect();
    for line in calls.into_iter().filter(|line| !line.starts_with('#')) {
        let arguments = line.split(' ').map(|argument| argument.trim_matches('"'));
        let parsed = Cli::try_parse_from(std::iter::once("portolan").chain(arguments));
        assert!(parsed.is_ok(), "portolan {line}: {}", parsed.unwrap_err());
    }
}

#[test]
fn variables_set_their_flags() {
    for (path, flag, variable) in [
        (&["repo", "set"][..], "server", "PORTOLAN_SERVER"),
        (&["repo", "set"], "token_file", "PORTOLAN_ADMIN_TOKEN_FILE"),
        (&["image", "status"], "server", "PORTOLAN_SERVER"),
        (&["image", "status"], "token_file", "PORTOLAN_ADMIN_TOKEN_FILE"),
        (&["config", "check"], "token_file", "PORTOLAN_ADMIN_TOKEN_FILE"),
        (&["top"], "server", "PORTOLAN_SERVER"),
        (&["top"], "ca", "PORTOLAN_CA"),
        (&["image", "status"], "ca", "PORTOLAN_CA"),
        (&["serve"], "config", "PORTOLAN_CONFIG"),
    ] {
        let command = path.iter().fold(Cli::command(), |command, name| command.find_subcommand(name).unwrap().clone());
        let argument = command.get_arguments().find(|argument| argument.get_id() == flag).unwrap();
        assert_eq!(argument.get_env(), Some(variable.as_ref()), "{path:?} --{flag}");
    }
}

#[test]
fn invalid_usage_has_exit_code_2() {
    for arguments in [
        &["portolan"][..],
        &["portolan", "config"],
        &["portolan", "completion", "command.com"],
        &["portolan", "manual"],
        &["portolan", "sreve", "--config", "x"],
        &["portolan", "dev", "--base-port", "70000"],
        &["portolan", "dev", "--nodes-per-region", "-1"],
        &["portolan", "dev", "--keep"],
        &["portolan", "cluster"],
        &["portolan", "cluster", "status", "--jsn"],
        &["portolan", "cluster", "status", "--interval", "1s"],
        &["portolan", "cluster", "transfer-leader", "a", "b"],
        &["portolan", "cluster", "drain"],
        &["portolan", "cluster", "drain", "../eu-1"],
        &["portolan", "cluster", "drain", "eu-1", "--cancel", "--wait"],
        &["portolan", "cluster", "remove", "eu-1", "--cancel", "--lost"],
        &["portolan", "cluster", "init", "--region", "EU"],
        &["portolan", "cluster", "init", "--expect", "us,"],
        &["portolan", "cluster", "init", "--peer-address", "eu1"],
        &["portolan", "cluster", "init", "--tls-cert", "registry.pem"],
        &["portolan", "cluster", "init", "--ca-cert", "ca.pem"],
        &["portolan", "cluster", "init", "--https-names", "registry.example.org"],
        &["portolan", "cluster", "init", "--https", "--tls-cert", "registry.pem", "--tls-key", "registry.key"],
        &["portolan", "cluster", "init", "--https", "--https-names", "registry example"],
        &["portolan", "cluster", "join"],
        &["portolan", "cluster", "token", "--region", "us", "ls"],
        &["portolan", "cluster", "token", "--role", "king"],
        &["portolan", "cluster", "token", "rm", "../nodes"],
        &["portolan", "cluster", "replace"],
        &["portolan", "cluster", "remove", "eu-1", "--cancel", "--compromised"],
        &["portolan", "cluster", "trust"],
        &["portolan", "cluster", "trust", "status", "--wait"],
        &["portolan", "client-config"],
        &["portolan", "client-config", "registry.example.org:"],
        &["portolan", "client-config", "a;reboot"],
        &["portolan", "cluster", "voters", "some"],
        &["portolan", "cluster", "voters", "--count", "many"],
        &["portolan", "top", "--interval", "1"],
        &["portolan", "repo"],
        &["portolan", "repo", "set"],
        &["portolan", "repo", "set", "a", "--copies", "many"],
        &["portolan", "repo", "set", "a", "--regions", "eu", "--never-outside", "eu"],
        &["portolan", "repo", "set", "a", "--without-leader", "guess"],
        &["portolan", "repo", "set", "a", "--inherit", "everything"],
        &["portolan", "repo", "show"],
        &["portolan", "image", "status"],
        &["portolan", "image", "wait", "a", "--timeout", "60"],
        &["portolan", "image", "wait", "a", "--regions", ""],
        &["portolan", "image", "wait", "a", "--regions", "eu,,us"],
        &["portolan", "tag"],
        &["portolan", "tag", "history"],
        &["portolan", "repo", "set", "a", "--regions", ""],
        &["portolan", "repo", "set", "a", "--regions", "eu,"],
        &["portolan", "repo", "set", "a", "--never-outside", ""],
        &["portolan", "repo", "set", "//", "--copies", "1"],
        &["portolan", "repo", "set", "//", "--copies", "1"],
        &["portolan", "bandwidth", "set", "1MB", "--from", ""],
    ] {
        check_invalid(arguments);
    }
}

#[test]
fn storage_is_either_a_bucket_with_its_options_or_the_disks() {
    for (options, is_valid) in [
        ("--disks --abandon --yes --wait", true),
        ("--bucket s3://b --machine-credentials --redirect on", true),
        ("", false),
        ("--abandon", false),
        ("--disks --bucket s3://b", false),
        ("--disks --redirect on", false),
        ("--bucket s3://b --abandon", false),
        ("--bucket s3://b --machine-credentials --credentials-file keys", false),
    ] {
        let line = format!("portolan storage set eu {options}");
        assert_eq!(Cli::try_parse_from(line.split_whitespace()).is_ok(), is_valid, "{line}");
    }
}

#[test]
fn encryption_takes_known_scopes_and_one_kind_of_rotation() {
    for (command, is_valid) in [
        ("set all --yes --wait", true),
        ("set none", true),
        ("set buckets,backups --json", true),
        ("rotate --master --wait", true),
        ("set", false),
        ("set disk", false),
        ("set disks,", false),
        ("set none,disks", false),
        ("rotate --master --rewrite", false),
    ] {
        let line = format!("portolan cluster encryption {command}");
        assert_eq!(Cli::try_parse_from(line.split_whitespace()).is_ok(), is_valid, "{line}");
    }
}

fn check_invalid(arguments: &[&str]) {
    let error = Cli::try_parse_from(arguments).unwrap_err();
    assert_eq!(error.exit_code(), 2, "{arguments:?}");
}

#[test]
fn invalid_usage_of_the_commands_about_access_has_exit_code_2() {
    for arguments in [
        &["portolan", "user", "add"][..],
        &["portolan", "user", "add", "a/b"],
        &["portolan", "user", "add", "anyone"],
        &["portolan", "user", "add", "alice", "--role", "king"],
        &["portolan", "user", "set", "alice", "--enable", "--disable"],
        &["portolan", "robot", "add", "ci", "--identity", "github"],
        &["portolan", "robot", "add", "ci", "--identity", "github:sub=a", "--ttl", "90d"],
        &["portolan", "robot", "rotate", "ci", "--overlap", "soon"],
        &["portolan", "robot", "add", "ci", "--certificate", "ci.local", "--networks", "10.0.0.0/8"],
        &["portolan", "secret", "add", "--networks", "10.0.0.7/8"],
        &["portolan", "group", "add", "devs", "--provider", "corp"],
        &["portolan", "secret", "rm"],
        &["portolan", "secret", "rm", "ci"],
        &["portolan", "role", "grant", "Team", "ci", "writer"],
        &["portolan", "role", "grant", "//", "ci", "writer"],
        &["portolan", "role", "grant", "team/*", "ci", "writer"],
        &["portolan", "role", "explain", "ci", "eat", "team/app"],
        &["portolan", "access", "closed"],
        &["portolan", "provider", "set", "corp", "--oidc", "https://id", "--users", "dc=corp"],
        &["portolan", "provider", "set", "corp", "--oidc", "https://id", "--ldap", "ldaps://dc", "--users", "dc=corp"],
        &["portolan", "provider", "set", "corp", "--ldap", "ldaps://dc", "--users", "dc=corp", "--client-id", "r"],
        &["portolan", "dev", "--access", "--demo"],
    ] {
        check_invalid(arguments);
    }
}

/// The commands about deletion, as on the pages and in scripts.
#[test]
fn the_commands_about_deletion_are_accepted() {
    for line in [
        "gc status",
        "gc run --wait --server eu1:5000 --json",
        "gc explain sha256:4f5e",
        "gc explain team/app",
        "gc restore team/app:v1.9.0",
        "gc restore team --since 2h --by-rule --dry-run",
        "gc pause --for 2d --reason backup",
        "gc pause --for 0s",
        "repo set team --immutable v* --quota 2TB --restore 14d",
        "repo set team --retention-from policy.json --dry-run --all",
        "repo set team --inherit retention --inherit immutable --inherit quota --inherit restore --yes",
        "repo usage",
        "repo usage team --json",
        "image hold - --as prod-eu --for 7d",
        "image hold team/app:v1 team/base:v3 --as legal --reason case-7",
        "image holds",
        "image holds team --json",
        "image release team/app:v1 --as prod-eu",
        "image purge team/app:leak --reason token",
        "image purge --trash team --reason disk --yes",
    ] {
        let arguments = ["portolan"].into_iter().chain(line.split(' '));
        Cli::try_parse_from(arguments).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    let rules = ["expire pr-* older 14d", "keep main-* newest 10", "untagged 7d", ""];
    let options = rules.iter().flat_map(|rule| ["--retention", rule]);
    Cli::try_parse_from(["portolan", "repo", "set", "team/app"].into_iter().chain(options)).unwrap();
}

#[test]
fn invalid_usage_of_the_commands_about_deletion_has_exit_code_2() {
    for arguments in [
        &["portolan", "gc"][..],
        &["portolan", "gc", "explain"],
        &["portolan", "gc", "restore", "team", "--by-rule"],
        &["portolan", "gc", "pause"],
        &["portolan", "gc", "pause", "--for", "soon"],
        &["portolan", "gc", "pause", "--for", "8d"],
        &["portolan", "repo", "set", "team", "--retention", "expire everything"],
        &["portolan", "repo", "set", "team", "--immutable", ""],
        &["portolan", "repo", "set", "team", "--quota", "much"],
        &["portolan", "repo", "set", "team", "--quota", "0"],
        &["portolan", "repo", "set", "team", "--quota", "500"],
        &["portolan", "repo", "set", "team", "--restore", "3651d"],
        &["portolan", "repo", "usage", "Team"],
        &["portolan", "image", "hold", "team/app:v1"],
        &["portolan", "image", "hold", "--as", "prod-eu"],
        &["portolan", "image", "hold", "team/app:v1", "--as", "prod-eu", "--for", "0s"],
        &["portolan", "image", "release", "team/app:v1"],
        &["portolan", "image", "purge", "team/app:v1"],
        &["portolan", "image", "purge", "--reason", "token"],
        &["portolan", "image", "purge", "team/app:v1", "--trash", "team", "--reason", "token"],
    ] {
        check_invalid(arguments);
    }
}

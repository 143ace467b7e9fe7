//! The binary and the tests of each crate use the same build of each library. See `node/features`.

use std::collections::BTreeSet;
use std::process::Command;

/// The distinct lines of `cargo tree`, each a package with its features.
fn packages(arguments: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--locked", "--color", "never", "--prefix", "none", "--format", "{p} [{f}]"]).args(arguments);
    // Without a target, the tree merges the libraries of build scripts with those of programs.
    command.args(["--target", &format!("{}-unknown-linux-gnu", std::env::consts::ARCH)]);
    let output = command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn every_command_selects_the_same_features_of_libraries() {
    let shared = packages(&["--workspace"]);
    let members = packages(&["--workspace", "--depth", "0"]);
    assert!(members.len() > 20, "{members:?}");
    let tests = members.iter().map(|member| vec!["-p", member.split(' ').next().unwrap()]);
    let binaries = [vec!["-p", "portolan", "--edges", "no-dev"], vec!["--workspace", "--edges", "no-dev"]];
    let plain_commands = [vec![], vec!["--edges", "no-dev"]];
    for selection in tests.chain(binaries).chain(plain_commands) {
        let own = packages(&selection);
        let differing: Vec<_> = own.difference(&shared).collect();
        assert!(
            differing.is_empty(),
            "{selection:?} compiles these libraries again; enable their other features in node/features/Cargo.toml, or \
             in node/Cargo.toml for the binary: {differing:#?}"
        );
    }
}

#[test]
fn plain_cargo_selects_exactly_the_crates_of_the_product() {
    let mut product = packages(&["-p", "portolan", "--edges", "no-dev"]);
    product.retain(|package| package.starts_with("portolan"));

    assert_eq!(packages(&["--depth", "0"]), product, "update `default-members` in Cargo.toml");
}

//! The scripts in `deploy/` on machines that lack apt-get or micromamba.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Runs commands after the scripts are sourced, on a machine that has only these further programs. Returns whether
/// they succeed, and all output.
fn run(commands: &str, installed: &[&str]) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    let folders = std::env::var_os("PATH").unwrap();
    for program in ["bash", "grep", "sort", "tee"] {
        let path = std::env::split_paths(&folders).map(|folder| folder.join(program)).find(|path| path.exists());
        symlink(path.unwrap(), folder.path().join(program)).unwrap();
    }
    for program in installed {
        symlink(folder.path().join("bash"), folder.path().join(program)).unwrap();
    }
    let script = format!("set -euo pipefail; exec 2>&1; . deploy/env.sh; . deploy/tools.sh; PATH=$0; {commands}");
    let mut shell = Command::new("bash");
    shell.args(["-c", &script]).arg(folder.path()).current_dir(ROOT).env_remove("PORTOLAN_ALLOW_SKIP");
    let output = shell.output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn without_apt_get_missing_packages_are_listed_and_the_script_continues() {
    let (is_success, output) = run("need /nowhere/libclang.so libclang-dev; install_packages; echo next step", &[]);
    assert!(is_success && output.contains("libclang-dev") && output.ends_with("next step\n"), "{output}");
}

#[test]
fn only_the_checks_without_micromamba_may_skip_minio_and_trivy() {
    for (tier, installed, skipped, is_allowed) in [
        ("checks", &[][..], "minio", true),
        ("checks", &[], "trivy", true),
        ("checks", &[], "skopeo", false),
        ("checks", &["minio"], "minio", false),
        ("checks", &["micromamba"], "trivy", false),
        ("full", &[], "minio", false),
    ] {
        let check = format!("deploy/test-skips.sh - <<<'skipped: a test ({skipped} is not installed)'");
        let (is_success, output) = run(&format!("announce_skips {tier}; {check}"), installed);
        assert_eq!(is_success, is_allowed, "{tier} with {installed:?}: {output}");
        assert_eq!(output.starts_with("Without micromamba"), !installed.contains(&"micromamba"), "{output}");
    }
}

#[test]
fn the_announced_tests_belong_to_the_checks() {
    let settings = std::fs::read_to_string(Path::new(ROOT).join(".config/nextest.toml")).unwrap();
    let (_, output) = run("announce_skips checks", &[]);
    let tests: Vec<&str> = output.split_whitespace().filter(|word| word.contains("::")).collect();
    assert_eq!(tests.len(), 2, "{output}");
    assert!(tests.iter().all(|test| settings.contains(&format!("test(={test})"))), "{output}");
}

#[test]
fn no_black_box_test_of_a_promise_is_repeated() {
    let root = Path::new(ROOT);
    let settings: toml::Table = std::fs::read_to_string(root.join(".config/nextest.toml")).unwrap().parse().unwrap();
    let overrides = settings["profile"]["default"]["overrides"].as_array().unwrap();
    let rule = overrides.iter().find(|rule| rule.get("retries").is_some()).unwrap();
    assert_eq!(rule["retries"].as_integer(), Some(0));
    let modules: Vec<&str> = rule["filter"].as_str().unwrap().split(['(', '|', ')']).collect();

    let page = std::fs::read_to_string(root.join("node/ARCHITECTURE.md")).unwrap();
    let promises = page.split("\n## ").find(|section| section.starts_with("Promises")).unwrap();
    let is_black_box = |file: &&str| root.join("chaos-tests/tests/black_box").join(file).is_file();
    let files: Vec<&str> = promises.split('`').filter(is_black_box).collect();
    assert!(files.len() > 10, "{files:?}");

    for file in files {
        let module = file.trim_end_matches(".rs").replace('/', "::");
        assert!(modules.contains(&module.as_str()), "add {module} to the tests with `retries = 0`");
    }
}

#[test]
fn the_setup_fails_if_a_program_is_missing_whose_tests_may_not_be_skipped() {
    for (installation, installed, is_ready) in [
        ("true", &[][..], true),
        ("install_trivy", &[], true),
        ("(report_missing 'cannot install Go')", &[], false),
        ("report_missing 'cannot install Trivy with micromamba'", &["micromamba"], false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let prepare = format!("tools='{}'; missing_report=$tools/missing; : >$missing_report", folder.path().display());
        let (is_success, output) =
            run(&format!("{prepare}; announce_skips checks; {installation}; finish_setup"), installed);
        assert_eq!((is_success, output.contains("Ready")), (is_ready, is_ready), "{output}");
    }
}

//! A skip that nobody allowed fails `deploy/test.sh`.

use std::io::Write;
use std::process::{Command, Stdio};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/test-skips.sh");

/// Whether the script accepts the report of a test with this output.
fn is_accepted(output: &str, allowed: &str) -> bool {
    let mut command = Command::new(SCRIPT);
    command.arg("-").env("PORTOLAN_ALLOW_SKIP", allowed).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut script = command.spawn().unwrap();
    write!(script.stdin.take().unwrap(), "<testcase><system-err>{output}</system-err></testcase>").unwrap();
    script.wait().unwrap().success()
}

#[test]
fn only_named_skips_and_limits_of_the_platform_are_accepted() {
    let two = "seed 7\nskipped: charts (helm is not installed)\nskipped: disks (requires root)\n";
    for (output, allowed, expected) in [
        ("rule 1 is skipped: it is disabled", "", true),
        ("skipped: a lookup (requires Linux 5.12)", "", true),
        ("skipped: disks (requires root)", "", false),
        (two, "helm", false),
        (two, "helm, ,", false),
        (two, ".*", false),
        (two, "helm, requires root", true),
    ] {
        assert_eq!(is_accepted(output, allowed), expected, "{output:?} with {allowed:?}");
    }
}

#[test]
fn a_missing_report_is_an_error() {
    assert!(!Command::new(SCRIPT).arg("/nonexistent/junit.xml").output().unwrap().status.success());
}

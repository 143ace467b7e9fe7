//! Properties of the output of Trivy, and of the rows of packages and findings.

use super::refusal::check_message;
use super::trivy::{AdvisorySources, MatchOutput, RowText, SbomOutput};

pub(crate) fn check(input: &[u8]) {
    match SbomOutput::parse(input) {
        Ok(output) => {
            check_row(&output.packages);
            for one in output.packages.packages() {
                assert!(![one.name, one.version, one.source].concat().contains(char::is_control), "{one:?}");
                let found = output.packages.lines_with(&one.name.to_ascii_lowercase());
                assert!(found.packages().any(|other| other == one), "the search misses {one:?}");
            }
        }
        Err(error) => check_message(&error.to_string()),
    }
    match MatchOutput::parse(input).map(|output| output.with_log(&String::from_utf8_lossy(input))) {
        Ok(output) => {
            check_row(&output.findings);
            if let Some(system) = output.unchecked(&AdvisorySources::default(), true) {
                check_message(&system.to_string());
            }
            assert_eq!(output.findings.findings().count() as u64, output.counts.iter().sum::<u64>());
        }
        Err(error) => check_message(&error.to_string()),
    }
    if let Err(error) = AdvisorySources::read(std::io::Cursor::new(input)) {
        check_message(&error.to_string());
    }
    // A damaged row must not panic.
    if let Some(row) = RowText::inflate(input) {
        assert!(row.lines_with("a").findings().count() <= row.packages().count());
    }
}

fn check_row(row: &RowText) {
    let stored = row.deflate("the row").expect("the input is small");
    assert_eq!(RowText::inflate(&stored).as_ref(), Some(row));
}

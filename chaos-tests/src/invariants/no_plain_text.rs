//! Once the cluster reports that its disks are encrypted, no file of a data folder has pushed bytes.

use super::evidence::{Evidence, Invariant, Violation};

/// See the module.
pub struct NoPlainText;

impl Invariant for NoPlainText {
    fn name(&self) -> &'static str {
        "no_plain_text"
    }

    fn promise(&self) -> &'static str {
        "encryption"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        evidence.final_state.searched_files
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        let at = evidence.last_end();
        let violation = |(node, file): &(usize, String)| {
            let message = format!("{} has pushed bytes as plain text in {file}", evidence.name(*node));
            Violation { at, ..Violation::new(self.name(), message, []) }
        };
        evidence.final_state.plain_files.iter().map(violation).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{caught, evidence, passes};
    use super::NoPlainText;

    #[test]
    fn a_plain_file_is_caught_with_its_node() {
        let mut evidence = evidence([]);
        passes(&NoPlainText, &evidence);
        evidence.final_state.plain_files.push((1, "uploads/1/state".to_owned()));
        caught(&NoPlainText, &evidence, "b-1 has pushed bytes as plain text in uploads/1/state", 0);
    }
}

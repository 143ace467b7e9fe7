//! Keeps a file from being compared with the wrong cluster, or applied to it.

use super::file::{FileProblems, SettingsDocument};
use crate::commands::terminal::print_line;
use portolan_process::error::CommandError;
use portolan_registry::AccessReport;
use portolan_units::text::printable;
use std::path::Path;

/// The cluster that a command has reached.
#[derive(Default)]
pub(super) struct ClusterIdentity {
    pub(super) id: String,
    /// The ids before its restores. A recovery keeps the id.
    restored_from: Vec<String>,
    node: String,
    address: String,
}

impl ClusterIdentity {
    pub(super) fn of(report: &AccessReport, address: &str) -> Self {
        Self {
            id: report.cluster_id.clone(),
            restored_from: report.restored_from.clone(),
            node: report.node.clone(),
            address: address.to_owned(),
        }
    }

    /// Refuses a file for other clusters. Unless the file names this very cluster, it prints the first line of the plan.
    pub(super) fn check(&self, file: &SettingsDocument, path: &Path, is_json: bool) -> Result<(), CommandError> {
        match self.heading(file, path)? {
            Some(heading) if is_json => eprintln!("{heading}"),
            Some(heading) => print_line(&heading)?,
            None => {}
        }
        Ok(())
    }

    fn heading(&self, file: &SettingsDocument, path: &Path) -> Result<Option<String>, CommandError> {
        let Self { id, restored_from, node, address } = self;
        let reached = printable(&format!("cluster {id} at {address} (node {node})"));
        let Some(named) = &file.clusters else { return Ok(Some(reached)) };
        if named.ids.contains(id) {
            return Ok(None);
        }

        // A restored cluster replaces the one of the file, which has the settings that the backup lacks.
        if let Some(former) = restored_from.iter().find(|former| named.ids.contains(*former)) {
            return Ok(Some(format!("{reached}, restored from cluster {}", printable(former))));
        }

        let mut problems = FileProblems::default();
        problems.add(
            named.line,
            format_args!(
                "cluster: the file is not for {reached}; check --server, or write cluster = \"{id}\" if you mean this \
                 cluster"
            ),
        );
        problems.check(path).map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterIdentity, Path, SettingsDocument};
    use crate::commands::settings::values::{SecretReading, ValueReader};

    #[test]
    fn a_file_fits_the_clusters_that_it_names_and_their_restores() {
        let cluster = ClusterIdentity {
            id: "C".to_owned(),
            restored_from: vec!["A".to_owned(), "B".to_owned()],
            node: "eu-1".to_owned(),
            address: "registry.test".to_owned(),
        };
        let reached = "cluster C at registry.test (node eu-1)";

        for (line, expected) in [
            ("", Some(Some(reached.to_owned()))),
            ("cluster = 'C'", Some(None)),
            ("cluster = ['X', 'C']", Some(None)),
            ("cluster = 'B'", Some(Some(format!("{reached}, restored from cluster B")))),
            ("cluster = 'X'", None),
            ("cluster = []", None),
            ("cluster = 7", None),
        ] {
            let values = ValueReader { folder: Path::new(""), secrets: SecretReading::Skipped };
            let file = SettingsDocument::parse(&format!("version = 1\n{line}"), values);
            assert_eq!(cluster.heading(&file, Path::new("file")).ok(), expected, "{line}");
        }
    }
}

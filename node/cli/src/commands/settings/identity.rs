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
    /// A recovery keeps the id. A restore changes it, because the original cluster may still run.
    pub(super) id: String,
    node: String,
    address: String,
}

impl ClusterIdentity {
    pub(super) fn of(report: &AccessReport, address: &str) -> Self {
        Self { id: report.cluster_id.clone(), node: report.node.clone(), address: address.to_owned() }
    }

    /// Refuses a file for other clusters. For a file that names no cluster, it prints the first line of the plan.
    pub(super) fn check(&self, file: &SettingsDocument, path: &Path, is_json: bool) -> Result<(), CommandError> {
        match self.heading(file, path)? {
            Some(heading) if is_json => eprintln!("{heading}"),
            Some(heading) => print_line(&heading)?,
            None => {}
        }
        Ok(())
    }

    fn heading(&self, file: &SettingsDocument, path: &Path) -> Result<Option<String>, CommandError> {
        let Self { id, node, address } = self;
        let reached = printable(&format!("cluster {id} at {address} (node {node})"));
        let Some(named) = &file.clusters else { return Ok(Some(reached)) };
        if named.ids.contains(id) {
            return Ok(None);
        }

        let mut problems = FileProblems::default();
        problems.add(
            named.line,
            format_args!(
                "cluster: the file is not for {reached}; check --server, or write cluster = \"{id}\" if you mean this \
                 cluster, for example after a restore"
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
    fn a_file_fits_only_the_clusters_that_it_names() {
        let cluster =
            ClusterIdentity { id: "C".to_owned(), node: "eu-1".to_owned(), address: "registry.test".to_owned() };
        let reached = "cluster C at registry.test (node eu-1)";

        for (line, expected) in [
            ("", Some(Some(reached.to_owned()))),
            ("cluster = 'C'", Some(None)),
            ("cluster = ['X', 'C']", Some(None)),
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

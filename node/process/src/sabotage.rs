//! Keeps the release build and the sabotaged build apart: each refuses the environment of the other, and the version of
//! the sabotaged build names its sabotage.

use portolan_sabotage::{Sabotage, UnknownSabotage, VARIABLE, is_armed};
use std::sync::OnceLock;

/// Mismatch between the build and its environment.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SabotageMismatch {
    /// A release build with the variable of the sabotaged build.
    #[error("{VARIABLE} is set, but this build does not support sabotage. Unset it, or run portolan-sabotaged")]
    NotSabotaged,
    /// A sabotaged build without a selected sabotage.
    #[error("{VARIABLE} is not set, but this test build requires it. Set it, or run portolan")]
    NotSelected,
    #[error("{VARIABLE}: {0}")]
    Unknown(UnknownSabotage),
}

/// Refuses a command if the build does not match its environment: a release build that the user expects to be
/// sabotaged, or a sabotaged build without a selected sabotage. A release build refuses only commands that run nodes.
///
/// # Errors
/// Fails if the build does not match its environment.
pub fn check(runs_nodes: bool) -> Result<(), SabotageMismatch> {
    check_build(is_armed(), runs_nodes, std::env::var_os(VARIABLE).is_some(), portolan_sabotage::selected())
}

fn check_build(
    armed: bool,
    runs_nodes: bool,
    is_set: bool,
    selected: Result<Option<Sabotage>, UnknownSabotage>,
) -> Result<(), SabotageMismatch> {
    match (armed, selected) {
        (false, _) if is_set && runs_nodes => Err(SabotageMismatch::NotSabotaged),
        (true, Ok(None)) => Err(SabotageMismatch::NotSelected),
        (true, Err(unknown)) => Err(SabotageMismatch::Unknown(unknown)),
        (false, _) | (true, Ok(Some(_))) => Ok(()),
    }
}

/// The version of this build, with the selected sabotage if there is one.
pub fn version() -> &'static str {
    static VERSION: OnceLock<String> = OnceLock::new();
    VERSION.get_or_init(|| {
        let version = env!("CARGO_PKG_VERSION");
        match portolan_sabotage::selected() {
            _ if !is_armed() => version.to_owned(),
            Ok(Some(sabotage)) => format!("{version} SABOTAGED ({sabotage})"),
            Ok(None) | Err(_) => format!("{version} SABOTAGED (none selected)"),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{Sabotage, SabotageMismatch, check_build, is_armed, version};

    #[test]
    fn each_build_refuses_the_environment_of_the_other() {
        let known = || Ok(Some(Sabotage::SkipFsync));
        let unknown = || "x".parse::<Sabotage>().map(Some);
        let (release, sabotaged, runs_nodes, client) = (false, true, true, false);
        let cases = [
            (check_build(release, runs_nodes, false, Ok(None)), Ok(())),
            (check_build(release, runs_nodes, true, known()), Err(SabotageMismatch::NotSabotaged)),
            (check_build(release, runs_nodes, true, unknown()), Err(SabotageMismatch::NotSabotaged)),
            (check_build(release, client, true, known()), Ok(())),
            (check_build(sabotaged, runs_nodes, true, known()), Ok(())),
            (check_build(sabotaged, runs_nodes, false, Ok(None)), Err(SabotageMismatch::NotSelected)),
            (check_build(sabotaged, client, false, Ok(None)), Err(SabotageMismatch::NotSelected)),
            (
                check_build(sabotaged, runs_nodes, true, unknown()),
                Err(SabotageMismatch::Unknown(unknown().expect_err("no sabotage has this name"))),
            ),
        ];
        for (index, (result, want)) in cases.into_iter().enumerate() {
            assert_eq!(result, want, "case {index}");
        }
    }

    #[test]
    fn only_release_builds_have_a_plain_version() {
        assert_eq!(version() == env!("CARGO_PKG_VERSION"), !is_armed(), "{}", version());
    }
}

//! The filter of a search as query parameters of `/api/v1/audit`.

use crate::access::report::AuditFilter;
use portolan_units::time::rfc3339;

impl AuditFilter {
    /// Returns the query parameters, not encoded.
    #[must_use]
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let given = [
            ("after", self.after.map(|after| after.to_string())),
            ("n", Some(self.n.to_string())),
            ("principal", self.principal.clone()),
            ("repo", self.repo.as_ref().map(ToString::to_string)),
            ("decision", self.decision.map(|decision| decision.to_string())),
            ("since", self.since_ms.map(rfc3339)),
            ("until", self.until_ms.map(rfc3339)),
        ];
        given.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::AuditFilter;
    use crate::access::event::DecisionKind;
    use portolan_meta::policy::RepoPrefix;

    #[test]
    fn only_given_conditions_become_parameters() {
        let all = AuditFilter { n: 5, ..AuditFilter::default() };
        assert_eq!(all.parameters(), [("n", "5".to_owned())]);
        let filter = AuditFilter {
            after: Some(7),
            principal: Some("ci".to_owned()),
            repo: Some(RepoPrefix::parse("team").unwrap()),
            decision: Some(DecisionKind::Late),
            since_ms: Some(0),
            until_ms: Some(1_000),
            ..all
        };
        let parameters: Vec<String> =
            filter.parameters().iter().map(|(name, value)| format!("{name}={value}")).collect();
        let expected = "after=7&n=5&principal=ci&repo=team&decision=late&since=1970-01-01T00:00:00.000Z&\
                        until=1970-01-01T00:00:01.000Z";
        assert_eq!(parameters.join("&"), expected);
    }
}

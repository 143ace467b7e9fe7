//! The claims in identity tokens.

use portolan_auth::Claims;
use portolan_directory::Person;
use portolan_meta::row::ExternalId;
use std::collections::BTreeMap;

/// Claims with the name of a person, the best one first. The last one always exists.
const NAMES: [&str; 4] = ["preferred_username", "email", "name", "sub"];
/// Length of a value in a message.
const SHOWN_CHARACTERS: usize = 64;

/// The person of an ID token. `None`: the token has no subject.
pub(super) fn person(claims: &Claims, groups: Vec<String>) -> Option<Person> {
    let text = |name: &str| claims.get(name).filter(|value| !value.is_empty());
    // Anybody can enter an address that the issuer has not verified.
    let mut names =
        NAMES.into_iter().filter(|name| *name != "email" || text("email_verified").as_deref() == Some("true"));
    let (issuer, subject, name) = (text("iss")?, text("sub")?, names.find_map(text)?);
    Some(Person { subject: ExternalId::subject_at(&issuer, &subject), name, groups })
}

/// Names the claims that are not as expected. `claim` returns the value in the token. The expected values stay secret,
/// because everybody can get tokens of public issuers.
pub(super) fn differences(
    expected: &BTreeMap<String, String>,
    claim: impl Fn(&str) -> Option<String>,
) -> impl Iterator<Item = String> {
    expected.iter().filter_map(move |(name, expected)| match claim(name) {
        Some(found) if found == *expected => None,
        Some(found) => Some(format!("{name} is {:?}", found.chars().take(SHOWN_CHARACTERS).collect::<String>())),
        None => Some(format!("it has no {name}")),
    })
}

#[cfg(test)]
mod tests {
    use super::differences;

    #[test]
    fn every_claim_that_differs_is_named() {
        let claims = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let token = |name: &str| (name == "ref").then(|| "refs/heads/main".to_owned());
        for (expected, found) in [
            (claims(&[("ref", "refs/heads/main")]), &[""; 0][..]),
            (claims(&[("ref", "refs/heads/x")]), &["ref is \"refs/heads/main\""]),
            (
                claims(&[("ref", "x"), ("repository_id", "7")]),
                &["ref is \"refs/heads/main\"", "it has no repository_id"],
            ),
        ] {
            assert_eq!(differences(&expected, token).collect::<Vec<_>>(), found);
        }
    }
}

//! Checks requests for new users, robots and groups. Pure.

use super::changes::invalid;
use crate::access::report::{ExternalGroup, PrincipalRequest};
use portolan_meta::access;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{ExternalId, PrincipalKind, ProviderRow, is_principal_name};
use portolan_meta::view::View;
use portolan_registry_base::error::{AccessChangeError, RegistryError};

/// Checks the name, and that the request has only fields for this kind of principal.
pub(crate) fn check_kind(kind: PrincipalKind, wanted: &PrincipalRequest) -> Result<(), AccessChangeError> {
    use PrincipalKind::{Group, Robot, User};
    if !is_principal_name(&wanted.name) {
        let reason =
            "1 to 128 letters, digits and . _ - @ +, beginning with a letter or digit; not anyone or signed-in";
        return Err(invalid("name", reason));
    }
    let fields = [
        ("password", wanted.password.is_some(), &[User][..], "only users have one"),
        ("password_hash", wanted.password_hash.is_some(), &[User], "only users have one"),
        ("home", wanted.home.is_some(), &[Robot], "only robots have one"),
        ("certificate", wanted.certificate.is_some(), &[Robot], "only robots have one"),
        ("group", wanted.group.is_some(), &[Group], "only groups belong to one"),
        ("secret", wanted.secret.is_some(), &[User, Robot], "groups have none"),
    ];
    if let Some((field, .., reason)) =
        fields.into_iter().find(|(_, is_set, kinds, _)| *is_set && !kinds.contains(&kind))
    {
        return Err(invalid(field, reason));
    }
    if wanted.password.is_some() && wanted.password_hash.is_some() {
        return Err(invalid("password_hash", "a user has either a password or the hash of one"));
    }
    Ok(())
}

/// The home of a robot. The empty prefix is none.
pub(crate) fn home(wanted: &PrincipalRequest) -> Result<Option<RepoPrefix>, AccessChangeError> {
    let home = wanted.home.as_deref().map(RepoPrefix::parse).transpose();
    let home = home.map_err(|error| invalid("home", error.to_string()))?;
    Ok(home.filter(|home| !home.as_str().is_empty()))
}

/// How a provider or a client certificate identifies the new principal.
pub(crate) fn external_id(view: &dyn View, wanted: &PrincipalRequest) -> Result<Option<ExternalId>, RegistryError> {
    if let Some(name) = &wanted.certificate {
        if name.is_empty() {
            return Err(invalid("certificate", "must be a DNS name or a URI in the certificate").into());
        }
        return Ok(Some(ExternalId { provider: ExternalId::CERTIFICATE.to_owned(), subject: name.clone() }));
    }
    let Some(ExternalGroup { provider, group }) = &wanted.group else { return Ok(None) };
    let subject = match access::provider(view, provider)? {
        // A directory does not distinguish upper and lower case in names of entries.
        Some(ProviderRow::Ldap(_)) => group.to_lowercase(),
        Some(ProviderRow::Oidc(_)) => group.clone(),
        None => {
            let (kind, name) = ("identity provider", provider.clone());
            return Err(AccessChangeError::Unknown { kind, name }.into());
        }
    };
    Ok(Some(ExternalId { provider: provider.clone(), subject }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{check_kind, external_id, home};
    use crate::access::report::{ExternalGroup, PrincipalRequest, SecretSettings};
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::PrincipalKind::{Group, Robot, User};

    fn request(name: &str) -> PrincipalRequest {
        PrincipalRequest { name: name.to_owned(), ..PrincipalRequest::default() }
    }

    #[test]
    fn each_kind_has_its_own_fields() {
        let text = || Some("x".to_owned());
        let group = Some(ExternalGroup { provider: "corp".to_owned(), group: "devs".to_owned() });
        for (kind, wanted, expected) in [
            (User, request("alice@example.org"), None),
            (User, request("anyone"), Some("name")),
            (User, request("-a"), Some("name")),
            (User, PrincipalRequest { password: text(), ..request("a") }, None),
            (Robot, PrincipalRequest { password: text(), ..request("a") }, Some("password")),
            (User, PrincipalRequest { password: text(), password_hash: text(), ..request("a") }, Some("password_hash")),
            (User, PrincipalRequest { home: text(), ..request("a") }, Some("home")),
            (Group, PrincipalRequest { certificate: text(), ..request("a") }, Some("certificate")),
            (Robot, PrincipalRequest { home: text(), certificate: text(), ..request("a") }, None),
            (Robot, PrincipalRequest { group: group.clone(), ..request("a") }, Some("group")),
            (Group, PrincipalRequest { group, ..request("a") }, None),
            (Group, PrincipalRequest { secret: Some(SecretSettings::default()), ..request("a") }, Some("secret")),
        ] {
            let error = check_kind(kind, &wanted).err().map(|error| error.to_string());
            let matches = match (&error, expected) {
                (Some(error), Some(field)) => error.starts_with(&format!("invalid {field}: ")),
                (None, None) => true,
                _ => false,
            };
            assert!(matches, "{kind} {wanted:?}: {error:?}");
        }
    }

    #[test]
    fn the_empty_prefix_is_no_home() {
        for (text, expected) in [(None, None), (Some(""), None), (Some("team/"), Some("team"))] {
            let wanted = PrincipalRequest { home: text.map(str::to_owned), ..request("ci") };
            assert_eq!(home(&wanted).unwrap().map(|home| home.to_string()).as_deref(), expected);
        }
        assert!(home(&PrincipalRequest { home: Some("Team".to_owned()), ..request("ci") }).is_err());
    }

    #[test]
    fn a_group_needs_a_known_provider() {
        let group = Some(ExternalGroup { provider: "corp".to_owned(), group: "devs".to_owned() });
        let wanted = PrincipalRequest { group, ..request("devs") };
        let error = external_id(&MemoryState::new(), &wanted).unwrap_err();
        assert_eq!(error.to_string(), "there is no identity provider named corp");
    }
}

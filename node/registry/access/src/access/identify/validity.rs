//! Whether a principal and its proof still count, by the rows. Pure.

use portolan_auth::Proof;
use portolan_meta::access;
use portolan_meta::id::PrincipalId;
use portolan_meta::limits::CONFIRMED_MS;
use portolan_meta::row::{ExternalId, PrincipalKind, PrincipalRow, ProviderRow};
use portolan_meta::source_network::SourceNetwork;
use portolan_meta::view::{View, ViewError};
use std::sync::Arc;

/// What the rows say about a proof that was right once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProofValidity {
    /// The proof counts until this time, unless a row changes.
    Valid {
        /// The time; `u64::MAX` if there is no end.
        until_ms: u64,
    },
    /// The secret has ended.
    Ended {
        /// Its end.
        at_ms: u64,
    },
    /// The principal is disabled, or its provider does not confirm it any more.
    Disabled,
    /// The person has to sign in at the provider again.
    Lapsed,
    /// The proof was revoked.
    Invalid,
}

pub(crate) fn proof_validity(
    view: &dyn View,
    (id, row): (PrincipalId, &PrincipalRow),
    proof: &Proof,
    now_ms: u64,
) -> Result<ProofValidity, ViewError> {
    let active_until_ms = access::active_until_ms(view, (id, row), now_ms)?;
    let proof_until_ms = match proof {
        Proof::Password => row.password.as_ref().map(|_| u64::MAX),
        Proof::Provider(provider) => access::provider(view, provider)?.map(|_| u64::MAX),
        Proof::Certificate => {
            let external = row.external.as_ref().filter(|external| external.provider == ExternalId::CERTIFICATE);
            external.map(|_| u64::MAX)
        }
        Proof::Secret(number) => {
            let secret = row.secrets.iter().find(|secret| secret.number == *number);
            secret.map(|secret| secret.until_ms.unwrap_or(u64::MAX))
        }
        Proof::None | Proof::AdminToken => None,
    };
    Ok(match (proof_until_ms, active_until_ms) {
        (None, _) => ProofValidity::Invalid,
        (Some(_), None) if row.is_enabled && sign_in_ends_ms(view, (id, row))?.is_some() => ProofValidity::Lapsed,
        (Some(_), None) => ProofValidity::Disabled,
        (Some(at_ms), _) if at_ms <= now_ms => ProofValidity::Ended { at_ms },
        (Some(until_ms), Some(active_until_ms)) => ProofValidity::Valid { until_ms: until_ms.min(active_until_ms) },
    })
}

/// The time at which all credentials of a person stop working, unless the person signs in again. Only OpenID Connect
/// needs this limit, because the cluster checks LDAP accounts periodically.
pub(crate) fn sign_in_ends_ms(
    view: &dyn View,
    (id, row): (PrincipalId, &PrincipalRow),
) -> Result<Option<u64>, ViewError> {
    let Some(external) = row.external.as_ref().filter(|_| row.kind == PrincipalKind::User) else { return Ok(None) };
    if !matches!(access::provider(view, &external.provider)?, Some(ProviderRow::Oidc(_))) {
        return Ok(None);
    }
    Ok(Some(access::activity(view, id)?.confirmed_ms.saturating_add(CONFIRMED_MS)))
}

/// The networks from which a proof works; `None`: it works everywhere.
pub(crate) fn proof_networks(row: &PrincipalRow, proof: &Proof) -> Option<Arc<[SourceNetwork]>> {
    let Proof::Secret(number) = proof else { return None };
    let secret = row.secrets.iter().find(|secret| secret.number == *number && !secret.networks.is_empty())?;
    Some(secret.networks.as_slice().into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ProofValidity, proof_networks, proof_validity, sign_in_ends_ms};
    use portolan_auth::Proof;
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::id::PrincipalId;
    use portolan_meta::key::access as key;
    use portolan_meta::limits::CONFIRMED_MS;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::{
        ExternalId, LdapRow, LdapSearch, OidcRow, PrincipalActivityRow, PrincipalKind, PrincipalRow, ProviderRow,
        SecretRow,
    };

    const ID: PrincipalId = PrincipalId(7);

    fn robot() -> PrincipalRow {
        let secret = |number, until_ms| {
            let (label, networks) = (String::new(), Vec::new());
            SecretRow { number, label, hash: [0; 32], until_ms, networks, created_ms: 0 }
        };
        PrincipalRow {
            name: "ci".to_owned(),
            kind: PrincipalKind::Robot,
            is_enabled: true,
            epoch: 0,
            home: None,
            password: None,
            secrets: vec![secret(1, Some(100)), secret(3, None)],
            next_secret: 4,
            workloads: Vec::new(),
            groups: [].into(),
            external: Some(ExternalId { provider: ExternalId::CERTIFICATE.to_owned(), subject: "ci.local".to_owned() }),
            created_ms: 0,
            created_by: String::new(),
        }
    }

    #[test]
    fn a_proof_counts_until_it_ends_or_is_revoked() {
        let state = MemoryState::new();
        let valid = |until_ms| ProofValidity::Valid { until_ms };
        for (proof, now_ms, expected) in [
            (Proof::Secret(1), 99, valid(100)),
            (Proof::Secret(1), 100, ProofValidity::Ended { at_ms: 100 }),
            (Proof::Secret(2), 0, ProofValidity::Invalid),
            (Proof::Secret(3), 100, valid(u64::MAX)),
            (Proof::Certificate, 0, valid(u64::MAX)),
            (Proof::Password, 0, ProofValidity::Invalid),
            (Proof::Provider("github".to_owned()), 0, ProofValidity::Invalid),
            (Proof::None, 0, ProofValidity::Invalid),
        ] {
            assert_eq!(proof_validity(&state, (ID, &robot()), &proof, now_ms).unwrap(), expected, "{proof} {now_ms}");
            let disabled = PrincipalRow { is_enabled: false, ..robot() };
            let found = proof_validity(&state, (ID, &disabled), &proof, now_ms).unwrap();
            // Only those with a right proof learn that.
            let expected =
                if expected == ProofValidity::Invalid { ProofValidity::Invalid } else { ProofValidity::Disabled };
            assert_eq!(found, expected, "{proof} {now_ms}");
        }
    }

    #[test]
    fn only_secrets_have_networks() {
        let mut robot = robot();
        robot.secrets[1].networks = vec!["10.0.0.0/8".parse().unwrap()];
        for (proof, is_limited) in [(Proof::Secret(1), false), (Proof::Secret(3), true), (Proof::Certificate, false)] {
            assert_eq!(proof_networks(&robot, &proof).is_some(), is_limited, "{proof}");
        }
    }

    #[test]
    fn a_user_is_disabled_unless_its_provider_confirms_it() {
        let mut state = MemoryState::new();
        let external = Some(ExternalId { provider: "corp".to_owned(), subject: "7".to_owned() });
        let user = PrincipalRow { kind: PrincipalKind::User, external, ..robot() };
        let activity = PrincipalActivityRow { confirmed_ms: 5, ..PrincipalActivityRow::default() };
        state.put(Family::Sys, key::activity(ID), encode(&activity));
        let found =
            |state: &MemoryState, now_ms| proof_validity(state, (ID, &user), &Proof::Secret(3), now_ms).unwrap();
        assert_eq!(found(&state, 5), ProofValidity::Disabled, "the provider was removed");
        let users = LdapSearch { base: String::new(), filter: String::new() };
        let provider = ProviderRow::Ldap(LdapRow {
            url: String::new(),
            ca: None,
            bind_dn: None,
            bind_password: None,
            users,
            groups: None,
            name_attribute: String::new(),
        });
        state.put(Family::Sys, key::provider("corp"), encode(&provider));
        let until_ms = 5 + CONFIRMED_MS;
        assert_eq!(found(&state, until_ms - 1), ProofValidity::Valid { until_ms });
        assert_eq!(found(&state, until_ms), ProofValidity::Disabled);
        assert_eq!(sign_in_ends_ms(&state, (ID, &user)).unwrap(), None, "LDAP accounts are checked periodically");

        let issuer = OidcRow {
            issuer: String::new(),
            client_id: None,
            client_secret: None,
            audience: String::new(),
            groups_claim: None,
            required_claims: [].into(),
            keys: None,
            are_keys_pinned: false,
            ca: None,
        };
        state.put(Family::Sys, key::provider("corp"), encode(&ProviderRow::Oidc(issuer)));
        assert_eq!(sign_in_ends_ms(&state, (ID, &user)).unwrap(), Some(until_ms));
        assert_eq!(found(&state, until_ms), ProofValidity::Lapsed);
    }
}

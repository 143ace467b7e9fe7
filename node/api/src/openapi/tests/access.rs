//! The descriptions of users, robots, groups, roles, providers and the audit log.

use super::{description, differences_from};
use portolan_registry::{
    AccessChanged, AccessMode, AccessReport, AccessSettings, AuditHeadReport, AuditHeadsReport, AuditPage,
    DeviceProgress, DeviceRequest, DeviceSignIn, DeviceTokenRequest, Explanation, GrantReport, GrantRequest,
    GrantsChange, GrantsReport, LdapSettings, OidcSettings, PrincipalChange, PrincipalKind, PrincipalReport,
    PrincipalRequest, PrincipalSettings, PrincipalsReport, ProviderKind, ProviderReport, ProviderSettings,
    ProviderSummary, ProvidersReport, RepoAction, Role, SearchSettings, SecretReport, SecretRequest, WorkloadIdentity,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn time() -> String {
    "2026-12-24T06:20:11.042Z".to_owned()
}

fn text(full: bool) -> Option<String> {
    full.then(|| "x".to_owned())
}

fn access(full: bool) -> AccessReport {
    AccessReport {
        mode: AccessMode::Enforce.into(),
        cluster_id: "c".to_owned(),
        node: "eu-1".to_owned(),
        node_id: 1,
        cut_off_limit_ms: full.then_some(1),
        providers: vec![ProviderSummary { name: "corp".to_owned(), kind: ProviderKind::Ldap.into() }],
    }
}

fn principal(full: bool) -> PrincipalReport {
    let secret = SecretReport {
        number: 1,
        label: String::new(),
        created_at: time(),
        ends_at: full.then(time),
        networks: vec!["10.0.0.0/8".to_owned()],
        last_used_on: full.then(|| "2026-12-24".to_owned()),
    };
    let claims = [("repository_id".to_owned(), "7".to_owned())].into();
    PrincipalReport {
        disabled_by_file: full,
        group: full.then(|| "developers".to_owned()),
        name: "ci".to_owned(),
        kind: PrincipalKind::Robot.into(),
        enabled: true,
        home: text(full),
        provider: text(full),
        certificate: text(full),
        has_password: false,
        secrets: vec![secret],
        identities: vec![WorkloadIdentity { provider: "github".to_owned(), claims }],
        groups: vec!["team".to_owned()],
        members: full.then(|| vec!["alice".to_owned()]),
        created_at: time(),
        created_by: "admin".to_owned(),
    }
}

fn grant(full: bool) -> GrantReport {
    GrantReport {
        prefix: "team".to_owned(),
        principal: "ci".to_owned(),
        role: Role::Writer.into(),
        ends_at: full.then(time),
        granted_by: "alice".to_owned(),
        granted_at: time(),
    }
}

fn provider(full: bool) -> ProviderSettings {
    let search = || SearchSettings { base: "dc=x".to_owned(), filter: "(uid={name})".to_owned() };
    if full {
        ProviderSettings::Ldap(LdapSettings {
            url: "ldaps://x".to_owned(),
            ca: text(full),
            bind_dn: text(full),
            bind_password: None,
            users: search(),
            groups: Some(search()),
            name_attribute: "uid".to_owned(),
        })
    } else {
        ProviderSettings::Oidc(OidcSettings {
            issuer: "https://x".to_owned(),
            client_id: None,
            client_secret: None,
            audience: "portolan".to_owned(),
            groups_claim: None,
            required_claims: [].into(),
            keys: None,
            ca: None,
        })
    }
}

fn value(response: impl Serialize) -> Value {
    serde_json::to_value(response).unwrap()
}

fn responses(full: bool) -> Vec<(&'static str, Value)> {
    let unconfirmed = || vec!["us-1".to_owned()];
    let change = PrincipalChange {
        warnings: vec!["beware".to_owned()],
        name: "ci".to_owned(),
        secret: text(full),
        unconfirmed: unconfirmed(),
        pending: full,
        principal: principal(full),
    };
    let explanation = Explanation {
        allowed: full,
        principal: "ci".to_owned(),
        action: RepoAction::Push.into(),
        repo: "team/app".to_owned(),
        needed: Role::Writer.into(),
        reason: "ci is writer of team".to_owned(),
        grants: vec![grant(full)],
        limited_secrets: vec![1],
    };
    let report = ProviderReport {
        name: "corp".to_owned(),
        settings: provider(full),
        has_secret: full,
        revision: full.then_some(1),
    };
    let head = AuditHeadReport { node: "eu-1".to_owned(), sequence: 1, hash: "00".to_owned(), at: time() };
    let device = DeviceSignIn {
        provider: "corp".to_owned(),
        device_code: "x".to_owned(),
        user_code: "x".to_owned(),
        verification_uri: "https://x".to_owned(),
        verification_uri_complete: text(full),
        interval_ms: 1,
        ends_in_ms: 1,
    };
    vec![
        ("Access", value(access(full))),
        ("AccessChanged", value(AccessChanged { access: access(full), unconfirmed: unconfirmed() })),
        ("Principals", value(PrincipalsReport { principals: vec![principal(full)], next: text(full) })),
        ("PrincipalChange", value(change)),
        ("Grants", value(GrantsReport { grants: vec![grant(full)], next: text(full) })),
        (
            "GrantsChange",
            value(GrantsChange {
                warnings: vec!["beware".to_owned()],
                grants: vec![grant(full)],
                unconfirmed: unconfirmed(),
            }),
        ),
        ("Explanation", value(explanation)),
        ("Providers", value(ProvidersReport { providers: vec![report], changed: [].into(), unconfirmed: Vec::new() })),
        ("AuditPage", value(AuditPage { node: "eu-1".to_owned(), lines: vec!["{}".to_owned()], next: 1, first: 1 })),
        (
            "AuditHeads",
            value(AuditHeadsReport {
                node: Some("a".to_owned()),
                former: vec![portolan_registry::FormerMember { node: "n2".to_owned(), removed_at: head.at.clone() }],
                heads: vec![head],
            }),
        ),
        ("DeviceSignIn", value(device)),
        ("DeviceProgress", value(DeviceProgress { name: text(full), token: text(full), wait_ms: 1 })),
    ]
}

#[test]
fn every_field_of_the_responses_about_access_is_described() {
    let root = description();
    for (schema, response) in responses(true).into_iter().chain(responses(false)) {
        assert_eq!(differences_from(&root, schema, &response), [""; 0], "{response}");
    }
    let mut wrong = value(principal(true));
    wrong["identities"][0]["claims"]["repository_id"] = json!(7);
    assert_eq!(differences_from(&root, "Principal", &wrong).len(), 1, "a claim has to be a text");
}

/// Whether the example in the description is a valid request.
fn parses<T: DeserializeOwned>(example: &Value) -> bool {
    serde_json::from_value::<T>(example.clone()).is_ok()
}

#[test]
fn the_examples_of_requests_about_access_are_valid() {
    let root = description();
    type IsValid = fn(&Value) -> bool;
    let checks: [(&str, IsValid); 8] = [
        ("AccessWanted", parses::<AccessSettings>),
        ("PrincipalWanted", parses::<PrincipalRequest>),
        ("PrincipalChangeWanted", parses::<PrincipalSettings>),
        ("SecretWanted", parses::<SecretRequest>),
        ("GrantWanted", parses::<GrantRequest>),
        ("ProviderWanted", parses::<ProviderSettings>),
        ("DeviceWanted", parses::<DeviceRequest>),
        ("DeviceTokenWanted", parses::<DeviceTokenRequest>),
    ];
    for (schema, is_valid) in checks {
        let example = &root["components"]["schemas"][schema]["example"];
        assert!(!example.is_null() && is_valid(example), "{schema}: {example}");
    }
}

//! What `portolan cluster create` prepares, and the first start commits before it serves a client.

use portolan_auth::PasswordHash;
use portolan_meta::access;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{AccessMode, PrincipalKind, Role};
use portolan_meta::view::{View, ViewError};
use portolan_process::setup::FoundingSafeguards;
use rand::distr::{Alphanumeric, SampleString};

pub const FIRST_ADMIN: &str = "admin";
const PASSWORD_CHARS: usize = 32;

/// Also returns the password of the admin. It is no secret of the usual form, because that contains the id of its user,
/// which does not exist yet.
#[must_use]
pub fn generate() -> (FoundingSafeguards, String) {
    let password = Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_CHARS);
    (FoundingSafeguards { password_hash: PasswordHash::new(&password).as_str().to_owned() }, password)
}

/// The next commands that close the cluster; none if it is closed. So an interrupted start continues.
pub(crate) fn next_commands(view: &dyn View, wanted: &FoundingSafeguards) -> Result<Vec<Command>, ViewError> {
    let changes = match access::principal_id(view, FIRST_ADMIN)? {
        _ if access::settings(view)?.mode == AccessMode::Enforce => Vec::new(),
        None => vec![AccessChange::Create {
            name: FIRST_ADMIN.to_owned(),
            kind: PrincipalKind::User,
            home: None,
            password: Some(wanted.password_hash.clone()),
            external: None,
            secret: None,
        }],
        Some(principal) => vec![
            AccessChange::Grant { principal, prefix: RepoPrefix::default(), role: Role::Admin, until_ms: None },
            AccessChange::SetSettings { mode: AccessMode::Enforce, cut_off_limit_ms: None },
        ],
    };
    let command = |change| AccessCommand { author: Author::AdminToken, by: "cluster create".to_owned(), change };
    Ok(changes.into_iter().map(|change| Command::Access(Box::new(command(change)))).collect())
}

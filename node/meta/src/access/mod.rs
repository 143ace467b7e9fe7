//! Queries of users, robots, groups, their roles, and what decides about their credentials.
//!
//! Somebody may do something if one of their [`subjects`] has a grant that includes the needed role on a prefix that
//! covers the repository. Grants only add up, so the order of rows never matters.

mod admins;
mod catalog;
mod delegation;
mod grants;
mod principals;
mod settings;

pub use admins::has_admin;
pub use catalog::catalog;
pub use delegation::given_until_ms;
pub use grants::lasts;
pub use grants::{FoundGrant, GrantEntry, find_grant, grant_refusal, grants, readable};
pub use principals::{
    active_until_ms, activity, external, principal, principal_id, principal_name, principals, subjects,
};
pub use principals::{is_disabled_by_file, is_enabled, is_login_revoked, primary_secret, session_epoch};
pub use settings::{audit_heads, follows_configuration, provider, provider_revision, providers, settings, token_keys};

//! Users, robots, groups, their roles, and identity providers, for the admin API.
//!
//! - `service`: [`AccessAdmin`], and the settings of the cluster. `principals`, `secrets`, `grants`, `providers`,
//!   `sessions`: its other parts. `lifetimes`: when a new secret or role expires.
//! - `changes`: who may make a change, and its proposal. `viewer`: who may see what.
//! - `new_principal`: checks of new principals. `explain`: reasons for decisions. `reports`: rows as clients see them.
//! - `public_issuers`: the issuers at which anybody can get an account.

mod changes;
mod explain;
mod grants;
mod lifetimes;
mod new_principal;
mod principals;
mod providers;
mod public_issuers;
mod reports;
mod secrets;
mod service;
mod sessions;
mod viewer;

pub use service::AccessAdmin;

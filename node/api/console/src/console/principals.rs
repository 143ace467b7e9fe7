//! People: users, robots and groups, with their secrets and roles.
//!
//! - `kinds`: words and addresses. `rights`: what the person may manage. `forms`: what a form has done. `credentials`
//!   and `grants`: secrets and roles, which other pages show, too. `robots`: the form for a new robot.
//! - `list`: all of one kind. `details`: one of them. `removal`: what goes, before it is removed.

pub(crate) mod credentials;
mod details;
pub(crate) mod forms;
pub(crate) mod grants;
pub(crate) mod kinds;
pub(crate) mod list;
mod removal;
pub(crate) mod rights;
pub(crate) mod robots;

use super::address::USERS;
use super::serve::{get_page, post_form};
use super::state::{ConsoleSection, ConsoleState};
use axum::Router;
use kinds::{KINDS, REMOVE, REVOKE, list_address};
use portolan_api::endpoints::principals::LIST_USERS;

pub(crate) const SECTION: ConsoleSection =
    ConsoleSection { title: "People", address: USERS, needs: Some(&LIST_USERS.route) };

pub(crate) fn routes() -> Router<ConsoleState> {
    KINDS.into_iter().fold(Router::new(), |router, kind| {
        let list = list_address(kind);
        let one = format!("{list}/{{name}}");
        router
            .route(
                list,
                get_page(move |call| list::show(call, kind)).merge(post_form(move |call| list::create(call, kind))),
            )
            .route(
                &one,
                get_page(move |call| details::show(call, kind))
                    .merge(post_form(move |call| details::change(call, kind))),
            )
            .route(
                &format!("{one}{REMOVE}"),
                get_page(move |call| removal::show(call, kind))
                    .merge(post_form(move |call| removal::remove(call, kind))),
            )
            .route(
                &format!("{one}{REVOKE}"),
                get_page(move |call| removal::show_secrets(call, kind))
                    .merge(post_form(move |call| removal::revoke(call, kind))),
            )
    })
}

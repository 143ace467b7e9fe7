//! Changes that begin on the page of an image. Each has a page of its own, which keeps a refused form.
//!
//! In reading order: `subject`, then `holds`, `exceptions` and `promotion`.

mod exceptions;
pub(crate) mod holds;
mod promotion;
pub(crate) mod subject;

use super::address::{EXCEPTION, HOLD, PROMOTE};
use super::serve::{get_page, post_form};
use super::state::ConsoleState;
use axum::Router;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new()
        .route(HOLD, get_page(holds::show).merge(post_form(holds::change)))
        .route(EXCEPTION, get_page(exceptions::show).merge(post_form(exceptions::change)))
        .route(PROMOTE, get_page(promotion::show).merge(post_form(promotion::change)))
}

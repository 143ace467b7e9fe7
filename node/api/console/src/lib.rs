//! The pages for people: `console` at `/ui/`, and `sign_in` at `/login`.
//!
//! Rules and permissions do not belong here, because the console is a client of the API.

// The futures of the use cases are nested deeply.
#![recursion_limit = "256"]

mod console;
mod sign_in;

use axum::Router;
use portolan_api::{PageRoutes, PublicApi};

/// The routes of all pages. `api`: those of the API, without the middleware.
pub fn pages(public: &PublicApi, api: Router) -> PageRoutes {
    PageRoutes { login: sign_in::routes(public.clone()), console: console::routes(public, api) }
}

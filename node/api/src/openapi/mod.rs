//! Generates `openapi.json`, the OpenAPI 3.1 description of the admin API, from the endpoints. A test fails if the file
//! is outdated. To update it, run:
//!
//! ```text
//! PORTOLAN_WRITE_OPENAPI=1 cargo test -p portolan-api --lib openapi
//! ```

mod common;
mod layout;
mod paths;
mod schemas;
mod tests;

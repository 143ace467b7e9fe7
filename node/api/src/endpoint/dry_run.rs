//! Refuses each change that its client takes for a dry run. Other unknown parameters and bodies are ignored.

use crate::errors::ApiError;
use crate::limits::request_body::read_small_body;
use crate::protocol::query::Query;
use axum::body::Body;
use http::Method;
use serde_json::{Map, Value};

pub(crate) const PARAMETER: &str = "dry_run";

/// Also in the spellings of other programs, such as `dry-run` and `dryRun`.
fn is_request(key: &str, value: &str) -> bool {
    key.replace(['-', '_'], "").eq_ignore_ascii_case("dryrun") && value != "false"
}

fn refuse(reason: &str) -> Result<(), ApiError> {
    Err(ApiError::Query { key: PARAMETER, reason: reason.to_owned() })
}

/// `has_dry_run`: whether the operation takes the parameter.
pub(crate) fn check_query(method: &Method, query: &Query, has_dry_run: bool) -> Result<(), ApiError> {
    let mut requests = query.pairs().filter(|(key, value)| is_request(key, value)).peekable();
    if method.is_safe() || requests.peek().is_none() {
        Ok(())
    } else if !has_dry_run {
        refuse("is not supported by this operation, so nothing has changed; omit it to make the change")
    } else if requests.any(|(key, _)| key != PARAMETER) {
        refuse("must be spelled like this; nothing has changed")
    } else if query.get(PARAMETER) == Some("false") {
        refuse("is given more than once, with different values")
    } else {
        Ok(())
    }
}

/// For a change that has no body. The others refuse unknown fields. A body that cannot be read may be a request too.
pub(crate) async fn check_body(body: Body, idle_ms: u64) -> Result<(), ApiError> {
    let bytes = read_small_body(body, idle_ms).await?;
    let is_requested = match serde_json::from_slice::<Map<String, Value>>(&bytes) {
        Ok(fields) => fields.iter().any(|(key, value)| is_request(key, &value.to_string())),
        Err(_) => Query::of_form(&bytes).pairs().any(|(key, value)| is_request(key, value)),
    };
    if is_requested {
        refuse("belongs in the query, because this operation has no body; nothing has changed")
    } else {
        Ok(())
    }
}

//! Cross-origin requests: pages on the origins in `public.cors_origins` may read responses.

use crate::protocol::headers;
use http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, ETAG, LINK, LOCATION, ORIGIN, RANGE, RETRY_AFTER, WARNING,
    WWW_AUTHENTICATE,
};
use http::{HeaderValue, Method};
use std::time::Duration;
use tower_http::cors::{AllowHeaders, CorsLayer};

/// Time for which browsers may cache a preflight response. It is the maximum of Chromium; Firefox accepts 24 hours.
const PREFLIGHT_CACHE: Duration = Duration::from_secs(2 * 3600);

/// Returns the middleware, or `None` without origins. Origins are listed individually, because browsers do not accept
/// `*` for requests with credentials.
pub(crate) fn layer(origins: &[String]) -> Option<CorsLayer> {
    let origins: Vec<HeaderValue> = origins.iter().filter_map(|origin| origin.parse().ok()).collect();
    if origins.is_empty() {
        return None;
    }
    let methods = [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
    let exposed = [
        ACCEPT_RANGES,
        CONTENT_LENGTH,
        CONTENT_RANGE,
        ETAG,
        LINK,
        LOCATION,
        RANGE,
        RETRY_AFTER,
        WARNING,
        WWW_AUTHENTICATE,
        headers::API_VERSION,
        headers::CONTENT_DIGEST,
        headers::FILTERS_APPLIED,
        headers::REQUEST_ID,
        headers::SUBJECT,
        headers::TAG,
        headers::UPLOAD_UUID,
    ];
    let layer =
        CorsLayer::new().allow_origin(origins).allow_methods(methods).allow_headers(AllowHeaders::mirror_request());
    Some(layer.allow_credentials(true).expose_headers(exposed).max_age(PREFLIGHT_CACHE).vary([ORIGIN]))
}

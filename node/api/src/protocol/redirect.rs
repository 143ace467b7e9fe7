//! Redirects for paths with an extra slash, such as `//v2/…` and `/v2/_catalog/`. Clients produce them by joining a
//! base URL that ends with a slash and a path that begins with one; docker-registry redirects them too. Serving them
//! directly would let a request pass a proxy that filters by path.

use axum::body::Body;
use http::header::LOCATION;
use http::{HeaderValue, Response, StatusCode, Uri};

/// The paths below which this port serves resources.
const ROOTS: [&str; 2] = ["/v2/", "/api/v1/"];

/// The path with a single leading slash, if it had more and this port serves such paths.
pub(crate) fn without_extra_slashes(path: &str) -> Option<String> {
    let rest = path.strip_prefix("//")?.trim_start_matches('/');
    let path = format!("/{rest}");
    (path == "/v2" || ROOTS.iter().any(|root| path.starts_with(root))).then_some(path)
}

/// Redirects to `path`, which must begin with exactly one slash: two would name another host. 308 keeps the method and
/// the body, while 301 turns a POST into a GET.
pub(crate) fn redirect(uri: &Uri, path: &str) -> Response<Body> {
    let location = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    // Every character of a parsed URI is allowed in a header, but the conversion from text accepts only ASCII.
    if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::{LOCATION, redirect, without_extra_slashes};

    #[test]
    fn a_redirect_keeps_a_query_that_is_not_ascii() {
        let response = redirect(&"//v2/?city=Zürich".parse().unwrap(), "/v2/");

        assert_eq!(response.headers()[LOCATION].as_bytes(), "/v2/?city=Zürich".as_bytes());
    }

    #[test]
    fn only_slashes_before_a_served_path_are_removed() {
        let cases = [
            ("//v2/", Some("/v2/")),
            ("//v2", Some("/v2")),
            ("///v2/a/tags/list", Some("/v2/a/tags/list")),
            ("//api/v1/cluster", Some("/api/v1/cluster")),
            ("/v2/", None),
            ("//v20/", None),
            ("//", None),
            ("//example.org/v2/", None),
            ("//v2.example.org/", None),
            ("/x//v2/", None),
        ];
        for (path, expected) in cases {
            assert_eq!(without_extra_slashes(path).as_deref(), expected, "{path}");
        }
    }
}

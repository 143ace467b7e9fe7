//! The URL at which a client reaches this registry.

use crate::protocol::forwarded::forwarded_origin;
use http::HeaderMap;
use http::header::HOST;
use http::request::Parts;
use http::uri::Authority;
use std::sync::Arc;

/// `public.external_url`, as an extension of the requests to which it applies.
#[derive(Clone, Debug)]
pub(crate) struct ConfiguredUrl(pub(crate) Arc<str>);

/// Scheme and host of a request, such as `https://registry.example.org`. `None` if the host is missing or invalid.
///
/// `https` is whether the port uses TLS. A configured URL takes precedence, and then with `trusts_proxy` the headers of
/// the proxy.
pub fn external_url(request: &Parts, https: bool, trusts_proxy: bool) -> Option<String> {
    let Parts { headers, uri, extensions, .. } = request;
    if let Some(ConfiguredUrl(url)) = extensions.get() {
        return Some(url.to_string());
    }
    let [scheme, host] = if trusts_proxy { forwarded_origin(headers) } else { [None; 2] };
    let scheme = scheme.or_else(|| uri.scheme_str());
    let is_https = scheme.map_or(https, |scheme| scheme.eq_ignore_ascii_case("https"));
    let scheme = if is_https { "https" } else { "http" };
    let own =
        || headers.get(HOST).and_then(|host| host.to_str().ok()).or_else(|| uri.authority().map(Authority::as_str));
    let host: Authority = host.or_else(own)?.parse().ok()?;
    (!host.as_str().contains('@')).then(|| format!("{scheme}://{host}"))
}

/// Whether a proxy reports that the client uses TLS.
pub(crate) fn reports_https(headers: &HeaderMap) -> bool {
    let [scheme, _] = forwarded_origin(headers);
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::external_url;
    use http::Request;

    #[test]
    fn only_a_trusted_proxy_changes_the_url() {
        const HOST: (&str, &str) = ("host", "eu.reg");
        const PROTO: (&str, &str) = ("x-forwarded-proto", "https");
        for (target, headers, https, trusts_proxy, expected) in [
            ("/v2/", &[HOST][..], false, false, Some("http://eu.reg")),
            ("/v2/", &[HOST], true, false, Some("https://eu.reg")),
            ("/v2/", &[HOST, PROTO], false, false, Some("http://eu.reg")),
            ("/v2/", &[HOST, PROTO], false, true, Some("https://eu.reg")),
            ("/v2/", &[HOST, ("x-forwarded-host", "reg, inner")], false, true, Some("http://reg")),
            ("/v2/", &[("host", "[::1]:5000")], false, false, Some("http://[::1]:5000")),
            (
                "/v2/",
                &[HOST, ("forwarded", "for=192.0.2.1;proto=https;host=\"reg:8443\"")],
                false,
                true,
                Some("https://reg:8443"),
            ),
            ("/v2/", &[HOST, ("forwarded", "proto=https;host=reg")], false, false, Some("http://eu.reg")),
            ("/v2/", &[HOST, ("forwarded", "Proto=HTTPS, proto=http")], false, true, Some("https://eu.reg")),
            (
                "/v2/",
                &[HOST, PROTO, ("forwarded", "proto=http;host=\"[::1]:1\"")],
                false,
                true,
                Some("https://[::1]:1"),
            ),
            ("/v2/", &[HOST, ("x-forwarded-host", "")], false, true, Some("http://eu.reg")),
            // HTTP/2 has no `Host` header.
            ("https://eu.reg/v2/", &[], false, false, Some("https://eu.reg")),
            ("/v2/", &[], false, false, None),
            ("/v2/", &[("host", "a\"b")], false, false, None),
            ("/v2/", &[("host", "user@eu.reg")], false, false, None),
        ] {
            let request = headers
                .iter()
                .fold(Request::builder().uri(target), |request, (name, value)| request.header(*name, *value));
            let (parts, ()) = request.body(()).unwrap().into_parts();
            let url = external_url(&parts, https, trusts_proxy);
            assert_eq!(url.as_deref(), expected, "{target} {headers:?}");
        }
    }
}

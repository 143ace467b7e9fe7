//! Protection against cross-site request forgery: refuses forms that pages of other sites send with the cookies of the
//! browser.

use http::header::ORIGIN;
use http::{HeaderMap, HeaderName};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Whether a form comes from a page of the console. Browsers tell where a request comes from, and no page can change
/// that: in `Sec-Fetch-Site`, if they use TLS or the same machine, and in `Origin`. `url`: the address at which the
/// browser reaches this registry.
pub(crate) fn is_same_origin(headers: &HeaderMap, url: &str) -> bool {
    if let Some(site) = headers.get(FETCH_SITE) {
        return site == "same-origin";
    }
    let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok());
    // A proxy may end TLS, and the node may not know it.
    origin.and_then(host).is_some_and(|origin| host(url).is_some_and(|own| origin.eq_ignore_ascii_case(own)))
}

fn host(url: &str) -> Option<&str> {
    url.split_once("://").map(|(_, host)| host)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{HeaderMap, HeaderName, is_same_origin};

    #[test]
    fn only_forms_of_the_same_host_count() {
        for (headers, expected) in [
            (&[("sec-fetch-site", "same-origin")][..], true),
            (&[("sec-fetch-site", "same-origin"), ("origin", "https://eu.reg")], true),
            (&[("sec-fetch-site", "same-site"), ("origin", "http://eu.reg:5000")], false),
            (&[("sec-fetch-site", "cross-site")], false),
            (&[("sec-fetch-site", "none")], false),
            (&[("origin", "http://eu.reg:5000")], true),
            (&[("origin", "https://EU.reg:5000")], true),
            (&[("origin", "http://eu.reg")], false),
            (&[("origin", "http://evil.example")], false),
            (&[("origin", "null")], false),
            (&[], false),
        ] {
            let pairs = headers.iter().map(|&(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
            let given: HeaderMap = pairs.collect();
            assert_eq!(is_same_origin(&given, "http://eu.reg:5000"), expected, "{headers:?}");
        }
    }
}

//! The style sheet, the script and the icon. They are part of the program, so the console needs no other host.

use super::gzip;
use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, VARY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use portolan_api::headers;
use portolan_api::query::Query;
use portolan_oci::Digest;
use std::sync::LazyLock;

/// Length of the version in an address.
const VERSION: usize = 12;

/// A file of the console.
pub(crate) struct ConsoleAsset {
    path: &'static str,
    media_type: &'static str,
    content: &'static [u8],
    compressed: Bytes,
    /// Beginning of its digest. Browsers keep the file until the address changes.
    version: String,
}

pub(crate) static STYLE: LazyLock<ConsoleAsset> = LazyLock::new(|| {
    ConsoleAsset::new("/ui/assets/console.css", "text/css; charset=utf-8", include_bytes!("console.css"))
});
pub(crate) static SCRIPT: LazyLock<ConsoleAsset> = LazyLock::new(|| {
    ConsoleAsset::new("/ui/assets/console.js", "text/javascript; charset=utf-8", include_bytes!("console.js"))
});
pub(crate) static ICON: LazyLock<ConsoleAsset> =
    LazyLock::new(|| ConsoleAsset::new("/ui/assets/icon.svg", "image/svg+xml", include_bytes!("icon.svg")));

impl ConsoleAsset {
    fn new(path: &'static str, media_type: &'static str, content: &'static [u8]) -> Self {
        let mut version = Digest::sha256_of(content).hex();
        version.truncate(VERSION);
        Self { path, media_type, content, compressed: gzip::compress(content).into(), version }
    }

    /// The address with the version.
    pub(crate) fn address(&self) -> String {
        format!("{}?v={}", self.path, self.version)
    }

    fn respond(&self, request: &Request) -> Response<Body> {
        let is_compressed = portolan_api::headers::accepts_gzip(request.headers());
        let body = if is_compressed { self.compressed.clone() } else { Bytes::from_static(self.content) };
        let mut response = Response::new(Body::from(body));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.media_type));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
        if is_compressed {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        // During an upgrade, the page may come from a node of another version.
        let is_current = Query::of(request.uri()).get("v") == Some(self.version.as_str());
        let policy = if is_current { "public, max-age=31536000, immutable" } else { "no-cache" };
        headers.insert(CACHE_CONTROL, HeaderValue::from_static(policy));
        response
    }
}

/// `GET /ui/assets/NAME`. Everybody may read these files.
pub(crate) async fn asset(request: Request) -> Response<Body> {
    let found = [&STYLE, &SCRIPT, &ICON].into_iter().find(|asset| asset.path == request.uri().path());
    found.map_or_else(|| headers::empty(StatusCode::NOT_FOUND), |asset| asset.respond(&request))
}

#[cfg(test)]
mod tests {
    use super::STYLE;
    use std::collections::BTreeMap;

    /// Minimum contrast of texts, and that of borders and lines, for WCAG 2.1 AA.
    const TEXT: f64 = 4.5;
    const LINE: f64 = 3.0;

    type Colours<'s> = BTreeMap<&'s str, [f64; 3]>;

    /// The colours of a scheme, by their names.
    fn colours(rule: &str) -> Colours<'_> {
        let definitions = rule.split(';').filter_map(|text| text.trim().strip_prefix("--")?.split_once(": #"));
        definitions.map(|(name, hex)| (name, channels(hex))).collect()
    }

    fn channels(hex: &str) -> [f64; 3] {
        let width = hex.len() / 3;
        [0, 1, 2].map(|at| {
            let digits = hex[at * width..(at + 1) * width].repeat(2 / width);
            f64::from(u8::from_str_radix(&digits, 16).expect("two digits")) / 255.0
        })
    }

    /// The formula of WCAG 2.1.
    fn contrast(one: [f64; 3], other: [f64; 3]) -> f64 {
        let linear = |part: f64| if part <= 0.04045 { part / 12.92 } else { ((part + 0.055) / 1.055).powf(2.4) };
        let [one, other] = [one, other].map(|colour| {
            let [red, green, blue] = colour.map(linear);
            0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05
        });
        one.max(other) / one.min(other)
    }

    fn check(colours: &Colours<'_>, fronts: &[&str], grounds: &[&str], minimum: f64) {
        for (front, ground) in fronts.iter().flat_map(|front| grounds.iter().map(move |ground| (front, ground))) {
            let found = contrast(colours[front], colours[ground]);
            assert!(found >= minimum, "{front} on {ground}: {found:.2}");
        }
    }

    #[test]
    fn all_texts_have_enough_contrast_in_both_schemes() {
        const GROUNDS: [&str; 7] =
            ["ground", "surface", "good-ground", "busy-ground", "warning-ground", "bad-ground", "idle-ground"];
        let style = std::str::from_utf8(STYLE.content).expect("the style sheet is a text");
        let schemes: Vec<Colours<'_>> =
            style.split(":root {").skip(1).filter_map(|rest| rest.split('}').next()).map(colours).collect();
        assert_eq!(schemes.len(), 2, "a light and a dark one");
        for colours in &schemes {
            check(colours, &["text", "soft", "accent"], &GROUNDS, TEXT);
            for tone in ["good", "busy", "warning", "bad", "idle"] {
                check(colours, &[tone], &["surface", &format!("{tone}-ground")], TEXT);
            }
            for (front, ground) in [("on-accent", "accent"), ("surface", "bad"), ("ground", "text")] {
                check(colours, &[front], &[ground], TEXT);
            }
            check(colours, &["edge", "accent"], &["ground", "surface"], LINE);
            check(colours, &["series0", "series1", "series2", "series3", "series4", "series5"], &["surface"], LINE);
        }
    }
}

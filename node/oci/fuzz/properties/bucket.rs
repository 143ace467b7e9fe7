//! Properties of the parsers of `node/bucket`.

use crate::credentials::BucketKeys;
use crate::error::BucketFailure;
use crate::names::{BucketProvider, BucketUrl, ObjectKey};

/// Names have one normal form, a file means the same after a Windows editor has saved it, and errors are short lines.
pub(crate) fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(url) = text.parse::<BucketUrl>() {
        assert!(!url.name.is_empty() && !url.to_string().ends_with('/'));
        assert_eq!(url.to_string().parse().ok(), Some(url));
    }
    assert!(ObjectKey::parse(&text).is_none_or(|key| key.to_string() == text));
    let saved = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    for provider in BucketProvider::ALL {
        let keys = BucketKeys::parse(provider, &text).ok();
        assert!(keys == BucketKeys::parse(provider, &saved).ok());
        assert!(keys.is_none_or(|keys| !keys.secret.is_empty() && !keys.id.contains(char::is_control)));
    }
    let failure = BucketFailure::of_response(403, "Forbidden", &text).to_string();
    assert!(failure.chars().count() <= 200 && !failure.contains(char::is_control));
}

//! Times in reports and requests.

use chrono::DateTime;
use std::time::{Duration, UNIX_EPOCH};

/// The latest time that RFC 3339 can express, with a year of four digits, in milliseconds since the Unix epoch.
const LAST_MOMENT_MS: u64 = 253_402_300_799_999;

/// Formats a time of the cluster's clock in UTC with milliseconds, as in all reports. `at_ms`: milliseconds since the
/// Unix epoch.
#[must_use]
pub fn rfc3339(at_ms: u64) -> String {
    // Only a broken clock produces a later time, which RFC 3339 cannot express.
    let moment = UNIX_EPOCH + Duration::from_millis(at_ms.min(LAST_MOMENT_MS));
    humantime::format_rfc3339_millis(moment).to_string()
}

/// Parses a time of RFC 3339, such as `2025-11-21T12:20:31.999+01:00`, to milliseconds since the Unix epoch. The seconds
/// may be missing, and a day alone begins at midnight in UTC.
#[must_use]
pub fn parse_moment(text: &str) -> Option<u64> {
    let complete = match text.split_at_checked("2025-11-21T11:20".len()) {
        None => format!("{text}T00:00:00Z"),
        // `date -Ins` prints a comma.
        Some((_, rest)) if rest.starts_with(':') => text.replace(',', "."),
        Some((minute, offset)) => format!("{minute}:00{offset}"),
    };
    u64::try_from(DateTime::parse_from_rfc3339(&complete).ok()?.timestamp_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::{parse_moment, rfc3339};

    #[test]
    fn moments_are_parsed_with_and_without_seconds() {
        for (text, expected) in [
            ("2025-11-21T11:20:31.999Z", Some(1_763_724_031_999)),
            ("2025-11-21T11:20:31Z", Some(1_763_724_031_000)),
            ("2025-11-21T11:20Z", Some(1_763_724_000_000)),
            ("2025-11-21T11:20", None),
            ("2025-11-21", Some(1_763_683_200_000)),
            ("2025-11-21T11:20:31+00:00", Some(1_763_724_031_000)),
            ("2025-11-21T12:20+01:00", Some(1_763_724_000_000)),
            ("2025-11-21 07:50:31-03:30", Some(1_763_724_031_000)),
            ("2025-11-22T01:20:31,999123456+14:00", Some(1_763_724_031_999)),
            ("2025-11-21t11:20:31z", Some(1_763_724_031_000)),
            ("1970-01-01T00:00:00+01:00", None),
            ("", None),
        ] {
            assert_eq!(parse_moment(text), expected, "{text}");
        }
    }

    #[test]
    fn every_timestamp_has_a_valid_date() {
        for (at_ms, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_763_724_031_999, "2025-11-21T11:20:31.999Z"),
            (u64::MAX, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(rfc3339(at_ms), expected);
        }
    }
}

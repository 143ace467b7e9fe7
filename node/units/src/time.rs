//! Dates and times as text, in UTC. Functions that take the text of a time return any other text unchanged.

use chrono::{DateTime, Utc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
pub const DAY: Duration = Duration::from_millis(DAY_MS);

/// The latest time that RFC 3339 can express, with a year of four digits, in milliseconds since the Unix epoch.
const LAST_MOMENT_MS: u64 = 253_402_300_799_999;
/// Age up to which a moment is shown without its date.
const SAME_DAY: Duration = Duration::from_secs(20 * 3_600);
/// Within this time, a day needs no year.
const HALF_A_YEAR_MS: u64 = 182 * DAY_MS;

/// Converts to whole milliseconds; larger values become `u64::MAX`.
#[must_use]
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts to milliseconds since the Unix epoch; earlier times become 0.
#[must_use]
pub fn unix_ms(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).map_or(0, milliseconds)
}

/// Reads the clock of this machine. Time stamps in the state come from the cluster's clock instead.
#[must_use]
pub fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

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

/// Formats the date of a moment in seconds since 1970: `1 January 2026`.
#[must_use]
pub fn date(seconds: i64) -> String {
    from_seconds(seconds).format("%-d %B %Y").to_string()
}

/// Formats the date for programs: `2026-01-01`.
#[must_use]
pub fn iso_date(seconds: i64) -> String {
    from_seconds(seconds).format("%F").to_string()
}

/// The same for a moment in milliseconds since 1970.
#[must_use]
pub fn iso_day(at_ms: u64) -> String {
    from_ms(at_ms).format("%F").to_string()
}

/// Formats the time of day of a moment in milliseconds since 1970: `11:20:31 UTC`.
#[must_use]
pub fn clock(at_ms: u64) -> String {
    from_ms(at_ms).format("%T UTC").to_string()
}

/// Formats a moment in the past: `02:14 UTC`, or `17 December 2026, 02:14 UTC` if the time alone could mean another
/// day.
#[must_use]
pub fn moment(at: SystemTime, now: SystemTime) -> String {
    let age = now.duration_since(at).unwrap_or_default();
    from_ms(unix_ms(at)).format(if age < SAME_DAY { "%R UTC" } else { "%-d %B %Y, %R UTC" }).to_string()
}

/// A time of RFC 3339 without its fraction and zone: `2026-12-24 15:04:59`.
#[must_use]
pub fn second(time: &str) -> String {
    reformat(time, |_| "%F %T")
}

/// A time of RFC 3339 without its seconds: `2026-12-24 15:04 UTC`.
#[must_use]
pub fn minute(time: &str) -> String {
    reformat(time, |_| if has_time_of_day(time) { "%F %R UTC" } else { "%F" })
}

/// The day of a time of RFC 3339: `24 Dec`, and with the year if it is far from now: `24 Dec 2027`.
#[must_use]
pub fn day(time: &str, now_ms: u64) -> String {
    reformat(time, |at_ms| if at_ms.abs_diff(now_ms) < HALF_A_YEAR_MS { "%-d %b" } else { "%-d %b %Y" })
}

/// The same with the time of day, if the text has one: `24 Dec 15:04 UTC`.
#[must_use]
pub fn day_and_minute(time: &str, now_ms: u64) -> String {
    let at_ms = parse_moment(time).filter(|_| has_time_of_day(time));
    let minute = at_ms.map(|at_ms| from_ms(at_ms).format(" %R UTC").to_string());
    day(time, now_ms) + &minute.unwrap_or_default()
}

fn has_time_of_day(time: &str) -> bool {
    time.contains(':')
}

fn reformat(time: &str, format_of: impl FnOnce(u64) -> &'static str) -> String {
    parse_moment(time).map_or_else(|| time.to_owned(), |at_ms| from_ms(at_ms).format(format_of(at_ms)).to_string())
}

fn from_ms(at_ms: u64) -> DateTime<Utc> {
    from_seconds((at_ms / 1_000).cast_signed())
}

/// Later times come only from a broken clock or certificate, and are shown as the last one.
fn from_seconds(seconds: i64) -> DateTime<Utc> {
    DateTime::from_timestamp(seconds.min((LAST_MOMENT_MS / 1_000).cast_signed()), 0).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{
        Duration, SystemTime, UNIX_EPOCH, date, iso_date, iso_day, minute, moment, parse_moment, rfc3339, second,
    };

    #[test]
    fn dates_follow_the_gregorian_calendar() {
        for (seconds, expected) in [
            (0, "1 January 1970"),
            (-1, "31 December 1969"),
            (951_782_400, "29 February 2000"),
            (951_868_800, "1 March 2000"),
            (1_797_608_450, "18 December 2026"),
            (1_893_456_000, "1 January 2030"),
            (4_107_542_400, "1 March 2100"),
        ] {
            assert_eq!(date(seconds), expected);
        }
        assert_eq!(iso_date(951_782_400), "2000-02-29");
    }

    #[test]
    fn a_moment_has_a_date_only_if_its_time_alone_is_ambiguous() {
        let at: SystemTime = UNIX_EPOCH + Duration::from_secs(1_797_560_040);
        assert_eq!(moment(at, at + Duration::from_secs(3_600)), "02:14 UTC");
        assert_eq!(moment(at, at + Duration::from_secs(90_000)), "18 December 2026, 02:14 UTC");
        assert_eq!(
            moment(at + Duration::from_secs(5), at),
            "02:14 UTC",
            "a moment in the future is shown without a date"
        );
    }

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

    #[test]
    fn a_time_may_be_a_day() {
        for (text, expected) in [
            ("1970-01-02", Some(86_400_000)),
            ("1970-01-01T00:00:01Z", Some(1_000)),
            ("1970-01-01T00:00:01.042Z", Some(1_042)),
            ("1969-12-31", None),
            ("yesterday", None),
            ("", None),
        ] {
            assert_eq!(parse_moment(text), expected, "{text:?}");
        }
    }

    #[test]
    fn minutes_are_in_utc_and_extreme_times_have_a_date() {
        for (time, expected) in [
            ("2026-12-24T15:04:59.999Z", "2026-12-24 15:04 UTC"),
            ("2026-12-24T00:04+01:00", "2026-12-23 23:04 UTC"),
            ("2026-12-24", "2026-12-24"),
            ("not a time, but long enough", "not a time, but long enough"),
        ] {
            assert_eq!(minute(time), expected);
        }
        assert_eq!(second("2026-12-24T15:04:59.999Z"), "2026-12-24 15:04:59");
        assert_eq!([iso_day(u64::MAX), iso_date(i64::MAX)], ["9999-12-31"; 2]);
    }
}

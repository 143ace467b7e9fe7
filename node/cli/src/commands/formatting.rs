//! Formats numbers and times for people: few digits, and a unit if there is one.

use portolan_units::rounded;
pub use portolan_units::rounded::counted;
pub use portolan_units::rounded::{short as age, size as bytes};
use portolan_units::time::{DAY_MS, parse_moment};
pub use portolan_units::time::{clock, milliseconds, minute, now_ms};
pub(crate) use portolan_units::time::{day, day_and_minute};

/// Number of hexadecimal digits of an abbreviated digest.
pub(super) const SHORT_DIGEST: usize = 12;

/// A count, or a rate of events: `0`, `0.4`, `12`, `1.2k`.
pub fn count(number: f64) -> String {
    let (scaled, unit) = rounded::scaled(number, &["", "k", "M", "G"]);
    let is_whole = (scaled * 10.0).round() % 10.0 == 0.0;
    let decimals = usize::from(scaled < 9.95 && !is_whole);
    format!("{scaled:.decimals$}{unit}")
}

/// A round trip: `0.25`, `80.2`, `1204`.
pub fn round_trip(milliseconds: f64) -> String {
    let decimals = match milliseconds {
        few if few < 9.995 => 2,
        some if some < 999.95 => 1,
        _ => 0,
    };
    format!("{milliseconds:.decimals$}")
}

/// The time between a time in RFC 3339 and now, in whole units: `2h`, `30d`. A text that is not a time stays as it is.
pub(crate) fn distance(time: &str, now_ms: u64) -> String {
    parse_moment(time).map_or_else(|| time.to_owned(), |at| age(at.abs_diff(now_ms)))
}

/// Whether a time in RFC 3339 is over.
pub(crate) fn is_over(time: &str, now_ms: u64) -> bool {
    parse_moment(time).is_some_and(|at| at <= now_ms)
}

/// The same as [`distance`] for a time that is accurate to a day: `today`, `30d`.
pub(crate) fn distance_in_days(time: &str, now_ms: u64) -> String {
    match parse_moment(time).map(|at| at.abs_diff(now_ms) / DAY_MS) {
        Some(0) => "today".to_owned(),
        Some(days) => format!("{days}d"),
        None => time.to_owned(),
    }
}

/// A prefix of repository names, in tables and sentences.
pub fn prefix_label(prefix: &str) -> &str {
    if prefix.is_empty() { "(all)" } else { prefix }
}

/// A number with separators: `1,204`.
pub fn grouped(number: u64) -> String {
    rounded::grouped(&number.to_string())
}

/// Abbreviates the digest at the end of a text, such as `team/app@sha256:2d711642b726`.
pub(crate) fn short_digest(text: &str) -> &str {
    let digits = ["sha256:", "sha512:"].into_iter().find_map(|name| Some(text.rfind(name)? + name.len()));
    digits.and_then(|start| text.get(..start + SHORT_DIGEST)).unwrap_or(text)
}

/// Wraps a text at a width, and cuts longer words.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let last = lines.len() - 1;
        let used = lines[last].chars().count();
        if used == 0 {
            lines[last] = cut(word, width);
        } else if used + 1 + word.chars().count() <= width {
            lines[last].push(' ');
            lines[last].push_str(word);
        } else {
            lines.push(cut(word, width));
        }
    }
    lines
}

/// Cuts a text to a width, and marks the cut with an ellipsis.
pub fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let mut kept: String = text.chars().take(width.saturating_sub(1)).collect();
    if width > 0 {
        kept.push('…');
    }
    kept
}

/// Removes the spaces with which tables fill their lines.
#[doc(hidden)]
pub fn trimmed(text: &str) -> String {
    text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::{clock, count, cut, day, day_and_minute, distance, distance_in_days, round_trip, short_digest};

    #[test]
    fn numbers_are_rounded_and_abbreviated_with_a_unit() {
        for (number, expected) in [
            (0.0, "0"),
            (0.42, "0.4"),
            (3.0, "3"),
            (3.99, "4"),
            (12.6, "13"),
            (999.7, "1k"),
            (1_234.0, "1.2k"),
            (52_000.0, "52k"),
        ] {
            assert_eq!(count(number), expected);
        }
        for (milliseconds, expected) in [(0.254, "0.25"), (9.999, "10.0"), (80.24, "80.2"), (1_204.4, "1204")] {
            assert_eq!(round_trip(milliseconds), expected);
        }
        assert_eq!(clock(1_763_724_031_999), "11:20:31 UTC");
    }

    #[test]
    fn only_digests_are_abbreviated() {
        let digest = format!("sha256:{}", "0123456789abcdef".repeat(4));
        for (text, expected) in [
            (digest.clone(), "sha256:0123456789ab"),
            (format!("team/app@{digest}"), "team/app@sha256:0123456789ab"),
            ("team/app:v1".to_owned(), "team/app:v1"),
            ("sha256:v1".to_owned(), "sha256:v1"),
        ] {
            assert_eq!(short_digest(&text), expected);
        }
    }

    #[test]
    fn times_are_short_and_those_far_away_have_a_year() {
        // 2026-12-18T12:00:00Z
        let now_ms = 1_797_595_200_000;
        for (time, expected) in [
            ("2026-12-24T06:20:11.042Z", ["24 Dec", "24 Dec 06:20 UTC", "5d"]),
            ("2027-01-03T00:00:00Z", ["3 Jan", "3 Jan 00:00 UTC", "15d"]),
            ("2026-12-18T09:30:00Z", ["18 Dec", "18 Dec 09:30 UTC", "2h"]),
            ("2028-12-18T12:00:00Z", ["18 Dec 2028", "18 Dec 2028 12:00 UTC", "731d"]),
            ("2026-12-24", ["24 Dec", "24 Dec", "5d"]),
            ("soon", ["soon"; 3]),
            ("2026-13-24", ["2026-13-24"; 3]),
        ] {
            assert_eq!([day(time, now_ms), day_and_minute(time, now_ms), distance(time, now_ms)], expected, "{time}");
        }
        for (time, expected) in [
            ("2026-12-17T12:00:01Z", "today"),
            ("2026-12-17T12:00:00Z", "1d"),
            ("2026-11-18T12:00:00Z", "30d"),
            ("soon", "soon"),
        ] {
            assert_eq!(distance_in_days(time, now_ms), expected);
        }
    }

    #[test]
    fn cut_texts_end_with_an_ellipsis() {
        assert_eq!((cut("eu-west", 7), cut("eu-west", 6)), ("eu-west".to_owned(), "eu-we…".to_owned()));
        assert_eq!((cut("eu", 1), cut("eu", 0)), ("…".to_owned(), String::new()));
    }
}

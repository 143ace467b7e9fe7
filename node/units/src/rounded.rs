//! Prints numbers for people: durations, sizes and rates with about three digits.

use std::time::Duration;

/// A size in decimal units, as on the labels of disks: `0 B`, `999 kB`, `4.2 MB`.
#[must_use]
pub fn size(bytes: f64) -> String {
    let (number, unit) = scaled(bytes, &["B", "kB", "MB", "GB", "TB", "PB"]);
    let decimals = usize::from(number < 9.95 && unit != "B");
    format!("{number:.decimals$} {unit}")
}

/// Scales a number to the largest of these units in which it is at least 1, each a thousand of the one before. A number
/// that would round up to 1,000 gets the next unit.
#[must_use]
pub fn scaled<'a>(mut number: f64, units: &[&'a str]) -> (f64, &'a str) {
    let mut at = 0;
    while number >= 999.5 && at + 1 < units.len() {
        number /= 1_000.0;
        at += 1;
    }
    (number.max(0.0), units[at])
}

/// A rate in bits per second: `1 Gbit/s`, `1.5 Mbit/s`.
#[must_use]
pub fn rate(bits: u64) -> String {
    let (factor, unit) = match bits {
        1_000_000_000.. => (1e9, "Gbit/s"),
        1_000_000.. => (1e6, "Mbit/s"),
        _ => (1e3, "kbit/s"),
    };
    let number = format!("{:.1}", bits as f64 / factor);
    format!("{} {unit}", number.strip_suffix(".0").unwrap_or(&number))
}

/// A duration in sentences and tables: `340 µs`, `12 ms`, `3.1 s`, `2 min 03 s`, `2 h 03 min`.
#[must_use]
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match duration.as_micros() {
        0 => "0 s".to_owned(),
        micros @ ..1_000 => format!("{micros} µs"),
        micros @ ..1_000_000 => format!("{} ms", micros / 1_000),
        micros @ ..100_000_000 => format!("{:.1} s", micros as f64 / 1e6),
        _ if seconds < 3_600 => format!("{} min {:02} s", seconds / 60, seconds % 60),
        _ => format!("{} h {:02} min", seconds / 3_600, seconds / 60 % 60),
    }
}

/// A duration in a narrow column, in whole units: `4s`, `12m`, `3h`, `2d`.
#[must_use]
pub fn short(milliseconds: u64) -> String {
    match milliseconds / 1_000 {
        seconds @ 0..100 => format!("{seconds}s"),
        seconds @ 100..6_000 => format!("{}m", seconds / 60),
        seconds @ 6_000..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// The time since an event: `now`, `4 s ago`, `12 min ago`, `3 h ago`.
#[must_use]
pub fn ago(milliseconds: u64) -> String {
    match milliseconds / 1_000 {
        0 => "now".to_owned(),
        seconds @ 1..120 => format!("{seconds} s ago"),
        seconds @ 120..7_200 => format!("{} min ago", seconds / 60),
        seconds => format!("{} h ago", seconds / 3_600),
    }
}

/// The digits of a whole number with separators between thousands: `1,204`.
#[must_use]
pub fn grouped(digits: &str) -> String {
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number with its noun: `1 blob`, `1,204 blobs`, `2 repositories`, `3 days`.
#[must_use]
pub fn counted(number: u64, noun: &str) -> String {
    let digits = grouped(&number.to_string());
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u'])) {
        _ if number == 1 => format!("{digits} {noun}"),
        Some(stem) => format!("{digits} {stem}ies"),
        None => format!("{digits} {noun}s"),
    }
}

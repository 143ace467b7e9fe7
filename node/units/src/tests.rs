//! Tests of all modules, because each printed text has to be parsed again.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use crate::parse::UnitError;
use crate::{exact, parse, rounded};
use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
use std::time::Duration;

#[test]
fn durations_are_parsed_in_all_common_forms() {
    let ms = Duration::from_millis;
    for (text, want) in [
        ("0", Some(Duration::ZERO)),
        ("0ms", Some(Duration::ZERO)),
        ("250ms", Some(ms(250))),
        ("300us", Some(Duration::from_micros(300))),
        ("1.5s", Some(ms(1_500))),
        ("80MS", Some(ms(80))),
        ("20 s", Some(ms(20_000))),
        ("5m", Some(ms(300_000))),
        ("1h30m", Some(ms(5_400_000))),
        ("1h 30m", Some(ms(5_400_000))),
        (" 2 days ", Some(ms(172_800_000))),
        ("1M", Some(Duration::from_secs(2_630_016))),
        ("18446744073709551615s", Some(Duration::from_secs(u64::MAX))),
        ("18446744073709551615s 1000ms", None),
        ("999999999999999999h", None),
        ("60", None),
        ("1h30", None),
        ("s", None),
        ("-1s", None),
        ("1,5s", None),
        ("", None),
    ] {
        assert_eq!(parse::duration(text).ok(), want, "{text:?}");
    }
}

#[test]
fn milliseconds_refuse_fractions_and_ambiguous_units() {
    for (text, want) in [
        ("1h30m", Some(5_400_000)),
        ("1.5s", Some(1_500)),
        ("1month", Some(2_630_016_000)),
        ("5M", None),
        ("1d 5M", None),
        ("300us", None),
        ("4MiB", None),
    ] {
        assert_eq!(parse::milliseconds(text).ok(), want, "{text:?}");
    }
}

#[test]
fn sizes_are_decimal_or_binary() {
    for (text, want) in [
        ("1500", Some(1_500)),
        ("7B", Some(7)),
        ("4MB", Some(4_000_000)),
        ("4 MB", Some(4_000_000)),
        ("4mb", Some(4_000_000)),
        ("1.1 kB", Some(1_100)),
        ("256KiB", Some(262_144)),
        ("1.5GiB", Some(3 << 29)),
        ("10GiB", Some(10 << 30)),
        ("18446744073709551615", Some(u64::MAX)),
        ("18446744073709551615B", Some(u64::MAX)),
        ("18446744073709551616B", None),
        ("99999999999TiB", None),
        ("4M", None),
        ("-4MB", None),
        ("1.2.3MB", None),
        ("MB", None),
        ("", None),
    ] {
        assert_eq!(parse::size(text).ok(), want, "{text:?}");
    }
}

#[test]
fn rates_are_in_bits_or_bytes_and_never_ambiguous() {
    for (text, want) in [
        ("1gbit", Some(1_000_000_000)),
        ("200Mbit/s", Some(200_000_000)),
        ("1.5 Gbit/s", Some(1_500_000_000)),
        ("56kbit", Some(56_000)),
        ("20MB", Some(160_000_000)),
        ("500 kB/s", Some(4_000_000)),
        ("20mb", None),
        ("20Mb/s", None),
        ("20", None),
        ("MB", None),
        ("", None),
    ] {
        assert_eq!(parse::rate(text).ok(), want, "{text:?}");
    }
    assert_eq!(parse::rate("fast").unwrap_err(), UnitError::Rate);
}

#[test]
fn exact_texts_use_the_largest_lossless_unit() {
    assert_eq!(exact::duration(Duration::from_millis(5_400_500)), "1h 30m 500ms");
    assert_eq!([0, 500, 90_000, 86_400_000].map(exact::milliseconds), ["0 ms", "500 ms", "90 s", "1 d"]);
    assert_eq!(
        [0, 1_500, 1 << 25, 1 << 30, 3 << 29].map(exact::size),
        ["0 B", "1500 B", "32 MiB", "1 GiB", "1536 MiB"]
    );
    assert_eq!([1, 56_000, 10_000_000].map(exact::rate), ["1 bit", "56 kbit", "10 mbit"]);
    assert_eq!(exact::without_spaces("1h 30m"), "1h30m");
}

#[test]
fn rounded_texts_have_about_three_digits() {
    for (bytes, want) in [
        (0.0, "0 B"),
        (999.4, "999 B"),
        (999.6, "1.0 kB"),
        (9_940.0, "9.9 kB"),
        (9_960.0, "10 kB"),
        (4_200_000.0, "4.2 MB"),
        (999_600_000.0, "1.0 GB"),
        (31e18, "31000 PB"),
    ] {
        assert_eq!(rounded::size(bytes), want);
    }
    let micros = [0, 340, 12_999, 3_140_000, 123_000_000, 7_380_000_000].map(Duration::from_micros);
    assert_eq!(micros.map(rounded::duration), ["0 s", "340 µs", "12 ms", "3.1 s", "2 min 03 s", "2 h 03 min"]);
    assert_eq!([500, 1_500_000, 1_000_000_000].map(rounded::rate), ["0.5 kbit/s", "1.5 Mbit/s", "1 Gbit/s"]);
    let short = [0, 99_999, 100_000, 5_999_000, 6_000_000, 172_800_000].map(rounded::short);
    assert_eq!(short, ["0s", "99s", "1m", "99m", "1h", "2d"]);
    let ago = [999, 1_000, 119_999, 120_000, 7_200_000].map(rounded::ago);
    assert_eq!(ago, ["now", "1 s ago", "119 s ago", "2 min ago", "2 h ago"]);
}

/// Whether a rounded value is that of the text within a factor of two, which separates it from each other unit.
fn is_near(rounded: u128, value: u128) -> bool {
    rounded <= value.saturating_mul(2) && value <= rounded.saturating_mul(2)
}

proptest! {
    #[test]
    fn exact_texts_parse_to_the_same_value(number in any::<u64>(), shift in 0_u32..64, nanos in 0_u32..1_000_000_000) {
        // Small numbers are as likely as large ones.
        let number = number >> shift;
        let time = Duration::new(number, nanos);
        for text in [exact::duration(time), exact::without_spaces(&exact::duration(time))] {
            prop_assert_eq!(parse::duration(&text), Ok(time), "{}", text);
        }
        for unit in [1, 1_000, 60_000, 86_400_000] {
            let milliseconds = (number >> 32) * unit;
            prop_assert_eq!(parse::milliseconds(&exact::milliseconds(milliseconds)), Ok(milliseconds));
            prop_assert_eq!(parse::rate(&exact::rate(milliseconds)), Ok(milliseconds));
        }
        for size in [number, number >> 20 << 20] {
            prop_assert_eq!(parse::size(&exact::size(size)), Ok(size));
            prop_assert_eq!(parse::size(&exact::without_spaces(&exact::size(size))), Ok(size));
        }
    }

    #[test]
    fn rounded_texts_parse_to_a_similar_value(number in 1_000_u64..1 << 60, shift in 0_u32..50) {
        let number = (number >> shift).max(1_000);
        let size = parse::size(&rounded::size(number as f64)).unwrap();
        let rate = parse::rate(&rounded::rate(number)).unwrap();
        let time = Duration::from_micros(number);
        let duration = parse::duration(&rounded::duration(time)).unwrap();
        let short = parse::duration(&rounded::short(number)).unwrap();
        prop_assert!(is_near(size.into(), number.into()), "{} B", size);
        prop_assert!(is_near(rate.into(), number.into()), "{} bit/s", rate);
        prop_assert!(is_near(duration.as_micros(), time.as_micros()), "{:?}", duration);
        prop_assert!(is_near(short.as_millis(), number.into()), "{:?}", short);
    }

    #[test]
    fn parsing_never_panics(text in "[0-9.]{0,20}[a-zA-Zµ /]{0,6}[0-9.]{0,20}[a-zA-Z ]{0,6}") {
        let _ = (parse::duration(&text), parse::milliseconds(&text), parse::size(&text), parse::rate(&text));
    }
}

#[test]
fn thousands_are_separated() {
    for (digits, text) in [("0", "0"), ("999", "999"), ("1204", "1,204"), ("1234567", "1,234,567")] {
        assert_eq!(rounded::grouped(digits), text);
    }
}

#[test]
fn a_noun_matches_its_number() {
    for (number, noun, text) in [
        (0, "blob", "0 blobs"),
        (1, "blob", "1 blob"),
        (1_204, "blob", "1,204 blobs"),
        (41_203_007, "image", "41,203,007 images"),
        (1, "repository", "1 repository"),
        (2, "repository", "2 repositories"),
        (3, "day", "3 days"),
        (0, "key", "0 keys"),
    ] {
        assert_eq!(rounded::counted(number, noun), text);
    }
}

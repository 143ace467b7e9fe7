//! Durations and sizes with a unit. The name of a key determines the unit of plain numbers.

use portolan_units::{exact, parse};
use toml::Value;

/// Unit of the plain numbers of a key.
#[derive(Clone, Copy)]
enum CountedUnit {
    Milliseconds,
    Bytes,
}

/// The unit in the suffix of a key; `None` if the key has no duration or size.
fn unit_of(key: &str) -> Option<CountedUnit> {
    if key.ends_with("_ms") {
        Some(CountedUnit::Milliseconds)
    } else if key.ends_with("_bytes") || key.ends_with("_bytes_per_second") {
        Some(CountedUnit::Bytes)
    } else {
        None
    }
}

/// Converts a text such as `"20s"` or `"4 MiB"` to the unit of a key.
pub(crate) fn parse_with_unit(key: &str, value: &Value) -> Option<Value> {
    let text = value.as_str()?;
    let number = match unit_of(key)? {
        CountedUnit::Milliseconds => parse::milliseconds(text),
        CountedUnit::Bytes if key.ends_with("_per_second") => {
            parse::size(text).or(parse::rate(text).map(|bits| bits / 8))
        }
        CountedUnit::Bytes => parse::size(text),
    };
    i64::try_from(number.ok()?).ok().map(Value::Integer)
}

/// Formats a number with the largest unit that needs no fraction.
pub(super) fn with_unit(key: &str, number: u64) -> Option<String> {
    let text = match unit_of(key).filter(|_| number > 0)? {
        CountedUnit::Milliseconds => exact::milliseconds(number),
        CountedUnit::Bytes => exact::size(number),
    };
    Some(exact::without_spaces(&text))
}

/// Description of the valid values of a key with a unit.
pub(crate) fn allowed(key: &str) -> Option<&'static str> {
    Some(match unit_of(key)? {
        CountedUnit::Milliseconds => "a time such as \"20s\", or a whole number of milliseconds such as 20000",
        CountedUnit::Bytes => "a size such as \"4MiB\", or a whole number of bytes such as 4194304",
    })
}

#[cfg(test)]
mod tests {
    use super::parse_with_unit;
    use toml::Value;

    #[test]
    fn the_suffix_of_a_key_determines_its_units() {
        for (key, text, want) in [
            ("grace_ms", "20s", Some(20_000)),
            ("grace_ms", "1h30m", Some(5_400_000)),
            ("grace_ms", "20", None),
            ("grace_ms", "4MiB", None),
            ("reserve_bytes", "4MiB", Some(4 << 20)),
            ("reserve_bytes", "10000000TB", None),
            ("yield_bytes_per_second", "16MiB", Some(16 << 20)),
            ("yield_bytes_per_second", "20s", None),
            ("yield_bytes_per_second", "100Mbit/s", Some(12_500_000)),
            ("sessions", "4MiB", None),
            ("listen", "20s", None),
        ] {
            assert_eq!(parse_with_unit(key, &Value::from(text)), want.map(Value::Integer), "{key} = {text:?}");
        }
    }
}

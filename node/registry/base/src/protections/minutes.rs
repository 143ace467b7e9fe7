//! The unit `m` in retention rules and restore windows. People who write `6m` there often mean six months, and would
//! lose their images after six minutes.

/// Writes the unit `m` at the end of a time as `min`, which [`check_minutes`] accepts.
#[must_use]
pub fn spell_minutes(time: &str) -> String {
    if time.ends_with('m') { format!("{time}in") } else { time.to_owned() }
}

/// Checks a retention rule or a restore window that is not stored yet. Together with hours, `m` is unambiguous.
///
/// # Errors
/// The time has the unit `m`. The text says what to write instead.
pub fn check_minutes(text: &str) -> Result<(), &'static str> {
    let skipped_words = match text.split_whitespace().next() {
        Some("keep") => return Ok(()),
        Some("expire") => 3,
        _ => 0,
    };
    let time = Vec::from_iter(text.split_whitespace().skip(skipped_words)).join(" ");

    let units = Vec::from_iter(time.split(|letter: char| !letter.is_alphabetic()));
    if units.contains(&"m") && !units.contains(&"h") {
        return Err("m could mean minutes or months; write min for minutes, or 30d for each month");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{check_minutes, spell_minutes};

    #[test]
    fn only_an_m_that_could_be_a_month_is_refused() {
        for text in ["6m", " 6 m ", "1y6m", "untagged 6m", "expire h older 6m", "expire * unused 6m 2d"] {
            assert!(check_minutes(text).is_err(), "{text}");
        }
        for text in ["6min", "500ms", "1h30m", "untagged 6 minutes", "expire m older 6d", "keep 6m always"] {
            assert_eq!(check_minutes(text), Ok(()), "{text}");
        }
        assert_eq!(["90m", "6 m", "5ms"].map(spell_minutes), ["90min", "6 min", "5ms"]);
    }
}

//! Suggestions for misspelt words.

/// The known word that is nearest to `word`, if at most a third of the letters differ. A swap of two neighbours counts
/// as one difference.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    known
        .into_iter()
        .map(|candidate| (strsim::damerau_levenshtein(word, candidate), candidate))
        .filter(|(distance, candidate)| *distance * 3 <= candidate.len().max(word.len()).max(3))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// The known name that `name` probably misspells: they differ by one typing error. Short names, and names with another
/// number such as `us-east-1` and `us-east-2`, differ on purpose.
pub fn misspelt<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let without_digits = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "");
    known.into_iter().find(|other| {
        name.len() > 3 && strsim::damerau_levenshtein(name, other) == 1 && without_digits(name) != without_digits(other)
    })
}

#[cfg(test)]
mod tests {
    use super::{misspelt, nearest};

    #[test]
    fn only_similar_words_are_suggested() {
        let known = ["name", "region", "zone", "data_dir"];
        for (word, expected) in [
            ("nmae", Some("name")),
            ("regoin", Some("region")),
            ("datadir", Some("data_dir")),
            ("regions", Some("region")),
            ("colour", None),
            ("", None),
        ] {
            assert_eq!(nearest(word, known), expected, "{word:?}");
        }
    }

    #[test]
    fn a_region_with_one_typing_error_is_recognised() {
        for (name, known, is_misspelt) in [
            ("us-esat", "us-east", true),
            ("us-eas", "us-east", true),
            ("us-west", "eu-west", false),
            ("us-east-2", "us-east-1", false),
            ("us-east", "us-east", false),
            ("au", "eu", false),
        ] {
            assert_eq!(misspelt(name, [known]), is_misspelt.then_some(known), "{name}");
        }
    }
}

//! Digests, which identify content.

use crate::invalid::{ParseError, quoted};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest as _, Sha256, Sha512};
use std::fmt;
use std::str::FromStr;

/// Hash algorithm of a digest. These are the two that the image specification registers; others are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Algorithm {
    /// SHA-256, the default of all clients.
    Sha256,
    /// SHA-512.
    Sha512,
}

impl Algorithm {
    /// All algorithms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Name of the algorithm, the part of a digest before the colon.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "sha256",
            Self::Sha512 => "sha512",
        }
    }

    /// Length of a digest in bytes. Its hex form has twice as many characters.
    #[must_use]
    pub const fn bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Returns the algorithm with this name, or `None` if it is not supported.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }
}

impl FromStr for Algorithm {
    type Err = ParseError;

    fn from_str(name: &str) -> Result<Self, ParseError> {
        let reason = "unsupported algorithm; use sha256 or sha512";
        Self::by_name(name).ok_or_else(|| ParseError::Digest { value: quoted(name), reason })
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

const MAX_RAW_BYTES: usize = 64;
const MAX_TEXT_BYTES: usize = "sha512:".len() + 2 * MAX_RAW_BYTES;

/// A digest: `sha256:` and 64 or `sha512:` and 128 lower-case hex characters (image-spec, "Digests"). Its order is that
/// of the text, which is also its serialized form.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Digest {
    algorithm: Algorithm,
    /// Zero after the length of the algorithm, so that the derived comparisons are correct.
    raw: [u8; MAX_RAW_BYTES],
}

impl Digest {
    /// Computes the SHA-256 digest of `bytes`.
    #[must_use]
    pub fn sha256_of(bytes: &[u8]) -> Self {
        Self::of(Algorithm::Sha256, bytes)
    }

    /// Computes the digest of `bytes`. Use [`crate::Hasher`] for content that arrives in pieces.
    #[must_use]
    pub fn of(algorithm: Algorithm, bytes: &[u8]) -> Self {
        match algorithm {
            Algorithm::Sha256 if prefers_vectors() => {
                Self::pad(algorithm, ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
            }
            Algorithm::Sha256 => Self::pad(algorithm, &Sha256::digest(bytes)),
            Algorithm::Sha512 => Self::pad(algorithm, &Sha512::digest(bytes)),
        }
    }

    /// Creates a digest from its raw bytes. Returns `None` if their number does not match the algorithm.
    #[must_use]
    pub fn from_raw(algorithm: Algorithm, raw: &[u8]) -> Option<Self> {
        (raw.len() == algorithm.bytes()).then(|| Self::pad(algorithm, raw))
    }

    #[must_use]
    pub const fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Returns the raw bytes; their number is [`Algorithm::bytes`].
    #[must_use]
    pub fn raw(&self) -> &[u8] {
        &self.raw[..self.algorithm.bytes()]
    }

    /// Returns the part after the colon, in lower-case hex.
    #[must_use]
    pub fn hex(&self) -> String {
        let mut text = String::with_capacity(2 * self.algorithm.bytes());
        for &byte in self.raw() {
            text.extend(hex_digits(byte).map(char::from));
        }
        text
    }

    pub(crate) fn pad(algorithm: Algorithm, bytes: &[u8]) -> Self {
        let mut raw = [0; MAX_RAW_BYTES];
        raw[..bytes.len()].copy_from_slice(bytes);
        Self { algorithm, raw }
    }
}

fn hex_digits(byte: u8) -> [u8; 2] {
    [byte >> 4, byte & 0xf].map(|digit| if digit < 10 { b'0' + digit } else { b'a' + digit - 10 })
}

const fn hex_value(character: u8) -> Option<u8> {
    match character {
        b'0'..=b'9' => Some(character - b'0'),
        b'a'..=b'f' => Some(character - b'a' + 10),
        _ => None,
    }
}

impl FromStr for Digest {
    type Err = ParseError;

    fn from_str(value: &str) -> Result<Self, ParseError> {
        let refuse = |reason| Err(ParseError::Digest { value: quoted(value), reason });
        let Some((name, hex)) = value.split_once(':') else {
            return refuse("must have the form sha256:<64 hex characters>");
        };
        let Some(algorithm) = Algorithm::by_name(name) else {
            return refuse("unsupported algorithm; use sha256 or sha512");
        };
        if hex.len() != 2 * algorithm.bytes() {
            return refuse(match algorithm {
                Algorithm::Sha256 => "must have 64 hex characters after the colon",
                Algorithm::Sha512 => "must have 128 hex characters after the colon",
            });
        }
        let mut raw = [0; MAX_RAW_BYTES];
        for (byte, pair) in raw.iter_mut().zip(hex.as_bytes().as_chunks::<2>().0) {
            let (Some(high), Some(low)) = (hex_value(pair[0]), hex_value(pair[1])) else {
                return refuse("may contain only 0-9 and a-f after the colon");
            };
            *byte = high << 4 | low;
        }
        Ok(Self { algorithm, raw })
    }
}

impl fmt::Display for Digest {
    /// Writes the text as a whole and without further memory, because each read of content formats its digest.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.algorithm.name().as_bytes();
        let (start, length) = (name.len() + 1, name.len() + 1 + 2 * self.algorithm.bytes());
        let mut text = [b':'; MAX_TEXT_BYTES];
        text[..name.len()].copy_from_slice(name);
        for (digits, &byte) in text[start..length].as_chunks_mut::<2>().0.iter_mut().zip(self.raw()) {
            *digits = hex_digits(byte);
        }
        // Names and hex digits are ASCII.
        f.write_str(std::str::from_utf8(&text[..length]).unwrap_or_default())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        crate::text::parse_string(deserializer)
    }
}

/// Whether `ring` computes SHA-256 much faster than `sha2`: 1.75 times on x86 processors without instructions for SHA,
/// such as those of Intel until 2019. The hash takes most of the time of a push there.
pub(crate) fn prefers_vectors() -> bool {
    #[cfg(target_arch = "x86_64")]
    return !is_x86_feature_detected!("sha");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Algorithm, Digest};
    use crate::error::ErrorCode;
    use proptest::collection::vec;
    use proptest::{prelude::any, prop_assert, prop_assert_eq, proptest};

    /// Digest of the empty input, from FIPS 180-4.
    const EMPTY_SHA256: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    const EMPTY_SHA512: &str = "sha512:cf83e1357eefb8bdf1542850d66d8007d620e4050b5715dc83f4a921d36ce9ce\
        47d0d13c5d85f2b0ff8318d2877eec2f63b931bd47417a81a538327af927da3e";

    #[test]
    fn the_text_is_the_algorithm_and_lower_case_hex() {
        assert_eq!(Digest::sha256_of(b"").to_string(), EMPTY_SHA256);
        assert_eq!(Digest::of(Algorithm::Sha512, b"").to_string(), EMPTY_SHA512);
        let digest: Digest = EMPTY_SHA256.parse().unwrap();
        assert_eq!(format!("sha256:{}", digest.hex()), EMPTY_SHA256);
        assert_eq!(digest.raw().len(), 32);
    }

    #[test]
    fn invalid_digests_are_refused() {
        let upper = EMPTY_SHA256.to_uppercase().replace("SHA256", "sha256");
        let long = format!("{EMPTY_SHA256}0");
        let other_length = EMPTY_SHA256.replace("sha256", "sha512");
        let not_hex = EMPTY_SHA256.replace('e', "g");
        let spaced = format!(" {EMPTY_SHA256}");
        let multibyte = format!("sha256:{}", "é".repeat(32));
        let cases = [
            upper.as_str(),
            long.as_str(),
            other_length.as_str(),
            not_hex.as_str(),
            spaced.as_str(),
            multibyte.as_str(),
            &EMPTY_SHA256[..70],
            &EMPTY_SHA256[7..],
            "",
            ":",
            "sha256:",
            "sha256",
            "sha384:00",
            "SHA256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
            "../../etc/passwd",
        ];
        for value in cases {
            let error = value.parse::<Digest>().unwrap_err();
            assert_eq!(error.code(), ErrorCode::DigestInvalid, "{value:?}");
        }
    }

    #[test]
    fn raw_bytes_must_have_the_length_of_the_algorithm() {
        for algorithm in Algorithm::ALL {
            let raw = vec![7; algorithm.bytes()];
            assert_eq!(Digest::from_raw(algorithm, &raw).unwrap().raw(), raw);
            assert!(Digest::from_raw(algorithm, &raw[1..]).is_none());
            assert!(Digest::from_raw(algorithm, &[]).is_none());
        }
    }

    #[test]
    fn deserialization_validates_the_digest() {
        let text = format!("\"{EMPTY_SHA256}\"");
        let digest: Digest = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string(&digest).unwrap(), text);
        assert!(serde_json::from_str::<Digest>("\"sha256:0\"").is_err());
    }

    proptest! {
        #[test]
        fn digests_round_trip_and_sort_like_their_text(left in vec(any::<u8>(), 0..9), right in vec(any::<u8>(), 0..9)) {
            for (a, b) in [(Algorithm::Sha256, Algorithm::Sha256), (Algorithm::Sha256, Algorithm::Sha512)] {
                let (a, b) = (Digest::of(a, &left), Digest::of(b, &right));
                prop_assert_eq!(a.to_string().parse::<Digest>().unwrap(), a);
                prop_assert_eq!(Digest::from_raw(b.algorithm(), b.raw()).unwrap(), b);
                prop_assert_eq!(a.cmp(&b), a.to_string().cmp(&b.to_string()));
            }
        }

        #[test]
        fn parsing_never_panics(value in "(sha256:|sha512:)?.{0,70}") {
            prop_assert!(value.parse::<Digest>().is_err() || value.is_ascii());
        }
    }
}

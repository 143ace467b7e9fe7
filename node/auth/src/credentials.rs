//! Credentials as clients send them: in the header `Authorization`, or as name and password in a form.

use crate::secret::SecretText;
use crate::token::jws::SignedText;
use data_encoding::BASE64_NOPAD;
use std::fmt;
use zeroize::Zeroizing;

/// The credentials of a request. `Debug` shows only their kind.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    None,
    /// The secret of a user or robot. Clients send it as a password with any name, or as a bearer token.
    Secret(SecretText),
    /// Name and password. A password that begins with [`SecretText::PREFIX`] is a secret with a typing error.
    Password {
        /// Name of the user.
        name: String,
        password: Zeroizing<String>,
    },
    /// A JWT.
    Token {
        /// Name in the Basic credentials.
        name: Option<String>,
        /// The JWT.
        token: String,
    },
    /// Any other bearer text: perhaps the admin token. Or the whole header, if it is unreadable.
    Other(String),
}

impl Credentials {
    /// Parses an `Authorization` header.
    #[must_use]
    pub fn parse(authorization: Option<&str>) -> Self {
        let header = authorization.unwrap_or_default().trim();
        let (scheme, value) = header.split_once(' ').unwrap_or((header, ""));
        let value = value.trim_start();
        if scheme.is_empty() {
            Self::None
        } else if scheme.eq_ignore_ascii_case("bearer") {
            Self::of_bearer(value)
        } else if scheme.eq_ignore_ascii_case("basic") {
            Self::of_basic(value).unwrap_or_else(|| Self::Other(header.to_owned()))
        } else {
            Self::Other(header.to_owned())
        }
    }

    /// The credentials for a name and a password. A secret or a JWT counts as that, whatever the name. Neither has
    /// white space, but files with a pull secret often have a line break at the end of it.
    #[must_use]
    pub fn of_password(name: &str, password: &str) -> Self {
        let text = password.trim();
        if name.is_empty() && password.is_empty() {
            Self::None
        } else if let Ok(secret) = text.parse() {
            Self::Secret(secret)
        } else if SignedText::parse(text).is_some() {
            let name = (!name.is_empty()).then(|| name.to_owned());
            Self::Token { name, token: text.to_owned() }
        } else {
            Self::Password { name: name.to_owned(), password: Zeroizing::new(password.to_owned()) }
        }
    }

    fn of_bearer(value: &str) -> Self {
        if value.is_empty() {
            Self::None
        } else if let Ok(secret) = value.parse() {
            Self::Secret(secret)
        } else if SignedText::parse(value).is_some() {
            Self::Token { name: None, token: value.to_owned() }
        } else {
            Self::Other(value.to_owned())
        }
    }

    /// `None`: the value is not base64 of a name and a password.
    fn of_basic(value: &str) -> Option<Self> {
        let bytes = Zeroizing::new(BASE64_NOPAD.decode(value.trim_end_matches('=').as_bytes()).ok()?);
        // Other encodings than UTF-8 are wrong passwords.
        let text = Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());
        let (name, password) = text.split_once(':')?;
        Some(Self::of_password(name, password))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "None",
            Self::Secret(_) => "Secret(..)",
            Self::Password { .. } => "Password(..)",
            Self::Token { .. } => "Token(..)",
            Self::Other(_) => "Other(..)",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Credentials;
    use crate::secret::{SecretRandom, SecretText};
    use crate::token::jws::SignedText;
    use data_encoding::BASE64;
    use portolan_meta::id::PrincipalId;
    use zeroize::Zeroizing;

    fn basic(text: &str) -> String {
        format!("Basic {}", BASE64.encode(text.as_bytes()))
    }

    fn password(name: &str, password: &str) -> Credentials {
        Credentials::Password { name: name.to_owned(), password: Zeroizing::new(password.to_owned()) }
    }

    fn other(text: &str) -> Credentials {
        Credentials::Other(text.to_owned())
    }

    #[test]
    fn every_form_of_a_header_is_recognized() {
        let secret = SecretText::new(PrincipalId(412), 3, &SecretRandom::generate());
        let jwt = SignedText::sign(r#"{"alg":"EdDSA"}"#, b"{}", |_| b"signature".to_vec());
        let token = |name: Option<&str>| Credentials::Token { name: name.map(str::to_owned), token: jwt.clone() };
        let mistyped = format!("{secret}0");
        for (header, expected) in [
            (String::new(), Credentials::None),
            ("  ".to_owned(), Credentials::None),
            ("Bearer".to_owned(), Credentials::None),
            (basic(":"), Credentials::None),
            (format!("Bearer {secret}"), Credentials::Secret(secret.clone())),
            (basic(&format!("ci:{secret}")), Credentials::Secret(secret.clone())),
            (basic(&format!(":{secret}")), Credentials::Secret(secret.clone())),
            (basic(&format!("ci:{secret}\r\n")), Credentials::Secret(secret.clone())),
            (basic(&format!("ci:{mistyped}")), password("ci", &mistyped)),
            (format!("bearer  {jwt} "), token(None)),
            (basic(&format!(":{jwt}")), token(None)),
            (basic(&format!("ci:{jwt}\n")), token(Some("ci"))),
            (basic("alice:pass:word "), password("alice", "pass:word ")),
            (basic("alice:pässword"), password("alice", "pässword")),
            (basic("alice:ab").replace("Basic", "BASIC").replace('=', ""), password("alice", "ab")),
            (basic("alice:"), password("alice", "")),
            ("Basic /w==".to_owned(), other("Basic /w==")),
            ("Basic YTr/".to_owned(), password("a", "\u{fffd}")),
            ("Bearer s3cret".to_owned(), other("s3cret")),
            (basic("no colon"), other(&basic("no colon"))),
            ("Basic *".to_owned(), other("Basic *")),
            ("Digest a=b".to_owned(), other("Digest a=b")),
        ] {
            let parsed = Credentials::parse(Some(&header));
            assert!(parsed == expected, "{header}: {parsed:?}, not {expected:?}");
        }
        assert_eq!(Credentials::parse(None), Credentials::None);
    }

    #[test]
    fn debug_output_has_no_credentials() {
        for header in [basic("alice:hunter22"), "Bearer hunter22".to_owned()] {
            let shown = format!("{:?}", Credentials::parse(Some(&header)));
            assert!(!shown.contains("hunter22") && !shown.contains("alice"), "{shown}");
        }
    }
}

//! Distinguished names, as the trusted identities of Notation write them: `C=DE, ST=Berlin, O=Example\, Inc.`

use crate::error::{SignerError, quoted};
use data_encoding::HEXUPPER_PERMISSIVE;
use std::fmt;
use x509_parser::x509::X509Name;

const MAX_BYTES: usize = 1_024;
const REQUIRED: [&str; 3] = ["C", "ST", "O"];
const ATTRIBUTES: [(&str, &str); 11] = [
    ("CN", "2.5.4.3"),
    ("SERIALNUMBER", "2.5.4.5"),
    ("C", "2.5.4.6"),
    ("L", "2.5.4.7"),
    ("ST", "2.5.4.8"),
    ("STREET", "2.5.4.9"),
    ("O", "2.5.4.10"),
    ("OU", "2.5.4.11"),
    ("POSTALCODE", "2.5.4.17"),
    ("DC", "0.9.2342.19200300.100.1.25"),
    ("EMAILADDRESS", "1.2.840.113549.1.9.1"),
];

/// Without attributes, it is `*`, which every name has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SubjectName(Vec<(&'static str, String)>);

impl SubjectName {
    pub(super) fn of_certificate(name: &X509Name<'_>) -> Self {
        let known = name.iter_attributes().filter_map(|attribute| {
            let id = attribute.attr_type().to_id_string();
            Some((ATTRIBUTES.iter().find(|(_, own)| *own == id)?.0, attribute.as_str().ok()?.to_owned()))
        });
        Self(known.collect())
    }

    pub(super) fn parse(text: &str) -> Result<Self, SignerError> {
        let invalid = |reason: &str| SignerError::Subject { text: quoted(text), reason: quoted(reason) };
        if text.len() > MAX_BYTES || text.contains(char::is_control) {
            return Err(invalid("it is not a line of up to 1,024 bytes"));
        }
        let mut name = Self::default();
        if text.trim() == "*" {
            return Ok(name);
        }
        for part in split(text.trim().trim_start_matches("x509.subject:")) {
            let pair = part.split_once('=').filter(|(_, value)| !value.trim().is_empty());
            let (kind, value) = pair.ok_or_else(|| invalid(r"expected NAME=VALUE, with a comma in a value as \,"))?;
            let kind = match kind.trim() {
                "S" | "s" => "ST",
                "E" | "e" => "EMAILADDRESS",
                other => other,
            };
            let known = ATTRIBUTES.iter().find(|(own, _)| own.eq_ignore_ascii_case(kind));
            let (kind, _) = known.ok_or_else(|| invalid(&format!("the attribute {kind} is unknown")))?;
            name.0.push((kind, value.trim().to_owned()));
        }
        match REQUIRED.into_iter().find(|kind| name.0.iter().all(|(own, _)| own != kind)) {
            Some(kind) => Err(invalid(&format!("it lacks {kind}"))),
            None => Ok(name),
        }
    }

    pub(super) fn repeated_attribute(&self) -> Option<&'static str> {
        let is_repeated = |kind: &&str| self.0.iter().filter(|(own, _)| own == kind).count() > 1;
        ATTRIBUTES.into_iter().map(|(kind, _)| kind).find(is_repeated)
    }

    /// Whether it has each attribute of the other name.
    pub(super) fn includes(&self, wanted: &Self) -> bool {
        wanted.0.iter().all(|attribute| self.0.contains(attribute))
    }
}

/// Splits at commas, and removes escapes. OpenSSL prints a value with a comma in quotation marks, and `ü` as `\C3\BC`.
fn split(text: &str) -> Vec<String> {
    let (mut parts, mut part, mut bytes, mut is_quoted) = (Vec::new(), Vec::<u8>::new(), text.as_bytes().iter(), false);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => match bytes.as_slice().get(..2).and_then(|hex| HEXUPPER_PERMISSIVE.decode(hex).ok()) {
                Some(decoded) => {
                    part.extend(decoded);
                    bytes.nth(1);
                }
                None => part.extend(bytes.next()),
            },
            b'"' => is_quoted = !is_quoted,
            b',' if !is_quoted => parts.push(std::mem::take(&mut part)),
            other => part.push(*other),
        }
    }
    parts.iter().chain([&part]).map(|part| String::from_utf8_lossy(part).into_owned()).collect()
}

impl fmt::Display for SubjectName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escaped = |value: &str| value.replace('\\', r"\\").replace(',', r"\,").replace('"', "\\\"");
        let parts: Vec<String> = self.0.iter().map(|(kind, value)| format!("{kind}={}", escaped(value))).collect();
        formatter.write_str(&parts.join(", "))
    }
}

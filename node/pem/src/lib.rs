//! Reads all certificates and keys in PEM that users supply.
//!
//! Common readers see a marker only at the start of a line, and silently skip a certificate that follows a missing line
//! end, a byte-order mark or an indentation. This one finds markers anywhere outside of `#` comments, and fails unless
//! each of them belongs to a complete item.

use data_encoding::{BASE64, BASE64_NOPAD};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const CERTIFICATE: &str = "CERTIFICATE";

/// Why a text cannot be used. No message has content of the text, which may be a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    #[error("the BEGIN marker in line {0} has no matching END marker; copy the item again completely")]
    NoEnd(usize),
    #[error("the END marker in line {0} has no BEGIN marker; copy the item again completely")]
    NoBegin(usize),
    #[error("the item that begins in line {0} is not valid base64; copy it again")]
    Damaged(usize),
    #[error("the file contains no certificate")]
    NoCertificate,
    #[error("the file contains no private key")]
    NoKey,
}

/// The label of an item, such as `CERTIFICATE`, and its bytes.
type PemItem = (String, Vec<u8>);

/// Returns the certificates in their order. Other items, such as a key, are ignored.
///
/// # Errors
/// An item is incomplete or damaged, or none is a certificate.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found = items(pem)?.into_iter().filter(|(label, _)| label == CERTIFICATE);
    let found: Vec<_> = found.map(|(_, der)| der.into()).collect();
    if found.is_empty() { Err(PemError::NoCertificate) } else { Ok(found) }
}

/// Returns the first private key.
///
/// # Errors
/// An item is incomplete or damaged, or none is a key without a passphrase.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let key = items(pem)?.into_iter().find_map(|(label, der)| match label.as_str() {
        "PRIVATE KEY" => Some(PrivateKeyDer::Pkcs8(der.into())),
        "RSA PRIVATE KEY" => Some(PrivateKeyDer::Pkcs1(der.into())),
        "EC PRIVATE KEY" => Some(PrivateKeyDer::Sec1(der.into())),
        _ => None,
    });
    key.ok_or(PemError::NoKey)
}

/// Returns all items in the strict form of RFC 7468, for other programs and libraries.
///
/// # Errors
/// An item is incomplete or damaged.
pub fn normalized(pem: &[u8]) -> Result<String, PemError> {
    Ok(items(pem)?.iter().map(|(label, der)| write_item(label, der)).collect())
}

/// Like [`normalized`], but without private keys and other items, so that the result may be published.
///
/// # Errors
/// Those of [`certificates`].
pub fn only_certificates(pem: &[u8]) -> Result<String, PemError> {
    Ok(certificates(pem)?.iter().map(|der| write_item("CERTIFICATE", der)).collect())
}

fn write_item(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64.encode(line) + "\n").collect();
    format!("{BEGIN}{label}{DASHES}\n{lines}{END}{label}{DASHES}\n")
}

fn items(pem: &[u8]) -> Result<Vec<PemItem>, PemError> {
    let text = String::from_utf8_lossy(pem).replace("\r\n", "\n").replace('\u{feff}', "");
    // An operator who has commented out a CA does not trust it.
    let lines = text.split(['\n', '\r']).map(|line| if line.trim_start().starts_with('#') { "" } else { line });
    let text = lines.collect::<Vec<_>>().join("\n");
    let line_at = |at: usize| 1 + text[..at].matches('\n').count();
    let (mut found, mut at) = (Vec::new(), 0);
    loop {
        let begin = text[at..].find(BEGIN).map_or(text.len(), |offset| at + offset);
        if let Some(offset) = text[at..begin].find(END) {
            return Err(PemError::NoBegin(line_at(at + offset)));
        }
        let Some(item) = text[begin..].strip_prefix(BEGIN) else { return Ok(found) };
        let (label, body, rest) = split_item(item).ok_or_else(|| PemError::NoEnd(line_at(begin)))?;
        // A key with a passphrase has headers, and may be in one file with certificates.
        if !body.contains("Proc-Type:") {
            let body: String = body.split_whitespace().collect();
            let der = BASE64_NOPAD.decode(body.trim_end_matches('=').as_bytes()).ok().filter(|der| !der.is_empty());
            found.push((label.to_owned(), der.ok_or_else(|| PemError::Damaged(line_at(begin)))?));
        }
        at = text.len() - rest.len();
    }
}

/// Splits the text after [`BEGIN`] into the label, the body, and the text after the item.
fn split_item(text: &str) -> Option<(&str, &str, &str)> {
    let (label, rest) = text.split_once(DASHES).filter(|(label, _)| !label.contains('\n'))?;
    let (body, rest) = rest.split_at(rest.find(DASHES)?);
    Some((label, body, rest.strip_prefix(END)?.strip_prefix(label)?.strip_prefix(DASHES)?))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{PemError, certificates, normalized, private_key};

    const LEAF: &str = "-----BEGIN CERTIFICATE-----\nbGVhZg==\n-----END CERTIFICATE-----";
    const ISSUER: &str = "-----BEGIN CERTIFICATE-----\naXNzdWVy\n-----END CERTIFICATE-----";

    #[test]
    fn no_certificate_of_a_chain_is_skipped() {
        let plain = format!("{LEAF}\n{ISSUER}\n");
        for text in [
            format!("{LEAF}{ISSUER}"),
            format!("\u{feff}{LEAF}\n\u{feff}{ISSUER}"),
            format!("subject=CN = a\n{LEAF}\n---\nBag Attributes\n{ISSUER}"),
            format!("{plain}# {}", ISSUER.replace('\n', "\n# ")),
            plain.replace('\n', "\n    "),
            plain.replace('\n', "\u{a0}\r\n"),
            plain.replace('\n', "\r"),
            plain.replace('\n', " "),
        ] {
            let found = certificates(text.as_bytes()).unwrap();
            assert_eq!(found.iter().map(|der| &der[..]).collect::<Vec<_>>(), [&b"leaf"[..], b"issuer"], "{text:?}");
            assert_eq!(normalized(text.as_bytes()).unwrap(), plain);
        }
    }

    #[test]
    fn a_damaged_item_is_reported_with_its_line() {
        for (text, error) in [
            (format!("{LEAF}\n{}", &ISSUER[..40]), PemError::NoEnd(4)),
            (format!("{}\n{ISSUER}", &LEAF[..32]), PemError::NoEnd(1)),
            (format!("{LEAF}\r\n{}", &ISSUER[1..]), PemError::NoBegin(6)),
            (format!("{LEAF}\n{}", ISSUER.replace("aX", "a?")), PemError::Damaged(4)),
            (LEAF.replace("CERTIFICATE", "PRIVATE KEY"), PemError::NoCertificate),
        ] {
            assert_eq!(certificates(text.as_bytes()), Err(error), "{text}");
        }
    }

    #[test]
    fn a_key_is_found_after_other_items() {
        let text = LEAF.replace("CERTIFICATE", "EC PARAMETERS") + &ISSUER.replace("CERTIFICATE", "EC PRIVATE KEY");
        assert_eq!(private_key(text.as_bytes()).unwrap().secret_der(), b"issuer");
        assert_eq!(private_key(LEAF.as_bytes()), Err(PemError::NoKey));
    }
}

//! Reads a flattened JWS or a `COSE_Sign1`. Nothing is verified here.

use crate::error::{SignatureError, check_size};
use crate::json::check_values;
use chrono::DateTime;
use ciborium::Value as Cbor;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use serde::Deserialize;
use serde_json::{Map, Value, json};

pub(crate) const JWS: &str = "application/jose+json";
pub(crate) const COSE: &str = "application/cose";
pub(super) const MAX_CHAIN: usize = 8;
const MAX_BYTES: usize = 256 << 10;
const MAX_DEPTH: usize = 8;
const MAX_HEADER_VALUES: usize = 1_000;
const TIMESTAMP: &str = "io.cncf.notary.timestampSignature";

const SIGN1_TAG: u64 = 18;
const TIME_TAG: u64 = 1;
const CHAIN_LABEL: i64 = 33;
/// The numbers of COSE with the names of JWS.
const LABELS: [(i64, &str); 3] = [(1, "alg"), (2, "crit"), (3, "cty")];
const ALGORITHMS: [(i64, &str); 5] = [(-7, "ES256"), (-35, "ES384"), (-37, "PS256"), (-38, "PS384"), (-39, "PS512")];

pub(super) struct NotationEnvelope {
    /// The protected headers, as JWS has them.
    pub(super) headers: Map<String, Value>,
    pub(super) payload: Vec<u8>,
    /// The bytes that were signed.
    pub(super) message: Vec<u8>,
    pub(super) signature: Vec<u8>,
    /// The signing certificate comes first.
    pub(super) chain: Vec<Vec<u8>>,
    pub(super) timestamp: Option<Vec<u8>>,
}

#[derive(Deserialize)]
struct FlattenedJws {
    protected: String,
    payload: String,
    header: UnprotectedHeader,
    signature: String,
}

#[derive(Deserialize)]
struct UnprotectedHeader {
    x5c: Vec<String>,
    #[serde(rename = "io.cncf.notary.timestampSignature")]
    timestamp: Option<String>,
}

impl NotationEnvelope {
    pub(super) fn parse(media_type: &str, blob: &[u8]) -> Result<Self, SignatureError> {
        check_size(blob.len(), "bytes in its envelope", MAX_BYTES)?;
        let envelope = if media_type == COSE { Self::of_cose(blob) } else { Self::of_jws(blob) }?;
        check_size(envelope.chain.len(), "certificates", MAX_CHAIN).map(|()| envelope)
    }

    fn of_jws(blob: &[u8]) -> Result<Self, SignatureError> {
        let FlattenedJws { protected, payload, header, signature } =
            serde_json::from_slice(blob).map_err(SignatureError::malformed)?;
        let of_url = |text: &str| BASE64URL_NOPAD.decode(text.as_bytes()).map_err(SignatureError::malformed);
        let plain = |text: &String| BASE64.decode(text.as_bytes()).map_err(SignatureError::malformed);
        let headers = of_url(&protected)?;
        check_values(&headers, "values in its headers", MAX_HEADER_VALUES)?;
        Ok(Self {
            headers: serde_json::from_slice(&headers).map_err(SignatureError::malformed)?,
            payload: of_url(&payload)?,
            message: format!("{protected}.{payload}").into(),
            signature: of_url(&signature)?,
            chain: header.x5c.iter().map(plain).collect::<Result<_, _>>()?,
            timestamp: header.timestamp.as_ref().map(plain).transpose()?,
        })
    }

    fn of_cose(blob: &[u8]) -> Result<Self, SignatureError> {
        let fields = match read_cbor(blob)? {
            Cbor::Tag(SIGN1_TAG, fields) => fields.into_array().unwrap_or_default(),
            _ => Vec::new(),
        };
        let [Cbor::Bytes(protected), Cbor::Map(others), Cbor::Bytes(payload), Cbor::Bytes(signature)] = &fields[..]
        else {
            return Err(SignatureError::malformed("it is no COSE_Sign1 with a payload"));
        };
        let other = |label: Cbor| others.iter().find(|(own, _)| *own == label).map(|(_, value)| value);
        let chain = match other(CHAIN_LABEL.into()) {
            Some(Cbor::Array(chain)) => chain.iter().filter_map(Cbor::as_bytes).cloned().collect(),
            single => Vec::from_iter(single.and_then(Cbor::as_bytes).cloned()),
        };
        let signed = vec!["Signature1".into(), fields[0].clone(), Cbor::Bytes(Vec::new()), fields[2].clone()];
        let mut message = Vec::new();
        ciborium::into_writer(&Cbor::Array(signed), &mut message).map_err(SignatureError::malformed)?;
        Ok(Self {
            headers: cose_headers(protected)?,
            payload: payload.clone(),
            message,
            signature: signature.clone(),
            chain,
            timestamp: other(TIMESTAMP.into()).and_then(Cbor::as_bytes).cloned(),
        })
    }
}

fn read_cbor(mut bytes: &[u8]) -> Result<Cbor, SignatureError> {
    match ciborium::de::from_reader_with_recursion_limit(&mut bytes, MAX_DEPTH) {
        Ok(value) if bytes.is_empty() => Ok(value),
        Err(ciborium::de::Error::RecursionLimitExceeded) => {
            Err(SignatureError::TooLarge { what: "levels of CBOR", limit: MAX_DEPTH })
        }
        _ => Err(SignatureError::malformed("it is not valid CBOR")),
    }
}

fn cose_headers(protected: &[u8]) -> Result<Map<String, Value>, SignatureError> {
    let mut headers = Map::new();
    for (label, value) in read_cbor(protected)?.into_map().unwrap_or_default() {
        let Some(name) = label.as_text().or_else(|| name_in(&LABELS, &label)) else { continue };
        let value = match &value {
            _ if name == "alg" => json!(name_in(&ALGORITHMS, &value)),
            Cbor::Array(names) => {
                check_size(names.len(), "values in its headers", MAX_HEADER_VALUES)?;
                names.iter().map(Cbor::as_text).collect()
            }
            Cbor::Tag(TIME_TAG, seconds) => {
                let time =
                    seconds.as_integer().and_then(|seconds| DateTime::from_timestamp(seconds.try_into().ok()?, 0));
                json!(time.map(|time| time.to_rfc3339()))
            }
            other => json!(other.as_text()),
        };
        if headers.insert(name.to_owned(), value).is_some() {
            return Err(SignatureError::malformed(format_args!("it has the header {name} twice")));
        }
        check_size(headers.len(), "values in its headers", MAX_HEADER_VALUES)?;
    }
    Ok(headers)
}

fn name_in(table: &[(i64, &'static str)], number: &Cbor) -> Option<&'static str> {
    table.iter().find(|(own, _)| Cbor::from(*own) == *number).map(|(_, name)| *name)
}

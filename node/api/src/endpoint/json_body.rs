//! The JSON body of a change request: limited in size, and parsed as strictly as the API description says.

use crate::endpoint::typed_text;
use crate::errors::ApiError;
use crate::limits::request_body::read_body_up_to;
use axum::body::Body;
use serde::Serialize;
use serde::de::{DeserializeOwned, Error};
use serde_json::Value;

/// 2^53. Every smaller whole number is exact in an `f64`.
const EXACT: f64 = 9_007_199_254_740_992.0;

/// Reads and parses a body. Fails if the client sends nothing for `idle_ms`.
pub(crate) async fn parse<T: DeserializeOwned + Serialize>(
    body: Body,
    limit: usize,
    idle_ms: u64,
) -> Result<T, ApiError> {
    read(&read_body_up_to(body, limit, idle_ms).await?)
}

/// Parses JSON. `T` has to serialise to the form that it is parsed from. Structs must be objects: serde would also
/// accept arrays of their fields.
fn read<T: DeserializeOwned + Serialize>(bytes: &[u8]) -> Result<T, ApiError> {
    let mut input: Value = serde_json::from_slice(bytes)?;
    typed_text::check_body(&input)?;
    whole_numbers(&mut input);
    let parsed: T = serde_json::from_value(input.clone())?;
    if objects_match(&input, &serde_json::to_value(&parsed)?) {
        Ok(parsed)
    } else {
        Err(serde_json::Error::custom("expected an object with named fields, found an array").into())
    }
}

/// Converts floats without a fraction to integers, because JSON does not distinguish 2.0 from 2.
fn whole_numbers(value: &mut Value) {
    match value {
        Value::Number(number) => {
            if let Some(float) = number.as_f64().filter(|float| float.fract() == 0.0 && (0.0..EXACT).contains(float))
                && number.is_f64()
            {
                *value = Value::from(float as u64);
            }
        }
        Value::Array(values) => values.iter_mut().for_each(whole_numbers),
        Value::Object(fields) => fields.values_mut().for_each(whole_numbers),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

/// Whether every object in the parsed value was an object in the input.
fn objects_match(input: &Value, parsed: &Value) -> bool {
    match (input, parsed) {
        (Value::Object(input), Value::Object(parsed)) => {
            // Newer fields are left out while they are empty, so that older clients can read the value.
            let is_empty = |input: &Value| input.is_null() || input.as_object().is_some_and(serde_json::Map::is_empty);
            input
                .iter()
                .all(|(name, input)| parsed.get(name).map_or(is_empty(input), |parsed| objects_match(input, parsed)))
        }
        (_, Value::Object(_)) => false,
        // A set may be shorter than the array that it was parsed from, or in another order. It contains no objects.
        (Value::Array(input), Value::Array(parsed)) if input.len() == parsed.len() => {
            input.iter().zip(parsed).all(|(input, parsed)| objects_match(input, parsed))
        }
        _ => true,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Body, parse, read};
    use futures::StreamExt;
    use portolan_registry::{BandwidthSettings, RepoSettings};
    use std::convert::Infallible;
    use std::time::Duration;

    #[tokio::test]
    async fn the_idle_timeout_applies_to_each_pause_of_the_client() {
        const IDLE_MS: u64 = 200;
        // All pauses together are longer than the timeout. A machine that stalls cannot fail the test, because tokio
        // checks whether a piece has arrived before it checks the timeout.
        let pieces = futures::stream::iter(["{", "\"copies\"", ":", "2", "}"]).then(|piece| async move {
            tokio::time::sleep(Duration::from_millis(IDLE_MS / 2)).await;
            Ok::<_, Infallible>(piece)
        });
        let settings: RepoSettings =
            parse(Body::from_stream(pieces), crate::limits::request_body::SMALL_BODY_BYTES, IDLE_MS).await.unwrap();
        assert_eq!(settings.copies, Some(2));
    }

    #[test]
    fn structs_must_be_objects_and_whole_floats_are_integers() {
        for (text, expected) in [
            ("{}", true),
            ("{\"copies\": 2.0, \"tag_reads\": {\"bounded_ms\": 5.0}}", true),
            ("{\"ack\": {\"regions\": 2, \"copies\": 1}, \"regions\": {\"only\": [\"us\", \"eu\", \"us\"]}}", true),
            ("{\"copies\": 2.5}", false),
            ("{\"copies\": -1.0}", false),
            ("[]", false),
            ("[null, null]", false),
            ("{\"ack\": [2, 1]}", false),
            ("null", false),
            ("{\"copies\": 1}}", false),
        ] {
            assert_eq!(read::<RepoSettings>(text.as_bytes()).is_ok(), expected, "{text}");
        }
        for (text, expected) in [
            ("{\"limits\": [{\"bytes_per_second\": 5.0}]}", true),
            ("{\"limits\": [[null, null, null, 5]]}", false),
            ("[[]]", false),
        ] {
            assert_eq!(read::<BandwidthSettings>(text.as_bytes()).is_ok(), expected, "{text}");
        }
    }

    #[test]
    fn a_field_that_is_left_out_of_replies_may_be_null() {
        assert!(read::<RepoSettings>(br#"{"blob_checks": null}"#).is_ok());
        assert!(read::<RepoSettings>(br#"{"blob_cheks": null}"#).is_err());
    }
}

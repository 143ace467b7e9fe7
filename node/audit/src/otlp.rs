//! Logs in OTLP, as JSON over HTTP.

use crate::chain::LineFields;
use crate::delivery_error::DeliveryError;
use bytes::Bytes;
use http::Request;
use http::header::CONTENT_TYPE;
use portolan_https::HttpsClient;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

/// Time limit for a response.
const WITHIN: Duration = Duration::from_secs(30);
/// Largest response, in bytes. A complete one has a few words.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Part of an error response that is shown, in characters.
const SHOWN: usize = 200;

/// A client of a collector.
pub(crate) struct OtlpClient {
    http: HttpsClient,
    url: String,
    /// The node, for the attributes of the resource.
    resource: Value,
}

/// The response to lines that the collector has accepted in part. It has refused the others permanently.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ExportResponse {
    partial_success: PartialSuccess,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PartialSuccess {
    error_message: String,
}

impl OtlpClient {
    pub(crate) fn new(url: &str, http: HttpsClient, (node, region): (&str, &str)) -> Self {
        let attributes = [("service.name", "portolan"), ("service.instance.id", node), ("cloud.region", region)];
        let resource = json!({"attributes": attributes.map(|(key, value)| attribute(key, value))});
        Self { http, url: url.to_owned(), resource }
    }

    /// Sends lines, and waits until the collector has accepted them. A refused batch is halved, because repeating it
    /// would block all later lines. Describes the last single line that the collector has refused, if any.
    pub(crate) async fn send(&self, lines: &[(u64, String)]) -> Result<Option<String>, DeliveryError> {
        let (mut batches, mut skipped) = (vec![lines], None);
        while let Some(batch) = batches.pop() {
            match (self.post(batch).await, batch) {
                (Err(error @ DeliveryError::Status { status: 400 | 413, .. }), [(seq, _)]) => {
                    // A wrong address refuses everything, and then no line may be skipped.
                    self.post(&[]).await?;
                    tracing::error!(seq, %error, "the collector refuses a line of the audit log; skipping it");
                    skipped = Some(format!("line {seq}: {error}"));
                }
                (Err(DeliveryError::Status { status: 400 | 413, .. }), [_, _, ..]) => {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    batches.extend([second, first]);
                }
                (result, _) => result?,
            }
        }
        Ok(skipped)
    }

    async fn post(&self, lines: &[(u64, String)]) -> Result<(), DeliveryError> {
        let records: Vec<Value> = lines.iter().map(|(_, line)| record(line)).collect();
        let scope = json!({"scope": {"name": "portolan.audit"}, "logRecords": records});
        let body = json!({"resourceLogs": [{"resource": self.resource, "scopeLogs": [scope]}]}).to_string();
        let request = Request::post(&self.url).header(CONTENT_TYPE, "application/json").body(Bytes::from(body))?;
        let response = self.http.send(request, WITHIN, MAX_RESPONSE_BYTES).await?;
        if !response.status().is_success() {
            let body = String::from_utf8_lossy(response.body()).chars().take(SHOWN).collect();
            return Err(DeliveryError::Status { status: response.status().as_u16(), body });
        }
        let refused = serde_json::from_slice::<ExportResponse>(response.body()).unwrap_or_default().partial_success;
        if !refused.error_message.is_empty() {
            tracing::warn!(reason = refused.error_message, "the collector refuses a part of the audit log");
        }
        Ok(())
    }
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

fn record(line: &str) -> Value {
    let fields: Option<LineFields> = serde_json::from_str(line).ok();
    let nanoseconds = fields.as_ref().and_then(LineFields::time_ms).map_or(0, |time| u128::from(time) * 1_000_000);
    let (decision, principal) = fields.map(|fields| (fields.decision, fields.principal)).unwrap_or_default();
    let attributes = [("decision", decision), ("principal", principal)];
    let attributes = attributes.iter().filter_map(|(key, value)| Some(attribute(key, value.as_ref()?)));
    json!({
        // Numbers of 64 bits are texts in the JSON of protobuf.
        "timeUnixNano": nanoseconds.to_string(),
        "severityNumber": 9,
        "severityText": "INFO",
        "body": {"stringValue": line},
        "attributes": attributes.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::record;
    use serde_json::json;

    #[test]
    fn a_record_has_the_line_and_its_main_fields() {
        let line = "{\"seq\":1,\"prev\":\"\",\"time\":\"1970-01-01T00:00:01.042Z\",\"principal\":\"ci\",\
                    \"decision\":\"denied\"}";
        let record = record(line);
        assert_eq!((&record["timeUnixNano"], &record["body"]["stringValue"]), (&json!("1042000000"), &json!(line)));
        let attribute = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
        assert_eq!(record["attributes"], json!([attribute("decision", "denied"), attribute("principal", "ci")]));
        let other = super::record("not a line");
        assert_eq!((&other["timeUnixNano"], &other["attributes"]), (&json!("0"), &json!([])));
    }
}

//! Replaces the control characters in a report before a command sees it, so that no table, line or progress bar can
//! pass them to a terminal. Nodes refuse them in changes, but reports also quote images, other servers and old rows.

use portolan_units::text::{is_control, printable, printable_lines};
use serde_json::Value;
use std::borrow::Cow;

/// The lines of an audit log, whose hashes cover each byte. Their reader replaces the characters.
const AUDIT_LINES: &str = "lines";
const PEM_FIELDS: [&str; 5] = ["ca", "certificate", "certificates", "key", "timestamp_ca"];

/// Returns the JSON with printable texts. Invalid JSON stays as it is, for the error of its parser.
pub(crate) fn printable_report(json: &str) -> Cow<'_, str> {
    let may_have_controls = json.trim_end().contains(|character| character == '\\' || is_control(character));
    if may_have_controls && let Ok(report) = serde_json::from_str(json) {
        return printable_value("", report).to_string().into();
    }
    json.into()
}

fn printable_value(field: &str, value: Value) -> Value {
    match value {
        Value::String(text) if PEM_FIELDS.contains(&field) && text.contains("-----BEGIN ") => {
            printable_lines(&text.replace("\r\n", "\n")).into()
        }
        Value::String(text) => printable(&text).into(),
        Value::Array(values) if field != AUDIT_LINES => {
            values.into_iter().map(|value| printable_value(field, value)).collect()
        }
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (printable(&name), printable_value(&name, value))).collect()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::printable_report;
    use serde_json::json;

    #[test]
    fn only_certificates_and_audit_lines_keep_their_layout() {
        let pem = "-----BEGIN X-----\nAA\n";
        for (report, expected) in [
            (json!({"a": [{"b\r": "x\n\u{1b}[2K"}]}), json!({"a": [{"b ": "x \u{fffd}[2K"}]})),
            (json!({"a": "größe\u{9b}\u{202e}"}), json!({"a": "größe\u{fffd}\u{fffd}"})),
            (json!({"ca": pem, "reason": pem}), json!({"ca": pem, "reason": "-----BEGIN X----- AA "})),
            (json!({"lines": ["\u{9b}"]}), json!({"lines": ["\u{9b}"]})),
        ] {
            assert_eq!(printable_report(&report.to_string()), expected.to_string());
        }
    }
}

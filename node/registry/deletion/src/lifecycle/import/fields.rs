//! Fields of a policy that a translation does not know. They may change what a rule selects, so it cannot ignore them.

use serde_json::Value;
use std::collections::BTreeMap;

/// The fields of an object that its type does not have.
pub(super) type OtherFields = BTreeMap<String, Value>;

/// Returns an error that names the fields with a value, except for the `known` ones.
pub(super) fn check_fields(fields: &OtherFields, known: &[&str]) -> Result<(), String> {
    let is_unknown = |(name, value): &(&String, &Value)| !value.is_null() && !known.contains(&name.as_str());
    let unknown: Vec<String> = fields.iter().filter(is_unknown).map(|(name, _)| format!("{name:?}")).collect();
    if unknown.is_empty() { Ok(()) } else { Err(format!("there is no equivalent for {}", unknown.join(", "))) }
}

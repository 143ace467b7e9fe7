//! The operation IDs and the references within the API description.

use super::description;
use serde_json::Value;
use std::collections::BTreeSet;

#[test]
fn operation_ids_are_unique_and_stay_as_released() {
    let ids = |root: Value| -> Vec<(String, String)> {
        let items = root["paths"].as_object().unwrap().iter();
        let operations = items.flat_map(|(path, item)| item.as_object().unwrap().iter().map(move |one| (path, one)));
        operations
            .filter_map(|(path, (method, one))| Some((one["operationId"].as_str()?.into(), format!("{method} {path}"))))
            .collect()
    };
    let current = ids(description());
    assert_eq!(current.iter().map(|(id, _)| id).collect::<BTreeSet<_>>().len(), current.len());
    let released = [
        include_str!("../../../../../chaos-tests/released/c9531511/openapi.json"),
        include_str!("../../../../../chaos-tests/released/6d68b630/openapi.json"),
        include_str!("../../../../../chaos-tests/released/2084bf5c/openapi.json"),
        include_str!("../../../../../chaos-tests/released/71aaf1b1/openapi.json"),
    ];
    for operation in released.into_iter().flat_map(|text| ids(serde_json::from_str(text).unwrap())) {
        assert!(current.contains(&operation), "{operation:?}");
    }
}

fn references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("$ref").and_then(Value::as_str).map(str::to_owned));
            fields.values().for_each(|value| references(value, found));
        }
        Value::Array(entries) => entries.iter().for_each(|entry| references(entry, found)),
        _ => {}
    }
}

#[test]
fn references_resolve_and_every_component_is_used() {
    let root = description();
    let mut found = Vec::new();
    references(&root, &mut found);
    for path in &found {
        assert!(root.pointer(path.trim_start_matches('#')).is_some(), "{path} does not resolve");
    }
    for kind in ["headers", "parameters", "responses", "schemas"] {
        for name in root["components"][kind].as_object().unwrap().keys() {
            let path = format!("#/components/{kind}/{name}");
            assert!(found.contains(&path), "{path} is not used");
        }
    }
}

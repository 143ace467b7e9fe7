//! The JSON Schema of the file.

use super::entry::SettingKind;
use super::keys::{KeyForm, SettingKey};
use portolan_registry::Role;
use serde_json::{Value, json};

pub(super) fn schema() -> Value {
    let holder = json!({ "anyOf": [text(), entry(SettingKind::Role(Role::Reader))] });
    let roles: Value =
        Role::ALL.into_iter().map(|role| (role.name(), list(&json!({ "$ref": "#/definitions/holder" })))).collect();
    let mut prefix = entry(SettingKind::Prefix);
    let below = &mut prefix["properties"];
    below["roles"] = table(&roles);
    below["signers"] = named(&entry(SettingKind::Signer));
    below["gate"] = entry(SettingKind::Gate);
    below["webhooks"] = named(&entry(SettingKind::Webhook));
    below["downstreams"] = named(&entry(SettingKind::Downstream));
    below["upstream"] = entry(SettingKind::Upstream);
    below["upstream"]["properties"]["import"] = entry(SettingKind::Import);
    let mut reference = table(&json!({ "env": text(), "file": text(), "stored": { "const": true } }));
    let mut with_origin = reference.clone();
    with_origin["properties"]["origin"] = text();
    with_origin["oneOf"] = json!(["env", "file", "stored"].map(|source| json!({ "required": [source] })));
    reference["minProperties"] = json!(1);
    reference["maxProperties"] = json!(1);
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Settings of a Portolan cluster",
        "type": "object",
        "required": ["version"],
        "additionalProperties": false,
        "properties": {
            "version": { "const": 1 },
            "cluster": { "anyOf": [text(), list(&text())] },
            "unmanaged": list(&text()),
            "delegated": list(&text()),
            "access": entry(SettingKind::Access),
            "providers": named(&entry(SettingKind::Provider)),
            "robots": named(&entry(SettingKind::Robot)),
            "groups": named(&entry(SettingKind::Group)),
            "prefixes": named(&prefix),
        },
        "definitions": { "holder": holder, "reference": reference, "url": with_origin },
    })
}

fn text() -> Value {
    json!({ "type": "string" })
}

fn list(item: &Value) -> Value {
    json!({ "type": "array", "items": item })
}

fn named(entry: &Value) -> Value {
    json!({ "type": "object", "additionalProperties": entry })
}

fn table(properties: &Value) -> Value {
    json!({ "type": "object", "properties": properties, "additionalProperties": false })
}

fn entry(kind: SettingKind) -> Value {
    let mut schema = table(&kind.keys().iter().map(|key| (key.name, value(key))).collect());
    for key in kind.keys().iter().filter(|key| !key.needed.is_empty()) {
        schema["dependencies"][key.name] = json!(key.needed);
    }
    if !kind.required().is_empty() {
        schema["anyOf"] = kind.required().iter().map(|key| json!({ "required": [key] })).collect();
    }
    schema
}

fn value(key: &SettingKey) -> Value {
    let reference = json!({ "$ref": "#/definitions/reference" });
    let mut schema = match key.form {
        KeyForm::Flag => json!({ "type": "boolean" }),
        KeyForm::Number => json!({ "type": "integer", "minimum": 1 }),
        KeyForm::Choice(words) => json!({ "enum": words }),
        KeyForm::Text(_) => text(),
        KeyForm::Set(_) | KeyForm::Rules => list(&text()),
        KeyForm::Regions => json!({ "anyOf": [{ "const": "all" }, list(&text())] }),
        KeyForm::SecretUrl => json!({ "anyOf": [text(), { "$ref": "#/definitions/url" }] }),
        KeyForm::Content(_) => json!({ "anyOf": [text(), reference] }),
        KeyForm::Secret => json!({ "allOf": [reference] }),
    };
    let default = if key.default.is_empty() { String::new() } else { format!(" [default: {}]", key.default) };
    schema["description"] = json!(format!("{}{default}", key.help));
    schema
}

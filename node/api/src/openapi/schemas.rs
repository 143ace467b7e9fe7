//! Generates the schemas of the API description from the types of requests and responses.

use crate::endpoint::AnyEndpoint;
use crate::endpoint::typed_text::FILE_FIELDS;
use schemars::generate::SchemaSettings;
use schemars::transform::transform_subschemas;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// A text without the characters that [`crate::endpoint::typed_text`] refuses.
const ONE_LINE: &str = r"^[^\u0000-\u001f\u007f-\u009f\u2028-\u202e\u2066-\u2069]*$";
/// The same for [`FILE_FIELDS`], which may have tabs and line breaks.
const LINES: &str = r"^[^\u0000-\u0008\u000b\u000c\u000e-\u001f\u007f-\u009f\u2028-\u202e\u2066-\u2069]*$";

/// The schemas of the endpoints so far.
pub(super) struct ApiSchemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
    bodies: Map<String, Value>,
}

impl ApiSchemas {
    pub(super) fn new() -> Self {
        let mut requests = SchemaSettings::draft2020_12().for_deserialize();
        requests.inline_subschemas = true;
        let mut responses = SchemaSettings::draft2020_12().for_serialize();
        responses.definitions_path = "/components/schemas".into();
        Self { requests: requests.into_generator(), responses: responses.into_generator(), bodies: Map::new() }
    }

    /// Adds the types of an endpoint, and returns the headers and the content of its reply.
    pub(super) fn add<'e>(&mut self, endpoint: &'e dyn AnyEndpoint) -> (&'e [&'e str], Value) {
        let (body, headers, content) = endpoint.describe([&mut self.requests, &mut self.responses]);
        if let Some(name) = endpoint.route().body {
            assert_eq!(*self.bodies.entry(name).or_insert(body.clone()), body, "two bodies have the name {name}");
        }
        (headers, content)
    }

    pub(super) fn finish(mut self) -> Map<String, Value> {
        let mut schemas = self.responses.take_definitions(false);
        for schema in schemas.values_mut().filter_map(Value::as_object_mut) {
            // Only requests may not have other fields. The examples are requests, too.
            schema.remove("additionalProperties");
            schema.remove("example");
        }
        self.bodies.values_mut().for_each(|body| restrict_texts(body, ONE_LINE));
        schemas.extend(self.bodies);
        schemas.values_mut().filter_map(|schema| <&mut Schema>::try_from(schema).ok()).for_each(simplify);
        schemas.extend([("Errors".to_owned(), errors()), ("Description".to_owned(), openapi())]);
        schemas
    }
}

/// Adds the rule for all texts in a request to those that have no stricter one.
fn restrict_texts(schema: &mut Value, pattern: &str) {
    let is_text = schema["type"] == "string" || schema["type"][0] == "string";
    if is_text && ["pattern", "enum", "const", "format"].iter().all(|keyword| schema[keyword].is_null()) {
        schema["pattern"] = pattern.into();
    }
    for (name, field) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        restrict_texts(field, if FILE_FIELDS.contains(&name.as_str()) { LINES } else { ONE_LINE });
    }

    let restrict = |part: &mut Value| restrict_texts(part, pattern);
    schema.get_mut("items").into_iter().for_each(restrict);
    for keyword in ["anyOf", "oneOf"] {
        schema.get_mut(keyword).and_then(Value::as_array_mut).into_iter().flatten().for_each(restrict);
    }
}

/// Removes what describes Rust types rather than JSON.
fn simplify(schema: &mut Schema) {
    // The defaults are for reports of older nodes.
    schema.remove("default");
    let format = schema.get("format").and_then(Value::as_str);
    if format.is_some_and(|format| !format.starts_with("date")) {
        schema.remove("format");
    }
    if let Some(Value::String(lines)) = schema.get_mut("description") {
        *lines = lines.replace('\n', " ");
    }
    transform_subschemas(&mut simplify, schema);
}

/// Describes the field `detail` of errors.
const DETAIL: &str = "Structured details of the error. If a change is refused for several reasons, `reasons` lists \
                      them as texts. For an internal error: the id of the request.";

/// The format of errors, which the OCI distribution specification defines.
fn errors() -> Value {
    json!({
        "type": "object",
        "description": "The reason why a request failed (OCI distribution specification, \"Error Codes\").",
        "required": ["errors"],
        "properties": {
            "errors": {
                "type": "array",
                "minItems": 1,
                "items": {
                    "type": "object",
                    "required": ["code", "message"],
                    "properties": {
                        "code": { "type": "string", "pattern": "^[A-Z_]+$", "description": "Error code for programs." },
                        "message": { "type": "string", "description": "Error message for people." },
                        "detail": {
                            "type": "object",
                            "description": DETAIL,
                        },
                    },
                },
            },
        },
    })
}

fn openapi() -> Value {
    json!({
        "type": "object",
        "description": "An OpenAPI description.",
        "required": ["openapi", "info", "paths"],
        "properties": {
            "openapi": { "type": "string", "const": "3.1.0" },
            "info": { "type": "object" },
            "paths": { "type": "object" },
        },
    })
}

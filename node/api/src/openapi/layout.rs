//! Writes `openapi.json`: the important parts first, and short ones on one line.

use serde_json::{Map, Value};

/// Longest line of an object with further objects in it.
const WIDTH: usize = 120;

/// Keywords of schemas in their order.
const KEYWORDS: [&str; 19] = [
    "$ref",
    "type",
    "format",
    "const",
    "enum",
    "pattern",
    "minimum",
    "maximum",
    "minItems",
    "maxItems",
    "maxLength",
    "description",
    "required",
    "additionalProperties",
    "properties",
    "items",
    "anyOf",
    "oneOf",
    "example",
];

/// The same for the other objects.
const SECTIONS: &str = "openapi info servers title name in operationId tags summary description paths security \
                        parameters get head put post delete requestBody responses";

/// The JSON text of the description.
pub(super) fn layout(root: &Value) -> String {
    let schemas = root["components"]["schemas"].as_object().into_iter().flat_map(Map::values);
    let fields =
        |schema: &Value| -> Vec<String> { serde_json::from_value(schema["required"].clone()).unwrap_or_default() };
    let layout = SchemaLayout { field_orders: schemas.map(fields).collect() };
    layout.value("", root, 0)
}

struct SchemaLayout {
    /// The fields of each response. serde_json sorts them by name, but `required` has them in the order of the type.
    field_orders: Vec<Vec<String>>,
}

impl SchemaLayout {
    fn object(&self, object: &Map<String, Value>, order: &[&str], indent: usize) -> String {
        let mut names: Vec<&String> = object.keys().collect();
        names.sort_by_key(|name| order.iter().position(|known| known == name).unwrap_or(order.len()));
        let entry = |name: &String| format!("{name:?}: {}", self.value(name, &object[name], indent + 2));
        lines(["{", "}"], " ", &names.into_iter().map(entry).collect::<Vec<_>>(), indent)
    }

    fn value(&self, name: &str, value: &Value, indent: usize) -> String {
        match value {
            Value::Object(object) if name != "properties" && is_section(object) => {
                self.object(object, &SECTIONS.split(' ').collect::<Vec<_>>(), indent)
            }
            // Names that are no keywords are fields in an example.
            Value::Object(object) if name == "properties" || !object.keys().any(|name| is_keyword(name)) => {
                let has_all = |order: &&Vec<String>| object.keys().all(|name| order.contains(name));
                let order = self.field_orders.iter().filter(has_all).min_by_key(|order| order.len());
                self.object(object, &order.into_iter().flatten().map(String::as_str).collect::<Vec<_>>(), indent)
            }
            Value::Object(object) => self.object(object, &KEYWORDS, indent),
            Value::Array(values) => {
                let values: Vec<String> = values.iter().map(|value| self.value("", value, indent + 2)).collect();
                lines(["[", "]"], "", &values, indent)
            }
            plain => plain.to_string(),
        }
    }
}

fn is_section(object: &Map<String, Value>) -> bool {
    ["openapi", "license", "parameters", "responses", "in"].iter().any(|name| object.contains_key(*name))
}

fn is_keyword(name: &str) -> bool {
    KEYWORDS.contains(&name)
}

/// Joins the entries of an object or array, on one line if it is short enough.
fn lines([open, close]: [&str; 2], space: &str, entries: &[String], indent: usize) -> String {
    let line = format!("{open}{space}{}{space}{close}", entries.join(", "));
    let has_objects = entries.iter().any(|entry| entry.contains("{ "));
    if line.contains('\n') || (has_objects && indent + line.len() > WIDTH) {
        let margin = " ".repeat(indent);
        return format!("{open}\n{margin}  {}\n{margin}{close}", entries.join(&format!(",\n{margin}  ")));
    }
    line
}

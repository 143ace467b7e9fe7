//! Generates the paths of the API description, and their components, from the endpoints.

use super::common::{
    self, FAULT, FORBIDDEN, NEEDS_ADMIN_TOKEN, NEEDS_SIGN_IN, NO_SUCH_PATH, NOT_NOW, TOO_LONG, TOO_MANY_REQUESTS,
    TOO_SLOW,
};
use super::layout::layout;
use super::schemas::ApiSchemas;
use crate::dispatch::admin::PATHS;
use crate::distribution::listing::JSON;
use crate::endpoint::{AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal, ParameterKind, ParameterPlace};
use crate::endpoints::{self, GROUPS};
use crate::protocol::route::is_read;
use portolan_auth::Need;
use portolan_registry::Role;
use serde_json::{Value, json};

/// The text of `openapi.json`.
pub(super) fn description() -> String {
    let mut api = ApiDescription { root: common::root(), schemas: ApiSchemas::new() };
    api.root["tags"] = GROUPS.iter().map(|(name, text, _)| json!({"name": name, "description": text})).collect();
    api.root["x-other-paths"]["404"] = api.refusal(NO_SUCH_PATH);
    for (tag, endpoint) in endpoints::all() {
        api.add(tag, endpoint);
    }
    api.root["components"]["schemas"] = api.schemas.finish().into();
    layout(&api.root) + "\n"
}

struct ApiDescription {
    root: Value,
    schemas: ApiSchemas,
}

impl ApiDescription {
    fn add(&mut self, tag: &str, endpoint: &dyn AnyEndpoint) {
        let route = endpoint.route();
        let operation = self.operation(tag, endpoint);
        let probe = is_read(route.method).then(|| self.probe(route, operation.clone()));
        let other_methods = self.other_methods(route);
        let in_path = route.parameters.iter().filter(|one| one.place == ParameterPlace::Path).map(parameter);
        let item = &mut self.root["paths"][route.target(&[])];
        item["parameters"] = [reference("parameters", "RequestId")].into_iter().chain(in_path).collect();
        item["x-other-methods"] = other_methods;
        let earlier = std::mem::replace(&mut item[route.method.as_str().to_lowercase()], operation);
        assert!(earlier.is_null(), "{} {} is declared twice", route.method, route.path);
        if let Some(probe) = probe {
            item["head"] = probe;
        }
    }

    fn operation(&mut self, tag: &str, endpoint: &dyn AnyEndpoint) -> Value {
        let route = endpoint.route();
        assert!(!route.summary.is_empty() && !route.replies.is_empty(), "{} lacks `summary` or `returns`", route.id);
        let (names, content) = self.schemas.add(endpoint);
        let mut operation = json!({"operationId": route.id, "tags": [tag], "summary": route.summary});
        let parameters: Vec<_> = route.parameters.iter().filter(|one| one.place != ParameterPlace::Path).collect();
        if !parameters.is_empty() {
            operation["parameters"] = parameters.iter().copied().map(parameter).collect();
        }
        // Pages that continue after `last` link to the next one, as those of the distribution API.
        let link = parameters.iter().any(|one| one.name == "last").then_some("Link");
        for (status, text) in route.replies {
            let headers = headers(names.iter().copied().chain(link));
            operation["responses"][status.to_string()] =
                json!({"description": text, "headers": headers, "content": content});
        }
        let mut refusals = vec![TOO_MANY_REQUESTS, FAULT, NOT_NOW];
        if let Some(schema) = route.body {
            operation["requestBody"] = json!({"required": true, "content": json_content(schema)});
            refusals.extend([TOO_SLOW, TOO_LONG]);
        }
        if !is_for_everybody(route) {
            refusals.extend([NEEDS_SIGN_IN, FORBIDDEN]);
        }
        for refusal in refusals.iter().chain(route.refusals) {
            operation["responses"][refusal.0.to_string()] = self.refusal(*refusal);
        }
        if always_needs_credentials(route) {
            operation["security"] = json!([{"adminToken": []}, {"login": []}]);
        }
        operation
    }

    /// The HEAD operation for a GET operation.
    fn probe(&mut self, route: &AdminRoute, mut operation: Value) -> Value {
        let noun = match route.id {
            "waitForImage" => "Wait",
            "explainRole" => "Explanation",
            id => id.trim_start_matches(char::is_lowercase),
        };
        operation["operationId"] = format!("probe{noun}").into();
        operation["summary"] = "Same as GET, without the response body.".into();
        for (status, response) in operation["responses"].as_object_mut().into_iter().flatten() {
            let (name, header) = match status.as_str() {
                "429" | "503" => ("ProbedNotNow", Some("Retry-After")),
                _ => ("Probed", None),
            };
            let probed = json!({"description": "A GET request would have this status.", "headers": headers(header)});
            *response = self.response(name, probed);
        }
        operation
    }

    fn other_methods(&mut self, route: &AdminRoute) -> Value {
        let allow = &PATHS[route.path].allow;
        let mut refused = error(&format!("A method other than {allow}. The code is UNSUPPORTED."), None);
        refused["headers"]["Allow"] = json!({"required": true, "schema": {"type": "string", "const": allow}});
        let mut responses = json!({"405": self.response(&format!("Only-{}", allow.replace(", ", "-")), refused)});
        if is_read(route.method) || !is_for_everybody(route) {
            responses["401"] = self.refusal(NEEDS_ADMIN_TOKEN);
        }
        responses
    }

    fn refusal(&mut self, ApiRefusal(status, name, text): ApiRefusal) -> Value {
        let header = match status {
            401 => Some("WWW-Authenticate"),
            405 => Some("Allow"),
            429 | 503 => Some("Retry-After"),
            _ => None,
        };
        self.response(name, error(text, header))
    }

    /// Adds a response to the components, and returns its reference.
    fn response(&mut self, name: &str, response: Value) -> Value {
        let component = &mut self.root["components"]["responses"][name];
        assert!(component.is_null() || *component == response, "two responses have the name {name}");
        *component = response;
        reference("responses", name)
    }
}

const fn is_for_everybody(route: &AdminRoute) -> bool {
    matches!(route.right, AdminRight::Fixed(Need::Nothing))
}

/// Whether even the mode `open` requires credentials.
fn always_needs_credentials(route: &AdminRoute) -> bool {
    match route.right {
        AdminRight::Fixed(need) if is_read(route.method) => need.protects_reads(),
        AdminRight::Fixed(Need::Handler) => false,
        AdminRight::Fixed(_) => !is_for_everybody(route),
        AdminRight::OnSubject { role, .. } => role != Role::Reader,
    }
}

fn parameter(parameter: &ApiParameter) -> Value {
    let ApiParameter { name, place, kind, is_required, description, example } = *parameter;
    let schema = match kind {
        ParameterKind::Flag => json!({"type": "boolean"}),
        ParameterKind::NumberFrom(minimum) => json!({"type": "integer", "minimum": minimum}),
        ParameterKind::Time => json!({"type": "string", "format": "date-time"}),
        ParameterKind::OneOf(values) => json!({"type": "string", "enum": values}),
        ParameterKind::Text => json!({"type": "string"}),
        ParameterKind::TextUpTo(length) => json!({"type": "string", "maxLength": length}),
        ParameterKind::Matching(pattern) => json!({"type": "string", "pattern": pattern}),
        ParameterKind::NameMatching(pattern) => json!({"type": "string", "maxLength": 255, "pattern": pattern}),
    };
    let place = format!("{place:?}").to_lowercase();
    let mut described = json!({"name": name, "in": place, "description": description, "schema": schema});
    if is_required {
        described["required"] = true.into();
    }
    if let Some(example) = example {
        described["example"] = example.into();
    }
    described
}

fn error(text: &str, header: Option<&str>) -> Value {
    json!({"description": text, "headers": headers(header), "content": json_content("Errors")})
}

/// `names` are those of components. The component `OptionalX` describes the header `X` of a response that may lack it.
fn headers<'n>(names: impl IntoIterator<Item = &'n str>) -> Value {
    let names = names.into_iter().chain(["X-Request-Id"]);
    names.map(|name| (name.trim_start_matches("Optional"), reference("headers", name))).collect()
}

fn json_content(schema: &str) -> Value {
    json!({JSON: {"schema": reference("schemas", schema)}})
}

fn reference(kind: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{kind}/{name}")})
}

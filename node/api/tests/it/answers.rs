//! A record of how the admin API answers each operation, for each role and access mode: status, error code, `Allow`,
//! and the line in the audit log. New operations only add lines. To write them, run:
//!
//! ```text
//! PORTOLAN_WRITE_OPENAPI=1 cargo test -p portolan-api --test it answers::
//! ```

use crate::admin::accepted;
use crate::support::{ADMIN_TOKEN, Client, Server, until};
use portolan_testing::Setup;
use serde_json::{Value, json};
use std::collections::HashMap;

/// Users of [`Server::with_access`], by their role on `team/app` or in the cluster.
const USERS: [(&str, &str); 7] = [
    ("stranger", "eve"),
    ("reader", "bob"),
    ("writer", "alice"),
    ("maintainer", "mona"),
    ("auditor", "ada"),
    ("operator", "olga"),
    ("admin", "root"),
];

/// Parameters that may name a repository.
const SUBJECTS: [&str; 4] = ["image", "prefix", "name", "repo"];

/// A valid parameter about a repository.
fn valid(name: &str, repo: &str) -> String {
    match name {
        "image" => format!("image={repo}:1"),
        "at" => "at=2020-01-01T00:00:00Z".to_owned(),
        "action" => "action=pull".to_owned(),
        _ if SUBJECTS.contains(&name) => format!("{name}={repo}"),
        _ => format!("{name}=nobody"),
    }
}

/// Queries for an operation: valid ones, those with one bad parameter, and those that name two repositories.
fn queries(description: &Value, operation: &Value) -> Vec<String> {
    let listed = operation["parameters"].as_array().into_iter().flatten();
    let resolved = listed.map(|one| one["$ref"].as_str().and_then(|at| description.pointer(&at[1..])).unwrap_or(one));
    let parameters: Vec<&Value> = resolved.filter(|parameter| parameter["in"] == "query").collect();
    let name = |parameter: &&Value| parameter["name"].as_str().expect("a name").to_owned();
    let mut names: Vec<String> = parameters.iter().map(name).collect();
    let mut required: Vec<String> = parameters.iter().filter(|one| one["required"] == true).map(name).collect();
    names.sort();
    required.sort();
    let completed = |given: &[String]| {
        let missing = required.iter().filter(|name| !given.iter().any(|given| given.starts_with(&format!("{name}="))));
        given.iter().cloned().chain(missing.map(|name| valid(name, "team/app"))).collect::<Vec<_>>().join("&")
    };
    let subjects: Vec<&String> = names.iter().filter(|name| SUBJECTS.contains(&name.as_str())).collect();
    let mut queries = vec![String::new(), completed(&[])];
    for name in &names {
        let subject = subjects.first().filter(|_| !subjects.contains(&name)).map(|name| valid(name, "team/app"));
        queries.push(completed(&subject.into_iter().chain([format!("{name}=!")]).collect::<Vec<_>>()));
    }
    for subject in subjects {
        for (repo, other_repo) in [("team/app", "secret/x"), ("secret/x", "team/app")] {
            queries.push(completed(&[valid(subject, repo)]));
            queries.extend(SUBJECTS.map(|other| completed(&[valid(subject, repo), valid(other, other_repo)])));
        }
    }
    queries
}

/// Method and target of all requests. Each path also gets methods that it does not support.
fn requests() -> Vec<(&'static str, String)> {
    let description: Value = serde_json::from_str(include_str!("../../openapi.json")).expect("JSON");
    let mut requests = Vec::new();
    for (template, item) in description["paths"].as_object().expect("paths") {
        let path = template.replace("/api/v1/", "").replace("{name}", "nobody").replace("{id}", "00000000");
        let path = path.replace("{region}", "nowhere");
        requests.push(("PATCH", format!("{path}?prefix=team/app")));
        for method in ["GET", "PUT", "POST", "DELETE"] {
            let operation = &item[method.to_lowercase()];
            if method == "GET" || !operation.is_null() {
                let target = |query| format!("{path}?{query}").trim_end_matches('?').to_owned();
                requests.extend(queries(&description, operation).into_iter().map(|query| (method, target(query))));
            }
        }
    }
    requests.sort_by_key(|(method, target)| (target.clone(), *method));
    requests.dedup();
    requests
}

/// The requests have no body and name no existing account or node, so they change no later answer.
async fn answer(client: &Client, (method, target): (&str, &str), id: &str) -> String {
    let request = client.request(method, &format!("/api/v1/{target}")).header("x-request-id", id);
    let response = request.send().await.expect("the node responds");
    let allow = response.headers().get("allow").map(|allow| format!(" {allow:?}")).unwrap_or_default();
    let (status, body) = (response.status().as_u16(), response.json::<Value>().await.unwrap_or_default());
    format!("{status} {}{allow}", body["errors"][0]["code"].as_str().unwrap_or("OK"))
}

/// Action and decision of all requests so far in the audit log, by their ids.
async fn audited(admin: &Client) -> HashMap<String, String> {
    // Recorded in every mode, and after all earlier requests.
    answer(admin, ("PUT", "access"), "last").await;
    until(async || {
        let page = accepted(admin.get("/api/v1/audit").await).await;
        let mut found = HashMap::new();
        for line in page["lines"].as_array().expect("a list") {
            let line: Value = serde_json::from_str(line.as_str().expect("a line")).expect("JSON");
            let field = |name: &str| line[name].as_str().unwrap_or_default();
            let action = field("action").split(' ').next().unwrap_or_default();
            found.insert(field("request").to_owned(), format!(" {action} {}", field("decision")));
        }
        if found.contains_key("last") { Ok(found) } else { Err("the audit log is incomplete".to_owned()) }
    })
    .await
}

async fn check(mode: &str) {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    admin.change("PUT", "access", &json!({"mode": mode})).await;
    let mut clients = vec![("anonymous", server.client(1))];
    clients.extend(USERS.map(|(role, name)| (role, server.as_user(1, name))));
    clients.push(("token", admin.clone()));
    let (mut requests, mut answers) = (requests(), Vec::new());
    // The other requests need the images that these delete.
    requests.sort_by_key(|(method, target)| {
        *method == "DELETE" && ["images", "tags"].iter().any(|path| target.starts_with(path))
    });
    for (method, target) in &requests {
        for (role, client) in &clients {
            answers.push((*role, answer(client, (method, target), &answers.len().to_string()).await));
        }
    }
    let audited = audited(&admin).await;
    for (id, (_, answer)) in answers.iter_mut().enumerate() {
        answer.extend(audited.get(&id.to_string()).cloned());
    }
    let roles: Vec<&str> = clients.iter().map(|(role, _)| *role).collect();
    let mut current = format!("# Each answer applies from its client on, in this order: {}\n", roles.join(" "));
    for ((method, target), answers) in requests.iter().zip(answers.chunks(clients.len())) {
        let runs = answers.chunk_by(|one, next| one.1 == next.1).map(|run| format!(" | {}: {}", run[0].0, run[0].1));
        current += &format!("{method} {target}{}\n", runs.collect::<String>());
    }
    let path = format!("{}/tests/it/answers/{mode}.txt", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("PORTOLAN_WRITE_OPENAPI").is_some() {
        std::fs::write(&path, &current).expect("the record is writable");
    }
    let recorded = std::fs::read_to_string(&path).expect("the record exists");
    assert_eq!(recorded.lines().zip(current.lines()).find(|(recorded, current)| recorded != current), None);
    assert_eq!(recorded.len(), current.len());
    server.stop().await;
}

#[tokio::test]
async fn the_mode_open_answers_as_recorded() {
    check("open").await;
}

#[tokio::test]
async fn the_mode_rehearse_answers_as_recorded() {
    check("rehearse").await;
}

#[tokio::test]
async fn the_mode_enforce_answers_as_recorded() {
    check("enforce").await;
}

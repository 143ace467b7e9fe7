//! The pages of the console for one image, and for the settings of a prefix.

use crate::raw::{exchange, request};
use crate::support::{
    ADMIN_TOKEN, Client, IMAGE, INDEX, LEADERLESS_READ_MS, Server, descriptor, header, manifest, random, until_holds,
};
use portolan_api::encode_query;
use portolan_oci::Digest;
use portolan_testing::Setup;
use serde_json::{Value, json};

const REPO: &str = "team/app";
/// The page of the tag `v1`.
const PAGE: &str = "/ui/images/team/app:v1";
const HOSTILE: &str = "<script>alert(1)</script>";

/// A browser at node 1, with the session of a person or without one.
struct Browser<'s> {
    server: &'s Server,
    cookie: String,
}

impl<'s> Browser<'s> {
    fn anonymous(server: &'s Server) -> Self {
        Self { server, cookie: String::new() }
    }

    async fn signed_in(server: &'s Server, name: &str) -> Self {
        let form = [("name", name), ("password", server.password(name))];
        let (status, cookie, text) = Self::anonymous(server).send("POST", "/ui/login", &form).await;
        assert_eq!(status, 303, "{name}: {text}");
        Self { server, cookie: cookie.split(';').next().unwrap().to_owned() }
    }

    /// Returns the status, `Set-Cookie` and the page.
    async fn send(&self, method: &str, target: &str, form: &[(&str, &str)]) -> (u16, String, String) {
        let fields: Vec<String> = form.iter().map(|(name, value)| format!("{name}={}", encode_query(value))).collect();
        let body = fields.join("&");
        let length = body.len().to_string();
        let headers =
            [("Content-Length", length.as_str()), ("Sec-Fetch-Site", "same-origin"), ("Cookie", self.cookie.as_str())];
        let bytes = request(method, target, &headers, body.as_bytes());
        let response = exchange(self.server.ports(1).public, &bytes).await.unwrap();
        let cookie = response.header("Set-Cookie").unwrap_or_default().to_owned();
        (response.status, cookie, String::from_utf8(response.body).unwrap())
    }

    async fn get(&self, target: &str) -> (u16, String) {
        let (status, _, text) = self.send("GET", target, &[]).await;
        (status, text)
    }

    async fn post(&self, target: &str, form: &[(&str, &str)]) -> (u16, String) {
        let (status, _, text) = self.send("POST", target, form).await;
        (status, text)
    }

    /// A page that has to exist, with these texts and without the others.
    async fn check(&self, target: &str, expected: &[&str], absent: &[&str]) {
        let (status, text) = self.get(target).await;
        assert_eq!(status, 200, "{target}: {text}");
        for part in expected {
            assert!(text.contains(part), "{target}: {part} in {text}");
        }
        for part in absent {
            assert!(!text.contains(part), "{target}: no {part} in {text}");
        }
    }
}

/// Pushes an image of 70 layers with hostile texts as `v1`. Returns the digest and the bytes of its manifest.
async fn push(client: &Client) -> (Digest, Vec<u8>) {
    let layers: Vec<Vec<u8>> = (1_000..1_070).map(|seed| random(seed, 100)).collect();
    let history: Vec<Value> = layers.iter().map(|_| json!({"created_by": HOSTILE})).collect();
    let config = json!({
        "architecture": "amd64", "os": "linux", "created": HOSTILE, "history": history,
        "config": {"Env": [format!("A={HOSTILE}")], "Entrypoint": ["/bin/app"], "Labels": {HOSTILE: HOSTILE}},
    });
    let config = config.to_string().into_bytes();
    client.push_blob(REPO, &config).await;
    for layer in &layers {
        client.push_blob(REPO, layer).await;
    }
    let mut image = manifest(&config, &layers.iter().map(Vec::as_slice).collect::<Vec<_>>());
    image["annotations"] = json!({HOSTILE: HOSTILE});
    put(client, "v1", IMAGE, &image).await
}

async fn put(client: &Client, reference: &str, kind: &str, manifest: &Value) -> (Digest, Vec<u8>) {
    let bytes = manifest.to_string().into_bytes();
    let digest = Digest::sha256_of(&bytes);
    let reference = if reference.is_empty() { digest.to_string() } else { reference.to_owned() };
    assert_eq!(client.put_manifest(REPO, &reference, kind, bytes.clone()).await.status(), 201);
    (digest, bytes)
}

/// The image that the tag `v1` points to.
async fn current(client: &Client) -> String {
    header(&client.get("/v2/team/app/manifests/v1").await, "Docker-Content-Digest")
}

#[tokio::test]
async fn an_image_has_its_contents_and_its_copies_on_one_page() {
    let server = Server::with_access(Setup::default()).await;
    let writer = server.as_user(1, "alice");
    let (digest, bytes) = push(&writer).await;
    writer.push_blob(REPO, b"{}").await;
    let mut signature = manifest(b"{}", &[]);
    signature["artifactType"] = json!("application/vnd.test.signature");
    signature["subject"] = descriptor(IMAGE, &bytes);
    let (signature, _) = put(&writer, "", IMAGE, &signature).await;
    let mut platform = descriptor(IMAGE, &bytes);
    platform["platform"] = json!({"os": "linux", "architecture": "amd64"});
    put(&writer, "all", INDEX, &json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [platform]})).await;
    assert_eq!(writer.get("/api/v1/wait?image=team/app:v1&timeout=30s").await.status(), 200);

    let (alice, bob) = (Browser::signed_in(&server, "alice").await, Browser::signed_in(&server, "bob").await);
    let hostile = "&lt;script&gt;alert(1)&lt;/script&gt;";
    let (image_page, signature_page) =
        (format!("/ui/images/team/app@{digest}"), format!("/ui/images/team/app@{signature}"));
    let expected = [
        ">docker pull x/team/app:v1<",
        &format!(">docker pull x/team/app@{digest}<"),
        hostile,
        "/bin/app",
        "Layers: all 70",
        "application/vnd.test.signature",
        &signature_page,
        ">r1<",
        "100 %",
    ];
    bob.check(PAGE, &expected, &["<script>alert", "Delete the image"]).await;
    alice.check(PAGE, &["Delete the image"], &[]).await;
    bob.check(&format!("{PAGE}?list=layers&after=60"), &[hostile], &["docker pull", "Next page"]).await;
    assert_eq!(bob.get(&format!("{PAGE}?list=layers&after=70")).await.0, 404);
    bob.check("/ui/images/team/app:all", &["linux/amd64", &image_page], &[]).await;
    bob.check(&signature_page, &["oras pull", "Attached to", &image_page], &["History of the tag"]).await;
    assert_eq!(bob.get("/ui/images/TEAM").await.0, 400);
    assert_eq!(Browser::signed_in(&server, "eve").await.get(PAGE).await.0, 403);
    assert_eq!(Browser::anonymous(&server).get(PAGE).await.0, 303, "the sign-in comes first");
    server.stop().await;
}

#[tokio::test]
async fn a_tag_points_to_an_earlier_image_again_unless_somebody_has_moved_it() {
    let server = Server::with_access(Setup::default()).await;
    let writer = server.as_user(1, "alice");
    let mut digests = Vec::new();
    for seed in 11..13 {
        digests.push(writer.push_image(REPO, "v1", seed).await.0.to_string());
    }
    let (alice, bob) = (Browser::signed_in(&server, "alice").await, Browser::signed_in(&server, "bob").await);
    alice.check(PAGE, &["Roll back to 1", &digests[0]], &["Roll back to 2"]).await;
    bob.check(PAGE, &[&digests[0]], &["Roll back"]).await;

    let (status, text) = alice.post(PAGE, &[("digest", digests[0].as_str())]).await;
    assert!(status == 200 && digests.iter().all(|digest| text.contains(digest)), "{text}");
    assert_eq!(current(&writer).await, digests[1], "the first page only asks");
    let newest = writer.push_image(REPO, "v1", 13).await.0.to_string();
    let back = |to, seen| [("digest", to), ("current", seen), ("step", "save")];
    let (status, text) = alice.post(PAGE, &back(digests[0].as_str(), digests[1].as_str())).await;
    assert!(status == 412 && text.contains(&newest), "the page has the image of the other push: {text}");
    assert_eq!(bob.post(PAGE, &back(&digests[0], &newest)).await.0, 403);
    assert_eq!(current(&writer).await, newest);
    let (status, text) = alice.post(PAGE, &back(&digests[0], &newest)).await;
    assert!(status == 200 && text.contains("Undo the roll back"), "{text}");
    assert_eq!(current(&writer).await, digests[0]);

    // An image in the trash has to be restored first.
    let deletion = format!("/v2/{REPO}/manifests/{newest}");
    assert_eq!(server.as_user(1, "mona").send("DELETE", &deletion).await.status(), 202);
    let (status, text) = alice.post(PAGE, &back(&newest, &digests[0])).await;
    assert!(status == 404 && text.contains("href=\"/ui/trash/team/app\""), "{text}");
    // A removed tag has its history, and can come back.
    assert_eq!(writer.send("DELETE", "/v2/team/app/manifests/v1").await.status(), 202);
    let (status, text) = alice.get(PAGE).await;
    assert!(status == 404 && text.contains("removed") && text.contains("Roll back to 2"), "{text}");
    let (status, text) = alice.post(PAGE, &back(&digests[1], "")).await;
    assert!(status == 200 && text.contains("Remove the tag again"), "{text}");
    assert_eq!(current(&writer).await, digests[1]);
    server.stop().await;
}

/// The own settings of `team`, by the API.
async fn settings(server: &Server) -> Value {
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let report: Value = admin.get("/api/v1/lifecycle?prefix=team").await.json().await.unwrap();
    report["settings"].clone()
}

#[tokio::test]
async fn maintainers_change_rules_and_operators_change_quotas() {
    const TEAM: &str = "/ui/settings/team";
    let server = Server::with_access(Setup::default()).await;
    let (mona, olga) = (Browser::signed_in(&server, "mona").await, Browser::signed_in(&server, "olga").await);
    olga.check(TEAM, &["name=\"retention\"", "name=\"quota\"", "Regions with copies"], &[]).await;
    mona.check(TEAM, &["name=\"retention\""], &["name=\"quota\""]).await;
    let (status, text) = olga.post(TEAM, &[("quota", "2 TB"), ("step", "save")]).await;
    assert!(status == 200 && text.contains("2.0 TB") && text.contains("Undo the change"), "{text}");

    let none = json!({"retention": null, "immutable": null, "quota_bytes": 2_000_000_000_000_u64, "restore_ms": null});
    assert_eq!(settings(&server).await, none);
    let rules = ("retention", "expire pr-* older 14d\r\nuntagged 7d");
    let (status, text) = mona.post(TEAM, &[rules, ("restore", "14d")]).await;
    assert!(status == 200 && text.contains("untagged 7d") && text.contains("Images that expire now"), "{text}");
    assert_eq!(settings(&server).await, none, "a preview changes nothing");
    assert_eq!(mona.post(TEAM, &[rules, ("restore", "14d"), ("step", "save")]).await.0, 200);
    let changed = json!({
        "retention": ["expire pr-* older 14d", "untagged 7d"], "immutable": null,
        "quota_bytes": 2_000_000_000_000_u64, "restore_ms": 1_209_600_000,
    });
    assert_eq!(settings(&server).await, changed, "the quota stays");

    // What was entered stays in the form.
    for (form, status, expected) in [
        ([rules, ("quota", "1 GB")], 403, "value=\"1 GB\""),
        ([("retention", "delete <b>"), ("immutable", "v*")], 400, "delete &lt;b&gt;</textarea>"),
        ([("retention", ""), ("restore", "soon")], 400, "value=\"soon\""),
        // The person has seen other settings.
        ([("immutable", "v*"), ("before", "{}")], 412, "value=\"v*\""),
    ] {
        let (found, text) = mona.post(TEAM, &[&form[..], &[("step", "save")][..]].concat()).await;
        assert!(found == status && text.contains(expected) && text.contains("role=\"alert\""), "{found}: {text}");
    }
    assert_eq!(settings(&server).await, changed);
    server.stop().await;
}

#[tokio::test]
async fn maintainers_see_a_failing_webhook_with_its_attempts() {
    let server = Server::with_access(Setup::default()).await;
    let root = server.as_user(1, "root");
    root.change("PUT", "webhooks?prefix=team&name=ci", &json!({"url": root.url("/secret-path")})).await;
    root.push_image("team/app", "2", 9).await;
    root.report_until("webhooks", |report| report["webhooks"][0]["state"] == "failing").await;
    let (mona, alice) = (Browser::signed_in(&server, "mona").await, Browser::signed_in(&server, "alice").await);
    mona.check("/ui/webhooks/team", &["failing", "the receiver answers"], &["secret-path"]).await;
    mona.check("/ui/webhooks/team?name=ci", &["failing", "<caption>Last attempts"], &["secret-path"]).await;
    alice.check("/ui/settings/team", &[], &["Webhooks"]).await;
    server.stop().await;
}

/// The settings that a form was made from.
fn settings_before(page: &str) -> String {
    let (_, rest) = page.split_once("name=\"before\" value=\"").unwrap_or_else(|| panic!("no form in {page}"));
    rest.split('"').next().unwrap().replace("&quot;", "\"")
}

#[tokio::test]
async fn nobody_overwrites_settings_that_somebody_else_has_changed() {
    const TEAM: &str = "/ui/settings/team";
    let server = Server::with_access(Setup::default()).await;
    let (mona, olga) = (Browser::signed_in(&server, "mona").await, Browser::signed_in(&server, "olga").await);
    let before = settings_before(&mona.get(TEAM).await.1);
    let others = [("immutable", "v*"), ("quota", "2 TB"), ("before", before.as_str()), ("step", "save")];
    assert_eq!(olga.post(TEAM, &others).await.0, 200);
    let changed = settings(&server).await;

    // Both the preview and its button.
    for step in ["", "save"] {
        let form = [("retention", "untagged 7d"), ("immutable", ""), ("before", before.as_str()), ("step", step)];
        let (status, text) = mona.post(TEAM, &form).await;
        assert_eq!(status, 412, "{text}");
        for expected in ["role=\"alert\"", "Changes by others", ">untagged 7d</textarea>", "value=\"v*\""] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert_eq!(settings(&server).await, changed);
        let newer = settings_before(&text);
        let form = [("retention", "untagged 7d"), ("immutable", "v*"), ("before", newer.as_str())];
        let (status, text) = mona.post(TEAM, &form).await;
        assert!(status == 200 && text.contains("Save the settings"), "the next form is about them: {text}");
    }
    server.stop().await;
}

#[tokio::test]
async fn settings_and_sizes_need_a_role() {
    let server = Server::with_access(Setup::default()).await;
    let (olga, bob) = (Browser::signed_in(&server, "olga").await, Browser::signed_in(&server, "bob").await);
    olga.check("/ui/settings/", &["Settings of all repositories", "Measure the size"], &["Only here"]).await;
    olga.check("/ui/settings/?size=true", &["Only here", "href=\"/ui/settings/secret/x\""], &[]).await;
    let own = "/ui/settings/team/app";
    bob.check(own, &["Restore window", "7 d"], &["name=\"retention\"", "href=\"/ui/settings/team\""]).await;
    for target in ["/ui/settings/", "/ui/settings/team", "/ui/settings/secret/x?size=true"] {
        assert_eq!(bob.get(target).await.0, 403, "{target}");
    }
    assert_eq!(bob.post(own, &[("immutable", "v*"), ("step", "save")]).await.0, 403);
    assert_eq!(bob.get("/ui/settings/TEAM").await.0, 400);
    server.stop().await;
}

#[tokio::test]
async fn without_a_leader_the_pages_show_what_the_node_knows() {
    let mut setup = Setup { nodes: 2, ..Setup::default() };
    setup.registry.reads.linearizable_timeout_ms = LEADERLESS_READ_MS;
    let server = Server::with(setup).await;
    for seed in 1..3 {
        server.client(1).push_image(REPO, "v1", seed).await;
    }
    // Without users, only the admin token may change settings.
    let browser = Browser { server: &server, cookie: format!("portolan-session={ADMIN_TOKEN}") };
    browser.check(PAGE, &["Roll back to 1"], &["No leader answers"]).await;
    browser.check("/ui/settings/team", &["name=\"retention\""], &[]).await;
    server.cluster.cut(1);
    until_holds("the node did not notice its isolation", || server.cluster.registry(1).access.is_cut_off()).await;
    let cut_off = "No leader answers";
    browser.check(PAGE, &[cut_off, "docker pull", "History of the tag"], &["Roll back to 1"]).await;
    browser.check("/ui/settings/team", &[cut_off, "Regions with copies"], &["name=\"retention\""]).await;
    server.cluster.heal(1);
    server.stop().await;
}

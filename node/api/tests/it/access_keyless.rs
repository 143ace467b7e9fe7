//! Sign-in at identity providers: programs with identity tokens, and people with a browser or on another device. The
//! provider is a server of the test on loopback.

use crate::support::{ADMIN_TOKEN, Client, Server, assert_error, header, until};
use data_encoding::BASE64URL_NOPAD;
use portolan_testing::Setup;
use portolan_testing::plain_http::http_builder;
use reqwest::redirect::Policy;
use reqwest::{Response, Url};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const PULL: &str = "/v2/token?scope=repository:team/app:pull";

/// An issuer of identity tokens. Its server stops when it is dropped.
struct Issuer {
    address: SocketAddr,
    key: Arc<SigningKey>,
    _task: JoinSet<()>,
}

struct SigningKey {
    id: &'static str,
    pair: Ed25519KeyPair,
}

impl SigningKey {
    fn new(id: &'static str) -> Self {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        Self { id, pair: Ed25519KeyPair::from_pkcs8(pkcs8.as_ref()).unwrap() }
    }

    fn jwks(&self) -> Value {
        let x = BASE64URL_NOPAD.encode(self.pair.public_key().as_ref());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "kid": self.id, "x": x}]})
    }

    fn sign(&self, claims: &Value) -> String {
        let text = unsigned(&json!({"alg": "EdDSA", "typ": "JWT", "kid": self.id}), claims);
        format!("{text}.{}", BASE64URL_NOPAD.encode(self.pair.sign(text.as_bytes()).as_ref()))
    }
}

/// Header and claims of a JWT.
fn unsigned(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".")
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Adds the claims that every identity token has.
fn with_times(mut claims: Value) -> Value {
    claims["iat"] = json!(now_s());
    claims["exp"] = json!(now_s() + 300);
    claims
}

impl Issuer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, key, mut task) = (listener.local_addr().unwrap(), Arc::new(SigningKey::new("1")), JoinSet::new());
        let own_key = Arc::clone(&key);
        task.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                serve(stream, address, &own_key).await;
            }
        });
        Self { address, key, _task: task }
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The claims of a token for a program. `more` may replace the usual ones.
    fn claims(&self, audience: &str, more: &Value) -> Value {
        let mut claims = with_times(json!({"iss": self.url(), "aud": audience}));
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        claims
    }

    fn token(&self, audience: &str, more: &Value) -> String {
        self.key.sign(&self.claims(audience, more))
    }
}

/// Answers one request to the issuer.
async fn serve(mut stream: TcpStream, address: SocketAddr, key: &SigningKey) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(request).unwrap();
    let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut form = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut form).await.unwrap();
    let base = format!("http://{address}");
    let (status, body) = match head.split(' ').nth(1).unwrap() {
        "/.well-known/openid-configuration" => (
            200,
            json!({
                "issuer": base, "jwks_uri": format!("{base}/keys"), "authorization_endpoint": format!("{base}/auth"),
                "token_endpoint": format!("{base}/token"), "device_authorization_endpoint": format!("{base}/device"),
                "userinfo_endpoint": format!("{base}/info"),
            }),
        ),
        "/info" if head.contains("Bearer t\r") => (200, json!({"sub": "thin", "groups": ["developers"]})),
        "/keys" => (200, key.jwks()),
        "/device" => (200, json!({"device_code": "d", "user_code": "AB", "verification_uri": base, "expires_in": 60})),
        "/token" => answer_code(&base, &String::from_utf8(form).unwrap(), key),
        _ => (404, Value::Null),
    };
    let body = body.to_string();
    let head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
    let _ = stream.shutdown().await;
}

/// Signs dora in. The code of a sign-in by browser is the nonce. On another device, only the code `d` ends with a
/// token; a JSON object has the claims of another person, and others are the errors that they get.
fn answer_code(base: &str, form: &str, key: &SigningKey) -> (u16, Value) {
    let form = Url::parse(&format!("{base}?{form}")).unwrap();
    let fields: BTreeMap<_, _> = form.query_pairs().into_owned().collect();
    if let Some(mut claims) = fields.get("device_code").and_then(|code| serde_json::from_str::<Value>(code).ok()) {
        (claims["iss"], claims["aud"]) = (json!(base), json!("registry"));
        return (200, json!({"id_token": key.sign(&with_times(claims)), "access_token": "t"}));
    }
    if let Some(error) = fields.get("device_code").filter(|code| *code != "d") {
        return (400, json!({"error": error}));
    }
    let mut claims = json!({
        "iss": base, "aud": "registry", "sub": "42", "preferred_username": "dora", "groups": ["developers", "others"],
    });
    if let Some(code) = fields.get("code") {
        claims["nonce"] = json!(code);
    }
    (200, json!({"id_token": key.sign(&with_times(claims))}))
}

/// Asks for a token with an identity token as the password of a robot.
async fn exchange(client: &Client, robot: &str, token: &str) -> Response {
    client.with_password(robot, token).get(PULL).await
}

/// `docker login` stores a token instead of the identity token, which ends sooner than many jobs.
async fn check_stored_login(client: &Client, identity_token: &str) {
    let login = client.with_password("ci", identity_token).get("/v2/token?offline_token=true").await;
    let login: Value = login.json().await.unwrap();
    let stored = login["refresh_token"].as_str().unwrap();
    let claims = BASE64URL_NOPAD.decode(stored.split('.').nth(1).unwrap().as_bytes()).unwrap();
    let claims: Value = serde_json::from_slice(&claims).unwrap();
    let lifetime_s = claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap();
    assert_eq!(lifetime_s, 12 * 60 * 60, "it outlives every job, but not by much");
    assert_eq!(exchange(client, "ci", stored).await.status(), 200);
}

#[tokio::test]
async fn only_the_right_identity_token_signs_a_program_in() {
    let server = Server::with_access(Setup::default()).await;
    let (client, root, issuer) = (server.client(1), server.as_user(1, "root"), Issuer::start().await);
    root.change("PUT", "providers/github", &json!({"oidc": {"issuer": issuer.url()}})).await;
    // The nodes never connect to this issuer, because an admin has set its keys.
    let cluster = format!("{}/cluster", issuer.url());
    let pinned = json!({"oidc": {"issuer": cluster, "keys": issuer.key.jwks().to_string()}});
    root.change("PUT", "providers/kubernetes", &pinned).await;
    let identities = json!({"identities": [
        {"provider": "github", "claims": {"repository_id": "7", "repository_owner_id": "9"}},
        {"provider": "github", "claims": {"project_id": "3", "ref_protected": "true"}},
        {
            "provider": "kubernetes",
            "claims": {"sub": "system:serviceaccount:prod:puller", "kubernetes.io.namespace": "prod"},
        },
    ]});
    root.change("PUT", "robots/ci", &identities).await;

    let github = json!({"sub": "repo:octo/app:ref:refs/heads/main", "repository_id": "7", "repository_owner_id": "9"});
    let changed = |name: &str, value: Value| {
        let mut claims = github.clone();
        claims[name] = value;
        claims
    };
    let gitlab =
        json!({"sub": "project_path:a/b:ref_type:branch:ref:main", "project_id": "3", "ref_protected": "true"});
    let account = json!({
        "iss": cluster, "aud": ["portolan"], "sub": "system:serviceaccount:prod:puller",
        "kubernetes.io": {"namespace": "prod", "serviceaccount": {"name": "puller", "uid": "5"}},
    });
    let claims = issuer.claims("portolan", &github);
    for (what, token, expected) in [
        ("the repository", issuer.token("portolan", &github), 200),
        ("a subject with ids", issuer.token("portolan", &changed("sub", json!("repo:octo@9/app@7:ref:x"))), 200),
        ("a project", issuer.token("portolan", &gitlab), 200),
        ("a service account", issuer.key.sign(&with_times(account)), 200),
        ("the default audience", issuer.token("https://github.com/octo", &github), 401),
        ("another repository", issuer.token("portolan", &changed("repository_id", json!("8"))), 401),
        ("an expired token", issuer.token("portolan", &changed("exp", json!(now_s() - 3_600))), 401),
        ("an unknown issuer", issuer.token("portolan", &changed("iss", json!("https://issuer.invalid"))), 401),
        ("no signature", format!("{}.", unsigned(&json!({"alg": "none", "kid": "1"}), &claims)), 401),
        ("the signature of another key", SigningKey::new("1").sign(&claims), 401),
    ] {
        assert_eq!(exchange(&client, "ci", &token).await.status(), expected, "{what}");
    }
    let other = issuer.token("portolan", &changed("repository_id", json!("8")));
    let refusal = exchange(&client, "ci", &other).await.text().await.unwrap();
    assert!(refusal.contains(r#"repository_id is \"8\""#), "{refusal}");
    let right = issuer.token("portolan", &github);
    assert_eq!(exchange(&client, "alice", &right).await.status(), 401, "alice has no identity at this issuer");
    let access: Value = exchange(&client, "ci", &right).await.json().await.unwrap();
    let pull = client.with_token(access["token"].as_str().unwrap()).get("/v2/team/app/manifests/1").await;
    assert_eq!(pull.status(), 200);
    check_stored_login(&client, &right).await;

    drop(issuer);
    let unknown_key = SigningKey::new("2").sign(&claims);
    assert_eq!(exchange(&client, "ci", &unknown_key).await.status(), 503, "the node cannot verify the key");
    server.stop().await;
}

#[tokio::test]
async fn a_person_signs_in_at_one_node_and_ends_at_another() {
    let server = Server::with_access(Setup { nodes: 3, ..Setup::default() }).await;
    let (root, issuer) = (server.as_user(1, "root"), Issuer::start().await);
    let settings = json!({"issuer": issuer.url(), "client_id": "registry", "groups_claim": "groups"});
    root.change("PUT", "providers/corp", &json!({"oidc": settings})).await;
    root.change("POST", "groups", &json!({"name": "dev", "group": {"provider": "corp", "group": "developers"}})).await;
    root.change("PUT", "roles", &json!({"prefix": "secret", "principal": "dev", "role": "reader"})).await;

    let browser = http_builder().redirect(Policy::none()).build().unwrap();
    // Both nodes are behind one address.
    let open = async |node: usize, target: &str, cookie: &str| {
        let request = browser.get(server.client(node).url(target)).header("Host", "registry.test");
        request.header("Cookie", cookie).send().await.unwrap()
    };
    assert_eq!(header(&open(1, "/login", "").await, "Location"), "/login/corp");
    let begun = open(1, "/login/corp", "").await;
    let cookie = header(&begun, "Set-Cookie");
    let cookie = cookie.split(';').next().unwrap();
    let provider = Url::parse(&header(&begun, "Location")).unwrap();
    let query: BTreeMap<_, _> = provider.query_pairs().into_owned().collect();
    assert_eq!(query["redirect_uri"], "http://registry.test/login/callback");

    let callback = format!("/login/callback?code={}&state={}", query["nonce"], query["state"]);
    let ended = |how: &str| format!("/login/callback?{how}&state={}", query["state"]);
    for (target, cookie, expected) in [
        (callback.clone(), "", 400),
        ("/login/callback?code=x&state=other".to_owned(), cookie, 400),
        (ended("code=other"), cookie, 403),
        (ended("error=access_denied"), cookie, 403),
        ("/login/unknown".to_owned(), "", 404),
    ] {
        let refused = open(2, &target, cookie).await;
        assert_eq!(refused.status(), expected, "{target}");
        assert!(refused.text().await.unwrap().contains("You are not signed in"), "{target}");
    }
    let page = open(2, &callback, cookie).await;
    assert_eq!((page.status().as_u16(), header(&page, "Cache-Control").as_str()), (200, "no-store"));
    let page = page.text().await.unwrap();
    assert!(page.contains("docker login registry.test -u dora"), "{page}");
    let audit = "/api/v1/audit?principal=dora";
    let is_recorded = async || {
        let log = server.as_user(2, "ada").get(audit).await.text().await.unwrap();
        if log.contains(r#"\"action\":\"login\""#) { Ok(()) } else { Err(log) }
    };
    until(is_recorded).await;
    let token = page.rsplit_once("<code>").unwrap().1.split('<').next().unwrap();
    // The group of the provider may read.
    let target = "/v2/token?scope=repository:secret/x:pull";
    let access: Value = server.client(3).with_password("dora", token).get(target).await.json().await.unwrap();
    let pull = server.client(3).with_token(access["token"].as_str().unwrap()).get("/v2/secret/x/manifests/1").await;
    assert_eq!(pull.status(), 200);

    let client = server.client(1);
    let begun = client.change("POST", "login/device", &json!({"provider": "corp"})).await;
    assert_eq!((&begun["user_code"], &begun["interval_ms"]), (&json!("AB"), &json!(5_000)), "{begun}");
    let request = json!({"provider": "corp", "device_code": begun["device_code"]});
    let done = client.change("POST", "login/device/token", &request).await;
    assert_eq!(done["name"], "dora");
    assert_eq!(client.with_password("dora", done["token"].as_str().unwrap()).get("/v2/").await.status(), 200);

    let other = Issuer::start().await;
    let settings = json!({"issuer": other.url(), "client_id": "registry"});
    root.change("PUT", "providers/corp", &json!({"oidc": settings})).await;
    let done = client.change("POST", "login/device/token", &request).await;
    assert_eq!(done["name"], "dora@corp", "the same subject of another issuer is another person");
    server.stop().await;
}

#[tokio::test]
async fn the_audit_log_has_the_start_and_the_end_of_a_sign_in_on_another_device() {
    let server = Server::with_access(Setup::default()).await;
    let (client, root, issuer) = (server.client(1), server.as_user(1, "root"), Issuer::start().await);
    let settings = json!({"oidc": {"issuer": issuer.url(), "client_id": "registry"}});
    root.change("PUT", "providers/corp", &settings).await;
    client.change("POST", "login/device", &json!({"provider": "corp"})).await;
    for (code, status) in [
        ("authorization_pending", 200),
        ("slow_down", 200),
        ("access_denied", 403),
        ("expired_token", 403),
        ("authorization_pending", 200),
        ("d", 200),
    ] {
        let request = client.request("POST", "/api/v1/login/device/token");
        let response = request.body(json!({"provider": "corp", "device_code": code}).to_string()).send().await.unwrap();
        assert_eq!(response.status(), status, "{code}");
    }
    let ada = server.as_user(1, "ada");
    let recorded = async || {
        let page: Value = ada.get("/api/v1/audit?n=1000").await.json().await.unwrap();
        let lines = page["lines"].as_array().unwrap().iter().map(|line| line.as_str().unwrap());
        let lines = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
        let is_login = |line: &Value| line["action"].as_str().is_some_and(|action| action.contains("login/device"));
        let shown = |line: Value| format!("{} {} {}", line["principal"], line["decision"], line["reference"]);
        let lines: Vec<String> = lines.filter(is_login).map(shown).collect();
        if lines.last().is_some_and(|last| last.contains("approved")) { Ok(lines) } else { Err(format!("{lines:#?}")) }
    };
    assert_eq!(
        until(recorded).await,
        [
            r#"null "allowed" "provider=corp""#,
            r#"null "denied" "provider=corp outcome=refused""#,
            r#"null "denied" "provider=corp outcome=expired""#,
            r#""dora" "allowed" "provider=corp outcome=approved""#,
        ]
    );
    server.stop().await;
}

#[tokio::test]
async fn the_provider_of_the_last_admin_is_removed_only_on_demand() {
    let server = Server::with_access(Setup::default()).await;
    let (client, root, issuer) = (server.client(1), server.as_user(1, "root"), Issuer::start().await);
    let settings = json!({"oidc": {"issuer": issuer.url(), "client_id": "registry"}});
    root.change("PUT", "providers/corp", &settings).await;
    client.change("POST", "login/device/token", &json!({"provider": "corp", "device_code": "d"})).await;
    root.change("PUT", "roles", &json!({"prefix": "", "principal": "dora", "role": "admin"})).await;
    root.change("PUT", "users/root", &json!({"enabled": false})).await;
    let admin = client.with_token(ADMIN_TOKEN);
    let refused = assert_error(admin.send("DELETE", "/api/v1/providers/corp").await, 409, "ACCESS_UNFIT").await;
    assert!(refused.errors[0].message.contains("`--unchecked`"), "{refused:?}");
    let left = admin.change("DELETE", "providers/corp?unchecked=true", &Value::Null).await;
    assert_eq!(left["providers"], json!([]));
    server.stop().await;
}

/// The response to the sign-in of a person with these claims.
async fn sign_in_with(server: &Server, claims: &Value) -> Value {
    let request = server.client(1).request("POST", "/api/v1/login/device/token");
    let body = json!({"provider": "id", "device_code": claims.to_string()});
    request.json(&body).send().await.unwrap().json().await.unwrap()
}

#[tokio::test]
async fn only_people_of_a_domain_sign_in_and_each_gets_a_name() {
    let (server, issuer) = (Server::with_access(Setup::default()).await, Issuer::start().await);
    let settings = json!({"issuer": issuer.url(), "client_id": "registry", "required_claims": {"hd": "a.org"}});
    server.as_user(1, "root").change("PUT", "providers/id", &json!({"oidc": settings})).await;
    for stranger in [json!({"sub": "s"}), json!({"sub": "s", "hd": "b.org"}), json!({"sub": "s", "hd": ["b.org"]})] {
        assert_eq!(sign_in_with(&server, &stranger).await["errors"][0]["code"], "DENIED", "{stranger}");
    }
    for (sub, (is_verified, name)) in
        [(true, "u@a.org"), (false, "user"), (false, "user@id"), (false, "user-")].into_iter().enumerate()
    {
        let claims =
            json!({"sub": sub, "hd": "a.org", "name": "测试", "email": "u@a.org", "email_verified": is_verified});
        let answer = sign_in_with(&server, &claims).await;
        assert!(answer["name"].as_str().is_some_and(|given| given.starts_with(name)), "{answer}");
    }

    let listed = json!({"sub": "l", "hd": ["b.org", "a.org"], "preferred_username": "lee"});
    assert_eq!(sign_in_with(&server, &listed).await["name"], "lee");
    server.stop().await;
}

#[tokio::test]
async fn required_claims_wait_for_the_end_of_an_upgrade() {
    let (server, issuer) = (Server::with(Setup { level: 2, ..Setup::default() }).await, Issuer::start().await);
    let settings = json!({"issuer": issuer.url(), "client_id": "registry", "required_claims": {"hd": "a.org"}});
    let request = server.client(1).with_token(ADMIN_TOKEN).request("PUT", "/api/v1/providers/id");
    assert_error(request.json(&json!({"oidc": settings})).send().await.unwrap(), 409, "ACCESS_UNFIT").await;
    server.stop().await;
}

#[tokio::test]
async fn groups_outside_the_id_token_are_read_or_reported() {
    let server = Server::with_access(Setup::default()).await;
    let (root, issuer) = (server.as_user(1, "root"), Issuer::start().await);
    let settings = json!({"issuer": issuer.url(), "client_id": "registry", "groups_claim": "groups"});
    root.change("PUT", "providers/id", &json!({"oidc": settings})).await;
    root.change("POST", "groups", &json!({"name": "dev", "group": {"provider": "id", "group": "developers"}})).await;
    root.change("PUT", "roles", &json!({"prefix": "secret", "principal": "dev", "role": "reader"})).await;
    let thin = sign_in_with(&server, &json!({"sub": "thin"})).await;
    let client = server.client(1).with_password("thin", thin["token"].as_str().unwrap());
    for (claims, part, status) in [
        (json!({"sub": "other"}), "another person", 200),
        (json!({"sub": "thin", "_claim_names": {"groups": "src1"}}), "too many groups", 200),
        (json!({"sub": "thin", "groups": []}), "thin", 403),
    ] {
        let answer = sign_in_with(&server, &claims).await;
        assert!(answer.to_string().contains(part), "{answer}");
        assert_eq!(client.get("/v2/secret/x/manifests/1").await.status(), status, "{claims}");
    }
    server.stop().await;
}

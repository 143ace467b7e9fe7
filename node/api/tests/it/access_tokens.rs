//! Tokens: who gets one, for what, and in which forms clients ask.

use crate::support::{ADMIN_TOKEN, Client, Server, assert_error, header};
use portolan_auth::{ReceivedToken, TokenClaims};
use portolan_testing::Setup;
use reqwest::Response;
use serde_json::{Value, json};

const TOKEN: &str = "/v2/token";

struct Tokens {
    server: Server,
    cluster_id: String,
}

impl Tokens {
    async fn start() -> Self {
        let server = Server::with_access(Setup::default()).await;
        let access: Value = server.client(1).get("/api/v1/access").await.json().await.unwrap();
        Self { server, cluster_id: access["cluster_id"].as_str().unwrap().to_owned() }
    }

    /// A client with the credentials of a user or robot. An empty name stands for nobody.
    fn client(&self, name: &str) -> Client {
        match name {
            "" => self.server.client(1),
            "wrong password" => self.server.client(1).with_password("alice", "wrong password"),
            name => self.server.as_user(1, name),
        }
    }

    /// The content of a token in a successful response.
    async fn claims(&self, response: Response, what: &str) -> TokenClaims {
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert_eq!(status, 200, "{what}: {text}");
        let answer: Value = serde_json::from_str(&text).unwrap();
        let token = answer["token"].as_str().unwrap();
        ReceivedToken::parse(token, &self.cluster_id).expect("a token of the cluster").claims
    }

    /// Name of the owner and scopes of a token, in the order of the alphabet.
    async fn owner_and_scopes(&self, response: Response, what: &str) -> (String, String) {
        let claims = self.claims(response, what).await;
        let mut scopes: Vec<String> = claims.access.unwrap().iter().map(ToString::to_string).collect();
        scopes.sort();
        (claims.sub, scopes.join(" "))
    }
}

async fn post(client: &Client, form: &str) -> Response {
    let request = client.request("POST", TOKEN).body(form.to_owned());
    let request = request.header("Content-Type", "application/x-www-form-urlencoded; charset=utf-8");
    request.send().await.expect("the node responds")
}

#[tokio::test]
async fn a_token_is_for_the_permitted_part_of_what_was_asked() {
    const PUBLIC: &str = "repository:pub/base:pull";
    let tokens = Tokens::start().await;
    for (who, asked, owner, scopes) in [
        ("", PUBLIC, "", PUBLIC),
        // A pull of a public image must not fail because of an old password.
        ("wrong password", PUBLIC, "", PUBLIC),
        ("alice", PUBLIC, "alice", PUBLIC),
        ("alice", "repository:team/app:pull,push", "alice", "repository:team/app:pull,push"),
        ("alice", "repository:team/app:push", "alice", "repository:team/app:pull,push"),
        ("bob", "repository:team/app:pull,push", "bob", "repository:team/app:pull"),
        ("eve", "repository:team/app:pull,push", "eve", ""),
        ("", "repository:team/app:pull,push", "", ""),
        ("mona", "repository:team/app:*", "mona", "repository:team/app:pull,push,delete"),
        ("alice", "repository:team/app:*", "alice", "repository:team/app:pull,push"),
        ("alice", "repository(plugin):team/app:pull", "alice", "repository:team/app:pull"),
        ("alice", "foo", "alice", ""),
        ("alice", "repository:h:5000/a:pull", "alice", ""),
        ("ci", "repository:team/app:pull&offline_token=true&service=&account=x", "ci", "repository:team/app:pull"),
    ] {
        let response = tokens.client(who).get(&format!("{TOKEN}?scope={asked}")).await;
        let found = tokens.owner_and_scopes(response, asked).await;
        assert_eq!(found, (owner.to_owned(), scopes.to_owned()), "{who:?} asks for {asked}");
    }

    // Ollama asks without a scope before it pulls from a public prefix.
    let response = tokens.client("").get(TOKEN).await;
    assert_eq!(tokens.owner_and_scopes(response, "nothing").await, (String::new(), String::new()));

    for (who, query) in [
        ("wrong password", ""),
        ("wrong password", "?scope=repository:team/app:pull"),
        ("wrong password", "?scope=repository:pub/base:pull&scope=repository:team/app:push"),
    ] {
        let response = tokens.client(who).get(&format!("{TOKEN}{query}")).await;
        assert_eq!(header(&response, "WWW-Authenticate"), "Bearer realm=\"portolan\"", "{who:?} {query}");
        assert_error(response, 401, "UNAUTHORIZED").await;
    }
    tokens.server.stop().await;
}

#[tokio::test]
async fn clients_ask_for_tokens_in_many_forms() {
    let tokens = Tokens::start().await;
    let (alice, nobody) = (tokens.client("alice"), tokens.client(""));
    let both = ("alice".to_owned(), "repository:pub/base:pull repository:team/app:pull".to_owned());
    let [one, other] = ["repository:pub/base:pull", "repository:team/app:pull"];
    for query in
        [format!("scope={one}&scope={other}"), format!("scope={one}%20{other}"), format!("scope={one}+{other}")]
    {
        let response = alice.get(&format!("{TOKEN}?{query}")).await;
        assert_eq!(tokens.owner_and_scopes(response, &query).await, both, "{query}");
    }
    let password = tokens.server.password("alice").replace(' ', "+");
    let secret = tokens.server.password("ci");
    for (form, owner) in [
        (format!("grant_type=password&username=alice&password={password}&scope={one}&scope={other}"), "alice"),
        (format!("grant_type=refresh_token&service=x&refresh_token={secret}&scope={one}+{other}"), "ci"),
    ] {
        let (name, scopes) = tokens.owner_and_scopes(post(&nobody, &form).await, owner).await;
        assert_eq!((name.as_str(), &scopes), (owner, &both.1));
    }
    let many: Vec<String> = (0..101).map(|number| format!("scope=repository:a{number}:pull")).collect();
    assert_error(alice.get(&format!("{TOKEN}?{}", many.join("&"))).await, 400, "REQUEST_INVALID").await;
    assert_error(post(&alice, &"x".repeat(70_000)).await, 413, "REQUEST_INVALID").await;
    assert_eq!(header(&alice.send("PUT", TOKEN).await, "Allow"), "GET, HEAD, POST");
    tokens.server.stop().await;
}

#[tokio::test]
async fn only_people_get_a_sign_in_token_in_exchange_for_their_password() {
    let tokens = Tokens::start().await;
    let offline = format!("{TOKEN}?offline_token=true");
    for (who, has_refresh_token) in [("alice", true), ("ci", false)] {
        let response = tokens.client(who).get(&offline).await;
        assert_eq!(header(&response, "Cache-Control"), "no-store");
        let answer: Value = response.json().await.unwrap();
        assert_eq!((&answer["access_token"], &answer["expires_in"]), (&answer["token"], &json!(3540)), "{who}");
        assert!(answer.get("issued_at").is_none(), "a client with another clock would drop the token: {answer}");
        assert_eq!(answer.get("refresh_token").is_some(), has_refresh_token, "{who}: {answer}");
        let Some(refresh_token) = answer["refresh_token"].as_str() else { continue };
        let form = format!("grant_type=refresh_token&refresh_token={refresh_token}&access_type=offline");
        let again: Value = post(&tokens.client(""), &form).await.json().await.unwrap();
        assert_eq!(again["refresh_token"], refresh_token, "a sign-in token must not prolong itself");
    }
    tokens.server.stop().await;
}

#[tokio::test]
async fn an_ended_secret_is_refused_with_its_end() {
    let tokens = Tokens::start().await;
    let old = tokens.client("ci");
    let admin = tokens.client("").with_token(ADMIN_TOKEN);
    // The other secrets end now.
    let rotated = admin.change("POST", "secrets", &json!({"principal": "ci", "overlap_ms": 0})).await;
    let new = tokens.client("").with_password("ci", rotated["secret"].as_str().unwrap());
    assert_eq!(new.get(TOKEN).await.status(), 200);
    let message = &assert_error(old.get(TOKEN).await, 401, "UNAUTHORIZED").await.errors[0].message;
    assert!(message.starts_with("the secret ended on 2"), "{message}");
    let public = old.get(&format!("{TOKEN}?scope=repository:pub/base:pull")).await;
    assert_eq!(tokens.owner_and_scopes(public, "a public image").await.0, "");
    // A typing error is found without a look-up.
    let mistyped = tokens.client("").with_password("ci", &format!("{}0", tokens.server.password("ci")));
    assert_error(mistyped.get(TOKEN).await, 401, "UNAUTHORIZED").await;
    tokens.server.stop().await;
}

//! The pages of the web console about people: accounts, secrets, roles, and the first admin.

use crate::console::{OWN, browse, text};
use crate::raw::RawResponse;
use crate::support::{ADMIN_TOKEN, LEADERLESS_READ_MS, Server, until_holds};
use portolan_api::encode_query;
use portolan_auth::AdminToken;
use portolan_testing::Setup;
use serde_json::{Value, json};
use std::time::SystemTime;

/// A browser, perhaps with a session.
pub(crate) struct Browser<'s> {
    server: &'s Server,
    pub(crate) session: String,
}

impl<'s> Browser<'s> {
    pub(crate) fn new(server: &'s Server) -> Self {
        Self { server, session: String::new() }
    }

    async fn sign_in(server: &'s Server, name: &str, password: &str) -> Self {
        let answer = Self::new(server).post("/ui/login", &[("name", name), ("password", password)]).await;
        assert_eq!(answer.status, 303, "{name}: {}", text(&answer));
        Self { server, session: session(&answer) }
    }

    pub(crate) async fn of(server: &'s Server, name: &str) -> Self {
        Self::sign_in(server, name, server.password(name)).await
    }

    pub(crate) async fn get(&self, target: &str) -> RawResponse {
        browse(self.server, "GET", target, &[("Cookie", self.session.as_str())], "").await
    }

    pub(crate) async fn post(&self, target: &str, fields: &[(&str, &str)]) -> RawResponse {
        let fields: Vec<String> =
            fields.iter().map(|(name, value)| format!("{name}={}", encode_query(value))).collect();
        browse(self.server, "POST", target, &[OWN, ("Cookie", self.session.as_str())], &fields.join("&")).await
    }

    /// Sends a form whose answer has this status and these texts, and returns the answer.
    pub(crate) async fn submit(&self, target: &str, fields: &[(&str, &str)], status: u16, parts: &[&str]) -> String {
        let answer = self.post(target, fields).await;
        let page = text(&answer);
        assert_eq!(answer.status, status, "{target} {fields:?}: {page}");
        for part in parts {
            assert!(page.contains(part), "{target} {fields:?}: no {part:?} in {page}");
        }
        for (name, value) in fields.iter().filter(|(name, _)| ["password", "current"].contains(name)) {
            assert!(value.is_empty() || !page.contains(value), "{target} repeats the field {name}");
        }
        page
    }
}

fn session(answer: &RawResponse) -> String {
    answer.header("Set-Cookie").and_then(|cookie| cookie.split(';').next()).unwrap_or_default().to_owned()
}

/// The text between two others.
pub(crate) fn between<'t>(text: &'t str, before: &str, after: &str) -> &'t str {
    let rest = text.split_once(before).unwrap_or_else(|| panic!("no {before:?} in {text}")).1;
    rest.split(after).next().unwrap()
}

/// The secret on the page that shows it.
pub(crate) fn secret(page: &str) -> String {
    format!("ptl_{}", between(page, "data-copy=\"ptl_", "\""))
}

pub(crate) async fn report(server: &Server, target: &str) -> Value {
    server.as_user(1, "root").get(&format!("/api/v1/{target}")).await.json().await.unwrap()
}

#[tokio::test]
async fn each_page_offers_what_the_person_may_do() {
    let server = Server::with_access(Setup::default()).await;
    let (root, eve) = (Browser::of(&server, "root").await, Browser::of(&server, "eve").await);
    for (target, offer, status, text_for_eve) in [
        ("/ui/users", "Add the user", 200, "You see your own account"),
        ("/ui/users?after=1", "Add the user", 200, "You see your own account"),
        ("/ui/robots", "Add the robot", 200, "There are no robots here"),
        ("/ui/groups", "Add the group", 200, "There are no groups here"),
        ("/ui/users/alice", "Disable alice", 403, "Not permitted"),
        ("/ui/users/eve", "Disable eve", 200, "This is you"),
        ("/ui/robots/ci", "Create a secret", 403, "Not permitted"),
        ("/ui/users/alice/remove", "Remove alice</button>", 403, "Not permitted"),
        ("/ui/robots/ci/revoke?number=1", "Revoke the secret", 403, "Not permitted"),
        ("/ui/roles", "Grant the role", 200, "Permission check"),
        ("/ui/roles/revoke?principal=alice&role=writer&prefix=team", "Revoke the role", 200, "There is no such role"),
    ] {
        let page = root.get(target).await;
        assert!(page.status == 200 && text(&page).contains(offer), "{target}: {}", text(&page));
        let page = eve.get(target).await;
        assert_eq!(page.status, status, "{target}: {}", text(&page));
        assert!(text(&page).contains(text_for_eve) && !text(&page).contains(offer), "{target}: {}", text(&page));
        let stranger = Browser::new(&server).get(target).await;
        assert_eq!(stranger.status, 303, "{target}");
        assert!(stranger.header("Location").unwrap().starts_with("/ui/login?next=/ui/"), "{target}");
    }
    // Auditors see everything, and change nothing.
    let ada = Browser::of(&server, "ada").await;
    for (target, shown, button) in [
        ("/ui/robots/ci/revoke", "Secret 1", "Revoke all secrets"),
        ("/ui/roles/revoke?principal=alice&role=writer&prefix=team", "cannot revoke", "Revoke the role"),
        ("/ui/users/alice/remove", "Roles that end", "Remove alice</button>"),
    ] {
        let page = text(&ada.get(target).await);
        assert!(page.contains(shown) && !page.contains(button), "{target}: {page}");
    }
    // A form that somebody builds is refused by the API.
    eve.submit("/ui/users", &[("name", "spy"), ("password", "password of spy")], 403, &["you lack the role admin"])
        .await;
    eve.submit("/ui/users/eve", &[("change", "disable")], 403, &["this needs the password itself"]).await;
    let elsewhere = [("name", "eve"), ("password", server.password("eve")), ("next", "//evil.example/ui/")];
    let answer = Browser::new(&server).post("/ui/login", &elsewhere).await;
    assert_eq!((answer.status, answer.header("Location")), (303, Some("/ui/")), "only the console follows a sign-in");
    server.stop().await;
}

#[tokio::test]
async fn without_a_leader_the_pages_offer_only_the_revocation_of_secrets() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.registry.reads.linearizable_timeout_ms = LEADERLESS_READ_MS;
    setup.registry.uploads.commit_timeout_ms = LEADERLESS_READ_MS;
    setup.registry.deletes.fence_timeout_ms = LEADERLESS_READ_MS;
    let server = Server::with_access(setup).await;
    let root = Browser::of(&server, "root").await;
    server.cluster.cut(1);
    until_holds("the node did not notice its isolation", || server.cluster.registry(1).access.is_cut_off()).await;
    let robot = text(&root.get("/ui/robots/ci").await);
    assert!(robot.contains("Revoke secret 1") && robot.contains("No leader answers"), "{robot}");
    assert!(!robot.contains("Create a secret") && !robot.contains("Disable ci"), "{robot}");
    let role = text(&root.get("/ui/roles/revoke?principal=alice&role=writer&prefix=team").await);
    assert!(role.contains("cannot revoke this role now") && !role.contains("Revoke the role"), "{role}");
    let revoked = ["This node refuses the revoked secrets", "n2, n3"];
    root.submit("/ui/robots/ci/revoke", &[("number", "1")], 200, &revoked).await;
    server.cluster.heal(1);
    server.stop().await;
}

#[tokio::test]
async fn an_admin_manages_users_robots_and_groups() {
    let server = Server::with_access(Setup::default()).await;
    let root = Browser::of(&server, "root").await;
    let zoe = [("name", "zoe"), ("password", "password of zoe")];
    root.submit("/ui/users", &zoe, 200, &["Added", "href=\"/ui/users/zoe\"", "grant a role"]).await;
    let again =
        root.submit("/ui/users", &zoe, 409, &["<title>Refused: Users", "role=\"alert\"", "value=\"zoe\""]).await;
    assert!(!again.contains("Added"), "{again}");
    let set = [("change", "password"), ("password", "another password of zoe")];
    root.submit("/ui/users/zoe", &set, 200, &["Changed the password of zoe"]).await;
    Browser::sign_in(&server, "zoe", "another password of zoe").await;

    let limits = [("ttl", "90d"), ("networks", "127.0.0.0/8, ::1")];
    let answer = root.post("/ui/robots", &[&limits[..], &[("name", "bot"), ("home", "team/web")]].concat()).await;
    assert_eq!((answer.status, answer.header("Cache-Control")), (200, Some("no-store")), "{}", text(&answer));
    let secret = secret(&text(&answer));
    let bot = server.client(1).with_password("bot", &secret);
    assert_eq!(bot.get("/v2/").await.status(), 200);
    let page = text(&root.get("/ui/robots/bot").await);
    assert!(!page.contains(&secret), "only the first page has the secret");
    assert!(page.contains("value=\"127.0.0.0/8, ::1/128\""), "the next secret has the same networks: {page}");
    let cleared = [("change", "secret"), ("networks", ""), ("ttl", "soon")];
    let page = root.submit("/ui/robots/bot", &cleared, 400, &["value=\"soon\""]).await;
    assert!(!page.contains("value=\"127.0.0.0/8"), "after a mistake elsewhere, the field must stay empty: {page}");
    let mistake = [("name", "b2"), ("networks", "10.0.0.7/8")];
    root.submit("/ui/robots", &mistake, 400, &["in the network 10.0.0.0/8", "value=\"10.0.0.7/8\""]).await;
    root.submit("/ui/robots", &[("name", "b2"), ("ttl", "soon")], 400, &["Ends after: expected", "value=\"soon\""])
        .await;
    root.submit("/ui/robots/bot/revoke", &[("number", "")], 200, &["The revoked secrets are refused"]).await;
    assert_eq!(bot.get("/v2/").await.status(), 401);
    root.submit("/ui/robots/bot/remove", &[], 200, &["Removed bot"]).await;
    assert_eq!(report(&server, "robots/bot").await["errors"][0]["code"], "ACCESS_UNFIT", "the robot is gone");

    root.submit("/ui/groups", &[("name", "devs")], 200, &["Added"]).await;
    root.submit("/ui/groups/devs", &[("change", "add"), ("names", "eve, bob\nzoe")], 200, &["Added eve, bob, zoe"])
        .await;
    let some = [("change", "remove"), ("member", "bob"), ("member", "zoe")];
    root.submit("/ui/groups/devs", &some, 200, &["Removed bob, zoe", "Add them again", "value=\"bob zoe\""]).await;
    assert_eq!(report(&server, "groups/devs").await["members"], json!(["eve"]));
    root.submit("/ui/groups/devs", &[("change", "remove")], 400, &["choose at least one user"]).await;
    server.stop().await;
}

#[tokio::test]
async fn roles_are_granted_explained_and_revoked() {
    let server = Server::with_access(Setup::default()).await;
    let (root, mona) = (Browser::of(&server, "root").await, Browser::of(&server, "mona").await);
    let grant = [("principal", "eve"), ("role", "writer"), ("prefix", "team/app"), ("ttl", "")];
    mona.submit("/ui/roles", &grant, 200, &["eve is writer of team/app"]).await;
    let question = "/ui/roles?who=eve&action=push&repo=team/app";
    assert!(text(&mona.get(question).await).contains("Yes: eve is writer of team/app."));
    let revoke = "/ui/roles/revoke?principal=eve&role=writer&prefix=team/app";
    assert!(text(&mona.get(revoke).await).contains("eve will no longer be writer of team/app"));
    mona.submit("/ui/roles/revoke", &grant[..3], 200, &["eve is not writer of team/app any more", "Grant it again"])
        .await;
    assert!(text(&mona.get(question).await).contains("No: push needs writer on team/app"));
    let everywhere = [("principal", "eve"), ("role", "writer"), ("prefix", "")];
    let refused = mona.submit("/ui/roles", &everywhere, 403, &["you lack the role maintainer"]).await;
    assert!(!refused.contains("admin: everything"), "maintainers cannot grant it");
    root.submit("/ui/roles", &[("principal", "eve"), ("role", "king")], 400, &["unknown role"]).await;
    let filtered = text(&root.get("/ui/roles?principal=mona").await);
    assert!(filtered.contains(">maintainer</div>") && !filtered.contains(">auditor</div>"), "{filtered}");

    let robots = text(&mona.get("/ui/robots").await);
    assert!(robots.contains("value=\"team\""), "her own prefix is the default: {robots}");
    mona.submit("/ui/robots", &[("name", "bot"), ("home", "team/web")], 200, &["New secret of bot"]).await;
    mona.submit("/ui/robots", &[("name", "spy"), ("home", "secret")], 403, &["you lack the role maintainer"]).await;
    server.stop().await;
}

#[tokio::test]
async fn a_session_alone_creates_no_credentials() {
    let server = Server::with_access(Setup::default()).await;
    let alice = Browser::of(&server, "alice").await;
    let password = server.password("alice");
    for (current, status, reason) in
        [(None, 403, "this needs the password itself"), (Some("a guess"), 401, "wrong name, password or secret")]
    {
        let current = current.map(|current| ("current", current));
        let fields: Vec<_> = [("change", "secret"), ("label", "laptop")].into_iter().chain(current).collect();
        let page = alice.submit("/ui/account", &fields, status, &[reason, "value=\"laptop\""]).await;
        assert!(!page.contains("ptl_"), "{page}");
    }
    let fields = [("change", "secret"), ("label", "<b>laptop"), ("current", password)];
    let secret = secret(&alice.submit("/ui/account", &fields, 200, &["New secret of alice"]).await);
    assert_eq!(server.client(1).with_password("alice", &secret).get("/v2/").await.status(), 200);
    let account = text(&alice.get("/ui/account").await);
    assert!(account.contains("&lt;b&gt;laptop") && !account.contains(&secret), "{account}");

    let fields = [("change", "password"), ("current", password), ("password", "another password")];
    alice.submit("/ui/account", &fields, 200, &["Your password is changed"]).await;
    let ended = alice.get("/ui/account").await;
    assert!(text(&ended).contains("You have not signed in"), "{}", text(&ended));
    let alice = Browser::sign_in(&server, "alice", "another password").await;
    server.as_user(1, "root").change("PUT", "users/alice", &json!({"enabled": false})).await;
    let ended = alice.get("/ui/account").await;
    assert!(text(&ended).contains("You have not signed in"), "{}", text(&ended));
    assert!(ended.header("Set-Cookie").unwrap().starts_with("portolan-session=;"), "{ended:?}");
    server.stop().await;
}

/// The code of a link that was created some time ago.
fn code(token: &str, age_ms: u128) -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    AdminToken::new(token).unwrap().link_code(u64::try_from(now.as_millis() - age_ms).unwrap())
}

/// The form that creates the first admin.
fn admin_form<'a>(code: &'a str, name: &'a str, password: &'a str) -> [(&'a str, &'a str); 3] {
    [("code", code), ("name", name), ("password", password)]
}

#[tokio::test]
async fn a_link_creates_the_first_admin_once() {
    let mut server = Server::start().await;
    let browser = Browser::new(&server);
    let sign_in = text(&browser.get("/ui/login").await);
    assert!(sign_in.contains("This registry has no accounts yet") && sign_in.contains("portolan console"), "{sign_in}");

    let first = code(ADMIN_TOKEN, 0);
    let page = browser.get(&format!("/ui/welcome?code={first}")).await;
    assert!(page.header("Cache-Control") == Some("no-store") && text(&page).contains(&first), "{}", text(&page));
    browser.submit("/ui/welcome", &admin_form(&first, "root", ""), 400, &["give a name and a password", &first]).await;
    let page =
        browser.submit("/ui/welcome", &admin_form(&first, "a/b", "password of root"), 400, &["invalid name"]).await;
    let second = between(&page, "name=\"code\" value=\"", "\"");
    let answer = browser.post("/ui/welcome", &admin_form(second, "root", "password of root")).await;
    assert_eq!((answer.status, answer.header("Location")), (303, Some("/ui/")), "{}", text(&answer));
    let root = Browser { server: &server, session: session(&answer) };
    assert!(text(&root.get("/ui/account").await).contains("<td role=\"cell\" data-label=\"Role\"><div>admin</div>"));
    assert!(!text(&browser.get("/ui/login").await).contains("no accounts yet"));

    let old = code(ADMIN_TOKEN, u128::from(AdminToken::LINK_MS) + 1_000);
    for code in [first.as_str(), second, &old, &code("of another node", 0), ""] {
        let refused = admin_form(code, "eve", "password of eve");
        browser.submit("/ui/welcome", &refused, 403, &["this link was used", "portolan console"]).await;
    }
    let unused = code(ADMIN_TOKEN, 0);
    server.restart(1).await;
    let refused = admin_form(&unused, "eve", "password of eve");
    Browser::new(&server).submit("/ui/welcome", &refused, 403, &["this link was used"]).await;
    server.stop().await;
}

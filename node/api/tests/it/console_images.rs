//! Pages of the console about repositories and images: each person sees and changes what the API permits, and each form
//! does what the API reports afterwards.

use crate::raw::{exchange, request};
use crate::support::{IMAGE, Server, manifest};
use portolan_testing::Setup;
use serde_json::json;

/// Text that clients choose, and that must not become a part of a page.
const HOSTILE: &str = "\"><script>alert(1)</script>";
const HOSTILE_ENCODED: &str = "%22%3E%3Cscript%3Ealert(1)%3C/script%3E";

/// A browser, perhaps with a session.
struct Browser<'a> {
    server: &'a Server,
    cookie: String,
}

struct Page {
    status: u16,
    location: String,
    /// The session that the response begins.
    cookie: String,
    text: String,
}

impl Page {
    /// Checks the status, and that the page has all texts.
    fn expect(self, status: u16, texts: &[&str]) -> Self {
        assert_eq!(self.status, status, "{} {}", self.location, self.text);
        for text in texts {
            assert!(self.text.contains(text), "no {text:?} in {}", self.text);
        }
        assert!(!self.text.contains("<script>"), "{}", self.text);
        self
    }

    /// Which of these texts the page has.
    fn has<const N: usize>(&self, texts: [&str; N]) -> [bool; N] {
        texts.map(|text| self.text.contains(text))
    }
}

impl<'a> Browser<'a> {
    const fn anonymous(server: &'a Server) -> Self {
        Self { server, cookie: String::new() }
    }

    async fn sign_in(server: &'a Server, name: &str) -> Self {
        let form = format!("name={name}&password={}", server.password(name).replace(' ', "+"));
        let answer = Self::anonymous(server).post("/ui/login", &form).await.expect(303, &[]);
        Self { server, cookie: answer.cookie.split(';').next().unwrap().to_owned() }
    }

    async fn send(&self, method: &str, target: &str, form: &str) -> Page {
        let length = form.len().to_string();
        let headers =
            [("Cookie", self.cookie.as_str()), ("Sec-Fetch-Site", "same-origin"), ("Content-Length", length.as_str())];
        let request = request(method, target, &headers, form.as_bytes());
        let response = exchange(self.server.ports(1).public, &request).await.unwrap();
        let header = |name| response.header(name).unwrap_or_default().to_owned();
        Page {
            status: response.status,
            location: header("Location"),
            cookie: header("Set-Cookie"),
            text: String::from_utf8(response.body).unwrap(),
        }
    }

    async fn get(&self, target: &str) -> Page {
        self.send("GET", target, "").await
    }

    async fn post(&self, target: &str, form: &str) -> Page {
        self.send("POST", target, form).await
    }
}

#[tokio::test]
async fn pages_offer_what_the_person_may_see_and_change() {
    let server = Server::with_access(Setup::default()).await;
    for (name, expected) in [("alice", [true, true, false]), ("mona", [true; 3]), ("bob", [false; 3])] {
        let browser = Browser::sign_in(&server, name).await;
        let tags = browser.get("/ui/repos/team/app").await.expect(200, &["docker pull x/team/app:1", "/ui/trash/"]);
        let deletion = browser.get("/ui/delete?image=team/app:1").await.expect(200, &["team/app:1", "(7 days)"]);
        let [selects] = tags.has(["type=\"checkbox\" name=\"image\" value=\"team/app:1\""]);
        let [removes, deletes] = deletion.has(["Remove 1 tag", "Delete 1 image with all tags"]);
        assert_eq!([selects, removes, deletes], expected, "{name}");
    }
    for (name, expected) in [("root", [true; 3]), ("bob", [true, true, false]), ("eve", [true, false, false])] {
        let browser = Browser::sign_in(&server, name).await;
        let first = browser.get("/ui/repos/").await.expect(200, &["aria-current=\"true\">Images<"]);
        let found = first.has(["\"/ui/repos/pub\"", "\"/ui/repos/team\"", "\"/ui/repos/secret\""]);
        assert_eq!(found, expected, "{name}");
        let found = browser.get("/ui/?q=1").await.expect(200, &[]);
        assert_eq!(found.has(["pub/base:1<", "team/app:1<", "secret/x:1<"]), expected, "{name}");
    }
    let bob = Browser::sign_in(&server, "bob").await;
    let folder = bob.get("/ui/repos/team").await.expect(200, &["\"/ui/repos/team/app\""]);
    assert_eq!(folder.has(["/ui/members/", "/ui/settings/"]), [false; 2], "bob may read only a repository below");

    let (eve, nobody) = (Browser::sign_in(&server, "eve").await, Browser::anonymous(&server));
    for page in ["/ui/repos/team/app", "/ui/repos/team", "/ui/delete?image=team/app:1", "/ui/trash/team/app"] {
        eve.get(page).await.expect(403, &["Not permitted"]);
        let answer = nobody.get(page).await.expect(303, &[]);
        assert!(answer.location.starts_with("/ui/login?next=/ui/"), "{page}: {}", answer.location);
    }
    nobody.get("/ui/repos/pub/base").await.expect(200, &["docker pull x/pub/base:1"]);
    server.stop().await;
}

#[tokio::test]
async fn an_empty_page_has_a_push_command_that_works_for_the_person() {
    let server = Server::with_access(Setup::default()).await;
    let (root, eve) = (Browser::sign_in(&server, "root").await, Browser::sign_in(&server, "eve").await);
    root.post("/ui/roles/revoke", "principal=anyone&role=reader&prefix=pub").await.expect(200, &[]);
    let nothing = "There are no repositories that you may see.";
    let page = eve.get("/ui/").await.expect(200, &[nothing, "you need the role writer"]);
    assert_eq!(page.has(["docker push"]), [false]);
    root.post("/ui/roles", "principal=eve&role=writer&prefix=infra&ttl=")
        .await
        .expect(200, &["eve is writer of infra"]);
    eve.get("/ui/").await.expect(200, &["infra has no images yet.", "docker push x/infra/app:v1<"]);
    server.stop().await;
}

#[tokio::test]
async fn the_page_of_a_deletion_names_the_immutable_tags() {
    let server = Server::with_access(Setup::default()).await;
    server.as_user(1, "mona").change("PUT", "lifecycle?prefix=team", &serde_json::json!({ "immutable": "1" })).await;
    let page = Browser::sign_in(&server, "alice").await.get("/ui/delete?image=team/app:1").await;
    page.expect(200, &["immutable, so only maintainers may delete them: <code>team/app:1", "You may not delete all"]);
    server.stop().await;
}

#[tokio::test]
async fn one_form_deletes_and_another_one_restores() {
    let server = Server::with_access(Setup::default()).await;
    let client = server.as_user(1, "alice");
    let (digest, _) = client.push_image("team/app", "2", 7).await;
    let statuses = async || {
        let by_tag = client.get("/v2/team/app/manifests/2").await.status().as_u16();
        (by_tag, client.get(&format!("/v2/team/app/manifests/{digest}")).await.status().as_u16())
    };
    let (alice, mona) = (Browser::sign_in(&server, "alice").await, Browser::sign_in(&server, "mona").await);
    let (image, trash) = (format!("image=team/app@{digest}"), "/ui/trash/team/app");

    let answer = Browser::anonymous(&server).post("/ui/delete", "image=team/app:2").await.expect(303, &[]);
    assert_eq!(answer.location, "/ui/login?next=/ui/");
    alice.post("/ui/delete", &image).await.expect(200, &["0 of 1 deleted", "not deleted"]);
    assert_eq!(statuses().await, (200, 200));
    alice
        .post("/ui/delete", "image=team%2Fapp%3A2&image=team/app:none")
        .await
        .expect(200, &["1 of 2 deleted", trash, "Back to team/app"]);
    assert_eq!(statuses().await, (404, 200));
    let entries = alice.get(trash).await.expect(200, &["team/app:2", "<code>alice</code>"]);
    assert_eq!(entries.has(["Restore selected images"]), [false]);
    mona.get(trash).await.expect(200, &["Restore selected images", "value=\"team/app:2\""]);
    mona.post(trash, "").await.expect(400, &["Select the images to restore.", "value=\"team/app:2\""]);
    mona.post(trash, "image=team/app:2").await.expect(200, &["1 of 1 restored"]);
    assert_eq!(statuses().await, (200, 200));

    mona.post("/ui/delete", &image).await.expect(200, &["1 of 1 deleted"]);
    assert_eq!(statuses().await, (404, 404));
    // The tag comes back with its image.
    let both = format!("image=team/app:2&{image}");
    mona.post(trash, &both).await.expect(200, &["1 of 1 restored", "Tags: <code>2</code>"]);
    assert_eq!(statuses().await, (200, 200));
    mona.get(trash).await.expect(200, &["There is nothing to restore."]);
    server.stop().await;
}

#[tokio::test]
async fn long_lists_have_pages_and_a_filter() {
    let server = Server::start().await;
    let (client, browser) = (server.client(1), Browser::anonymous(&server));
    let first = browser
        .get("/ui/")
        .await
        .expect(200, &["docker pull busybox<", "docker tag busybox x/team/app:v1", "docker push x/team/app:v1"]);
    assert_eq!(first.has(["docker login"]), [false], "everybody may push");

    let (digest, bytes) = client.push_image("team/app", "javascript", 1).await;
    for group in 0..4 {
        let tags: String = (0..15).map(|number| format!("&tag=v1.{}", 15 * group + number)).collect();
        let target = format!("{digest}?{}", &tags[1..]);
        assert_eq!(client.put_manifest("team/app", &target, IMAGE, bytes.clone()).await.status(), 201);
    }
    let next = "/ui/repos/team/app?after=v1.10";
    let page = browser.get("/ui/repos/team/app").await.expect(200, &["docker pull x/team/app:v1.59", "61 tags", next]);
    assert_eq!(page.has(["/team/app:v1.10\"", "/team/app:v1.9\""]), [true, false]);
    let page = browser.get(next).await.expect(200, &["/team/app:v1.9\"", "\"/ui/images/team/app:javascript\""]);
    assert_eq!(page.has(["/team/app:v1.10\"", "rel=\"next\"", ">docker pull"]), [false; 3]);
    let page = browser.get("/ui/repos/team/app?q=JAVA").await.expect(200, &["/team/app:javascript\"", "1 tag<"]);
    assert_eq!(page.has(["/team/app:v1.9\""]), [false]);
    browser.get("/ui/repos/none").await.expect(404, &["Not found"]);
    browser.get("/ui/repos/Team").await.expect(400, &["must not contain uppercase letters"]);
    server.stop().await;
}

#[tokio::test]
async fn texts_of_clients_and_addresses_are_shown_as_text() {
    let server = Server::start().await;
    let (client, browser) = (server.client(1), Browser::anonymous(&server));
    client.push_blob("team/chart", b"{}").await;
    let mut chart = manifest(b"{}", &[]);
    chart["config"]["mediaType"] = json!(HOSTILE);
    let put = client.put_manifest("team/chart", "v1", IMAGE, chart.to_string().into_bytes()).await;
    assert_eq!(put.status(), 201);
    let escaped = "&quot;&gt;&lt;script&gt;alert(1)&lt;/script&gt;";
    browser.get("/ui/repos/team/chart").await.expect(200, &[escaped, "<code>oras pull x/team/chart:v1</code>"]);
    browser.get("/ui/?q=chart+v1").await.expect(200, &["data-copy=\"oras pull x/team/chart:v1\""]);
    for (page, status) in [
        ("/ui/?q=", 200),
        ("/ui/repos/team/chart?q=", 200),
        ("/ui/repos/team/chart?after=", 400),
        ("/ui/repos/", 400),
        ("/ui/trash/", 400),
        ("/ui/delete?image=", 400),
    ] {
        browser.get(&format!("{page}{HOSTILE_ENCODED}")).await.expect(status, &["&lt;script&gt;"]);
    }
    browser.get("/ui/trash/team/chart?from=18446744073709551615").await.expect(200, &["There is nothing to restore."]);
    server.stop().await;
}

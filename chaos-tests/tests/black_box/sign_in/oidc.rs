//! Sign-in at an OpenID Connect issuer: in a browser, and on another device.

use super::shared::{WITHIN, begin_push, free_address};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::plain_http::{http_builder, http_client};
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, wait};
use reqwest::header::{CONTENT_TYPE, COOKIE, HOST, LOCATION, SET_COOKIE};
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use serde_json::{Value, json};
use tokio::process::Child;

const LOGIN: &str = "username=dora&password=password";

/// `deploy/oidc-provider.go` on loopback. Dropping it kills the server.
struct Provider {
    server: Child,
    home: Home,
    issuer: String,
    redirect_uri: String,
}

impl Provider {
    async fn start(registry: &str) -> Result<Self> {
        let (home, issuer) = (Home::new()?, format!("http://{}", free_address()?));
        std::fs::write(home.path().join("secret"), "s3cret")?;
        let redirect_uri = format!("http://{registry}/login/callback");
        let server = home.start("provider.log", "oidc-provider", &[&issuer, &redirect_uri])?;
        let provider = Self { server, home, issuer, redirect_uri };
        provider.wait_ready().await?;
        Ok(provider)
    }

    async fn wait_ready(&self) -> Result<()> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer);
        wait::until("the provider", WITHIN, || async {
            let response = http_client().get(&url).send().await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        })
        .await
    }

    /// Starts it again. It has no disk, so it has new keys afterwards.
    async fn restart(&mut self) -> Result<()> {
        self.server = self.home.start("provider.log", "oidc-provider", &[&self.issuer, &self.redirect_uri])?;
        self.wait_ready().await
    }

    async fn connect(&self, cluster: &Cluster) -> Result<()> {
        let secret = self.home.path().join("secret").to_string_lossy().into_owned();
        let client = ["--client-id", "portolan", "--client-secret-file", &secret, "--groups-claim", "groups"];
        cluster.portolan(0, &[&["provider", "set", "corp", "--oidc", &self.issuer][..], &client].concat()).await?;
        cluster.portolan(0, &["group", "add", "staff", "--provider", "corp", "--group", "staff"]).await?;
        cluster.portolan(0, &["role", "grant", "team", "staff", "writer"]).await?;
        Ok(())
    }
}

/// Follows redirects as a browser, and signs dora in when it is asked to. Returns the first URL that begins with `end`,
/// or the last page.
async fn sign_in(browser: &Client, url: &str, end: &str) -> Result<String> {
    let mut url = Url::parse(url)?;
    let mut response = browser.get(url.clone()).send().await?;
    for _ in 0..10 {
        if let Some(target) = response.headers().get(LOCATION) {
            url = url.join(target.to_str()?)?;
            if url.as_str().starts_with(end) {
                return Ok(url.into());
            }
            response = browser.get(url.clone()).send().await?;
            continue;
        }
        let page = response.error_for_status()?.text().await?;
        if !page.contains("name=\"password\"") {
            return Ok(page);
        }
        response = post(browser, url.as_str(), LOGIN).await?;
    }
    Err(format!("too many redirects; the last one is to {url}").into())
}

async fn post(browser: &Client, url: &str, form: &str) -> Result<Response> {
    let request = browser.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    Ok(request.body(form.to_owned()).send().await?)
}

/// Sends a request to the API as the command line does before it has a login.
async fn ask(cluster: &Cluster, path: &str, body: &Value) -> Result<(StatusCode, Value)> {
    let url = format!("http://{}/api/v1/login/{path}", cluster.nodes()[2].registry);
    let response = http_client().post(url).json(body).timeout(WITHIN).send().await?;
    Ok((response.status(), response.json().await?))
}

/// Signs dora in on another device, and returns the token.
async fn sign_in_on_device(browser: &Client, cluster: &Cluster) -> Result<String> {
    let (status, begun) = ask(cluster, "device", &json!({"provider": "corp"})).await?;
    assert_eq!(status, 200, "{begun}");
    let request = json!({"provider": "corp", "device_code": begun["device_code"]});
    let (_, waiting) = ask(cluster, "device/token", &request).await?;
    assert!(waiting["token"].is_null() && waiting["wait_ms"].as_u64() > Some(0), "{waiting}");

    let url = begun["verification_uri_complete"].as_str().ok_or("no address")?;
    sign_in(browser, url, "none").await?;
    let (status, done) = ask(cluster, "device/token", &request).await?;
    let token = done["token"].as_str().filter(|_| done["name"] == "dora");
    Ok(token.ok_or_else(|| format!("{status}: {done}"))?.to_owned())
}

/// The cookies of a response, as the browser sends them back.
fn cookies(response: &Response) -> String {
    let values = response.headers().get_all(SET_COOKIE).iter().filter_map(|value| value.to_str().ok());
    values.filter_map(|value| value.split(';').next()).collect::<Vec<_>>().join("; ")
}

/// Signs dora in to the web console, beginning at its sign-in, and returns the page that she wanted to open.
async fn open_account(browser: &Client, registry: &str) -> Result<String> {
    let console = format!("http://{registry}");
    let page = browser.get(format!("{console}/ui/login?next=/ui/account")).send().await?.text().await?;
    let link = page.split("href=\"").find(|rest| rest.starts_with("/login/corp?")).ok_or("no link to the provider")?;
    let link = link.split('"').next().unwrap_or_default();
    let begun = browser.get(format!("{console}{link}")).send().await?;
    let provider = begun.headers().get(LOCATION).ok_or("no redirect to the provider")?.to_str()?;
    let callback = sign_in(browser, provider, &format!("{console}/login/callback")).await?;
    let ended = browser.get(callback).header(COOKIE, cookies(&begun)).send().await?;
    let next = ended.headers().get(LOCATION).ok_or("no redirect to the console")?.to_str()?;
    assert_eq!(next, "/ui/account");
    Ok(browser.get(format!("{console}{next}")).header(COOKIE, cookies(&ended)).send().await?.text().await?)
}

#[tokio::test]
async fn people_sign_in_at_their_provider_and_push() -> Result<()> {
    if !tool::installed_or_skip("oidc-provider", "sign-in at an OpenID Connect issuer") {
        return Ok(());
    }
    let cluster = Cluster::start(Options { access: true, ..Options::patient() }).await?;
    let [first, second] = [0, 1].map(|node: usize| cluster.nodes()[node].registry.clone());
    let mut provider = Provider::start(&first).await?;
    provider.connect(&cluster).await?;

    let browser = http_builder().redirect(Policy::none()).timeout(WITHIN).build()?;
    let begun = browser.get(format!("http://{first}/login/corp")).send().await?;
    let header = |name| begun.headers().get(name).and_then(|value| value.to_str().ok()).ok_or("a header is missing");
    let cookie = header(SET_COOKIE)?.split(';').next().unwrap_or_default();
    let callback = sign_in(&browser, header(LOCATION)?, &format!("http://{first}/login/callback")).await?;
    // A load balancer may choose another node.
    let request = browser.get(callback.replacen(&first, &second, 1)).header(HOST, &first).header(COOKIE, cookie);
    let page = request.send().await?.text().await?;
    assert!(page.contains("You are dora"), "{page}");
    let token = page.rsplit("<code>").next().and_then(|rest| rest.split('<').next()).unwrap_or_default();
    assert_eq!(begin_push(&cluster, 2, "dora", token).await?, 202);

    let account = open_account(&browser, &first).await?;
    assert!(account.contains("docker login") && account.contains("-u dora"), "{account}");

    let token = sign_in_on_device(&browser, &cluster).await?;
    assert_eq!(begin_push(&cluster, 0, "dora", &token).await?, 202);

    provider.server.kill().await?;
    assert_eq!(ask(&cluster, "device", &json!({"provider": "corp"})).await?.0, 503);
    assert_eq!(begin_push(&cluster, 1, "dora", &token).await?, 202, "a token needs no provider");

    provider.restart().await?;
    // A node reads the keys of an issuer at most once a minute.
    let token = wait::until("the new keys", WITHIN * 2, || async {
        sign_in_on_device(&browser, &cluster).await.map_err(|error| error.to_string())
    });
    assert_eq!(begin_push(&cluster, 1, "dora", &token.await?).await?, 202);
    Ok(())
}

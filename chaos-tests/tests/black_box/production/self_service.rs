//! The platform team sets the limits of a team in a file, and its maintainer does the rest in a browser. The browser
//! runs no scripts, and opens no address but `/ui/`. `scripts/self_service.sh` has the commands.

use super::shared::{call, has_or_skip};
use crate::scanning::fixtures::{DATABASE, database, vulnerable};
use portolan_test_kit::browser::{self, Browser, Screen};
use portolan_test_kit::production::{Certificates, Machine, Production};
use portolan_test_kit::{Result, layout, tool, wait};
use std::time::Duration;

const SCRIPT: &str = "self_service";
const CONSOLE: &str = "https://registry.example.org:5000/ui/";
const NODE_SETTINGS: &str = "PORTOLAN_SCAN_TRIVY=/opt/tools/trivy PORTOLAN_SCAN_WORK_DIR=/run \
                             PORTOLAN_WEBHOOKS_ALLOW_HOSTS='[\"ci.example.org:8443\"]'";
/// Time limit for the first sign-in and for a scan, on a busy machine.
const WITHIN: Duration = Duration::from_secs(300);

/// A maintainer of `shop`, whose role comes from a group of Keycloak.
struct Maintainer<'p> {
    production: &'p Production,
    browser: Browser,
    /// Has neither a login nor the CA at first.
    laptop: Machine,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_maintainer_does_thirteen_tasks_in_a_browser_and_the_next_merge_keeps_them() -> Result<()> {
    const NAME: &str = "a_maintainer_does_thirteen_tasks_in_a_browser_and_the_next_merge_keeps_them";
    if !browser::installed_or_skip(NAME) || !tool::installed_or_skip("trivy", NAME) {
        return Ok(());
    }
    let Some(production) = Production::boot_or_skip(Certificates::Cluster).await? else { return Ok(()) };
    if !has_or_skip(&production.balancer, "/opt/tools/keycloak/bin/kc.sh").await {
        return Ok(());
    }
    set_up_platform(&production).await?;

    let maintainer = Maintainer::sign_in(&production).await?;
    let own_secret = maintainer.create_secret_for_docker().await?;
    let fingerprint = maintainer.download_ca().await?;
    maintainer.add_robot_and_push(&fingerprint).await?;
    maintainer.add_member().await?;
    maintainer.set_retention().await?;
    maintainer.add_webhook().await?;
    maintainer.except_findings_and_promote().await?;
    maintainer.delete_untagged_image().await?;
    maintainer.delete_and_restore().await?;
    maintainer.read_activity().await?;
    maintainer.visit_all_pages().await?;

    call(&maintainer.laptop, SCRIPT, &format!("use_the_command_line {own_secret}")).await?;
    call(&production.workstation, SCRIPT, "check_the_merge").await.map(drop)
}

async fn set_up_platform(production: &Production) -> Result<()> {
    let Production { workstation, balancer, .. } = production;
    for node in &production.nodes {
        node.write("settings", NODE_SETTINGS)?;
        node.run("cat settings >>/etc/default/portolan; echo 10.0.0.1 ci.example.org >>/etc/hosts").await?;
    }
    balancer.run("issue_server id; issue_server ci").await?;
    tokio::try_join!(production.install(""), call(balancer, "people", "start_keycloak"))?;
    call(balancer, SCRIPT, "start_receiver 8443; start_receiver 8444").await?;

    layout::write_image(&workstation.path("database"), &database(1)?, "2")?;
    let scanning = format!("oras cp --from-oci-layout database:2 --to-ca-file /mnt/ca.pem $REGISTRY/{DATABASE}");
    workstation.run(&format!("{scanning}; portolan scan enable --database {DATABASE}")).await?;
    call(workstation, SCRIPT, "write_settings; push rival/app:v1; portolan user add colleague").await.map(drop)
}

impl<'p> Maintainer<'p> {
    async fn sign_in(production: &'p Production) -> Result<Self> {
        let laptop = production.add_machine("laptop", "192.0.2.20").await?;
        let registry = laptop.expose("192.0.2.1:5000".parse()?).await?;
        let keycloak = laptop.expose("192.0.2.1:443".parse()?).await?;
        let arguments = [
            format!("--host-resolver-rules=MAP registry.example.org {registry}, MAP id.example.org {keycloak}"),
            "--proxy-bypass-list=registry.example.org;id.example.org".to_owned(),
            "--ignore-certificate-errors".to_owned(),
        ];
        let screen = Screen { width: 1280, height: 800, is_dark: false, has_scripts: false };
        let browser = Browser::start_with(screen, &arguments).await?;

        // The first sign-in loads much of Keycloak, and may exceed the time limit of the node.
        let attempt = async || {
            browser.devtools("Network.clearBrowserCookies", &serde_json::json!({})).await?;
            browser.open(CONSOLE).await?;
            browser.follow("Sign in").await?;
            browser.follow("Sign in with id").await?;
            browser.wait_for("body", "Password").await?;
            browser.fill("#username", "dev").await?;
            browser.fill("#password", "Correct-horse-1").await?;
            browser.click("#kc-login").await?;
            browser.wait_for("h1", "Overview").await
        };
        wait::until("a sign-in", WITHIN, async || attempt().await.map_err(|error| error.to_string())).await?;

        for text in ["Get a sign-in token", "docker login registry.example.org:5000 -u dev", "5000/shop/app:v1"] {
            browser.wait_for("main", text).await?;
        }
        Ok(Self { production, browser, laptop })
    }

    /// Follows links from the first page. Each has to lead to a page with its heading.
    async fn go(&self, links: &[(&str, &str)]) -> Result<()> {
        self.browser.open(CONSOLE).await?;
        for (link, heading) in links {
            self.browser.follow(link).await?;
            self.browser.wait_for("h1", heading).await?;
        }
        Ok(())
    }

    /// Fills visible fields, presses a button, and waits for a text.
    async fn submit(&self, fields: &[(&str, &str)], button: &str, expected: &str) -> Result<()> {
        for (name, value) in fields {
            self.browser.fill(&format!("main :not(details:not([open]) *, [type=hidden])[name={name}]"), value).await?;
        }
        self.browser.follow(button).await?;
        self.browser.wait_for("main", expected).await
    }

    async fn create_secret_for_docker(&self) -> Result<String> {
        self.go(&[("dev", "Your account")]).await?;
        self.submit(&[("label", "laptop")], "Create a secret", "Copy it now").await?;
        self.browser.text(".command code").await
    }

    /// Returns the fingerprint on the page.
    async fn download_ca(&self) -> Result<String> {
        self.go(&[("trust the CA of this registry", "Your account")]).await?;
        let link = self.browser.run("return document.querySelector('a[href$=crt]').href", &[]).await?;
        let link = link.as_str().ok_or("no link to the CA")?;
        self.laptop.run(&format!("curl -fsSk -o /mnt/downloaded.crt {link}")).await?;

        let page = self.browser.text("main").await?;
        let fingerprint = page.split_whitespace().find(|word| word.matches(':').count() == 31);
        Ok(fingerprint.ok_or("no fingerprint")?.to_owned())
    }

    async fn add_robot_and_push(&self, fingerprint: &str) -> Result<()> {
        self.go(&[("shop", "shop"), ("Members", "Members of shop"), ("Add a robot", "Members")]).await?;
        self.browser.click("details[open] [value=writer]").await?;
        self.submit(&[("name", "shop-ci")], "Add the robot", "shop-ci is writer of shop").await?;
        let secret = self.browser.text(".command code").await?;

        assert!(call(&self.laptop, SCRIPT, &format!("log_in shop-ci {secret}")).await?.contains(fingerprint));
        layout::write_image(&self.laptop.path("image"), &vulnerable()?, "v1")?;
        let pushes = "skopeo copy oci:image:v1 docker://$REGISTRY/shop/app:v1; push shop/app:dev; push shop/app:dev";
        self.laptop.run(&format!("{pushes}; push shop/retired:v1; refused 403 push rival/app:v2")).await.map(drop)
    }

    async fn add_member(&self) -> Result<()> {
        self.go(&[("shop", "shop"), ("Members", "Members of shop"), ("Add a member", "Members")]).await?;
        self.submit(&[("principal", "newcomer")], "Grant the role", "has to sign in here once").await?;
        self.submit(&[("principal", "colleague")], "Grant the role", "colleague is reader of shop").await
    }

    async fn set_retention(&self) -> Result<()> {
        self.go(&[("shop", "shop"), ("Settings", "Settings of shop"), ("Change the retention rules", "Settings")])
            .await?;
        self.submit(&[("retention", "expire pr-* older 14d")], "Preview the change", "New settings").await?;
        self.submit(&[], "Save the settings", "are saved").await
    }

    async fn add_webhook(&self) -> Result<()> {
        let balancer = &self.production.balancer;
        let ca = balancer.run("cat /mnt/company/root.pem").await?;
        self.go(&[("shop", "shop"), ("Webhooks", "Webhooks of shop"), ("Add a webhook", "Webhooks")]).await?;
        let fields = [("name", "ci"), ("url", "https://ci.example.org:8444/hook"), ("ca", &ca)];
        self.submit(&fields, "Add the webhook", "Copy it now").await?;
        balancer.write("/mnt/webhook.secret", self.browser.text(".command code").await?)?;

        self.submit(&[], "Test", "\"ci.example.org:8444\" to webhooks.allow_hosts of the node").await?;
        assert_eq!(balancer.run("cat /var/log/receiver-8444.log").await?, "listening\n");

        self.browser.follow("Edit the webhook").await?;
        self.submit(&[("url", "https://ci.example.org:8443/hook")], "Save the webhook", "is saved").await?;
        self.submit(&[], "Test", "The receiver answers 204").await
    }

    async fn except_findings_and_promote(&self) -> Result<()> {
        let image = [("shop", "shop"), ("shop/app", "shop/app"), ("v1", "shop/app:v1")];
        let has_findings = async || {
            self.go(&image).await.map_err(|error| error.to_string())?;
            let page = self.browser.text("main").await.map_err(|error| error.to_string())?;
            if page.contains("CVE-2099-0001") { Ok(()) } else { Err(page) }
        };
        wait::until("the findings", WITHIN, has_findings).await?;

        let destination = [("destination", "shop/prod/app:v1")];
        self.submit(&[], "Promote the image", "Destination").await?;
        self.submit(&destination, "Check the promotion", "CVE-2099-0001 (critical)").await?;

        self.go(&image).await?;
        self.submit(&[], "Add an exception", "New exception").await?;
        self.submit(&[("reason", "unreachable"), ("only", "shop")], "Add the exception", "is saved").await?;
        self.submit(&[], "Back to shop/app:v1", "Exception: unreachable").await?;

        self.submit(&[], "Promote the image", "Destination").await?;
        self.submit(&destination, "Check the promotion", "will point to this image").await?;
        self.submit(&[], "Promote the image", "points to this image now").await?;
        self.laptop.run("pull shop/prod/app:v1").await?;
        self.production.balancer.run("eventually grep 'verified shop/prod/app:v1' /var/log/receiver-8443.log").await?;
        Ok(())
    }

    async fn delete_untagged_image(&self) -> Result<()> {
        self.go(&[("shop", "shop"), ("shop/app", "shop/app")]).await?;
        self.browser.click("[name=image][value*='@']").await?;
        self.submit(&[], "Delete selected images…", "Can be restored until").await?;
        self.submit(&[], "Delete 1 image with all tags", "1 of 1 deleted").await
    }

    async fn delete_and_restore(&self) -> Result<()> {
        self.go(&[("shop", "shop"), ("shop/retired", "retired"), ("v1", "v1"), ("Delete the image", "Delete")]).await?;
        self.submit(&[], "Delete 1 image with all tags", "1 of 1 deleted").await?;
        self.laptop.run("! pull shop/retired:v1").await?;

        self.go(&[("shop", "shop"), ("Deleted images", "Deleted images of shop"), ("shop/retired", "retired")]).await?;
        self.browser.click("[name=image][value*='@']").await?;
        self.submit(&[], "Restore selected images", "1 of 1 restored").await?;
        self.laptop.run("pull shop/retired:v1").await.map(drop)
    }

    async fn read_activity(&self) -> Result<()> {
        self.go(&[("shop", "shop"), ("Events", "Events of shop")]).await?;
        for text in ["Tag pushed (promotion)", "Image deleted", "shop-ci"] {
            self.browser.wait_for("main table", text).await?;
        }
        self.browser.wait_for("tbody tr", "(restore)").await
    }

    /// Follows each link to a page of the console, and finds no other team.
    async fn visit_all_pages(&self) -> Result<()> {
        const LINKS: &str = "return [...document.links].map((link) => link.origin + link.pathname + link.search)";
        let mut pages = vec![CONSOLE.to_owned()];

        let mut visited = 0;
        while let Some(page) = pages.get(visited) {
            self.browser.open(page).await?;
            let html = self.browser.run("return document.documentElement.outerHTML", &[]).await?.to_string();
            assert!(!html.contains("rival") && !html.contains("trivy-db"), "{page}: {html}");

            let links: Vec<String> = serde_json::from_value(self.browser.run(LINKS, &[]).await?)?;
            let is_page = |link: &String| {
                link.starts_with(CONSOLE) && !["/login", "/sbom", ".crt"].iter().any(|end| link.contains(end))
            };
            for link in links.into_iter().filter(is_page) {
                if !pages.contains(&link) {
                    pages.push(link);
                }
            }
            visited += 1;
        }
        assert!(visited > 60, "{pages:#?}");
        Ok(())
    }
}

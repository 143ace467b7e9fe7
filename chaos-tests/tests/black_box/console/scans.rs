//! Findings in the tag list, on the page of an image, and in the search.

use super::pages::{LAPTOP, PHONE, axe_or_skip, problems_on};
use super::setup::{HOSTILE, sign_in_admin, url};
use crate::scanning::fixtures::{debian, empty, java, push, report, run, start, trivy_or_skip};
use portolan_test_kit::Result;
use portolan_test_kit::browser::{self, Browser};
use portolan_test_kit::cluster::Options;

const PAGES: [(&str, &str); 7] = [
    ("/ui/", "Critical findings in 1 repository: team/app:v1"),
    ("/ui/repos/team/app", "1 critical"),
    ("/ui/images/team/app:v1", HOSTILE),
    ("/ui/images/team/app:java", "--java-database"),
    ("/ui/vulnerabilities", "1 failed"),
    ("/ui/vulnerabilities?q=CVE-2099-0002", HOSTILE),
    ("/ui/vulnerabilities?q=nothing", "Not scanned with the current database: 1 image"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn findings_are_text_and_only_a_clean_report_is_green() -> Result<()> {
    const NAME: &str = "findings_are_text_and_only_a_clean_report_is_green";
    let Some(trivy) = trivy_or_skip(NAME).filter(|_| browser::installed_or_skip(NAME)) else { return Ok(()) };
    let cluster = start(Options { access: true, regions: vec!["eu-west"], ..Options::patient() }, &trivy).await?;
    let more: Vec<String> = (0..100).map(|number| format!("zip-plugin{number}")).chain([HOSTILE.to_owned()]).collect();
    for (tag, image) in [("v1", debian(false, "amd64", &more)?), ("empty", empty("sh")?), ("java", java().await?)] {
        push(&cluster, &format!("team/app:{tag}"), &image).await?;
        report(&cluster, &format!("team/app:{tag}")).await?;
    }
    run(&cluster, "scan exception set team CVE-2099-0001 --for 30d --reason <i>unused</i>").await?;
    run(&cluster, "image hold team/app:v1 --as prod --reason <i>used</i>").await?;

    let digest = report(&cluster, "team/app:v1").await?["digest"].as_str().ok_or("no digest")?.to_owned();
    let forms =
        [("exception?id=CVE-2099-0001&", "<i>unused</i>"), ("hold?", "<i>used</i>"), ("promote?", "Destination")];
    let forms = forms.map(|(page, text)| (format!("/ui/{page}image=team/app:v1&digest={digest}"), text));
    let pages: Vec<_> = PAGES.into_iter().chain(forms.iter().map(|(page, text)| (page.as_str(), *text))).collect();
    let axe = axe_or_skip()?;
    for screen in [PHONE, LAPTOP] {
        assert_eq!(problems_on(screen, &cluster, &pages, axe.as_deref()).await?, [""; 0]);
    }

    let browser = Browser::start(LAPTOP).await?;
    sign_in_admin(&browser, &cluster).await?;
    browser.open(&url(&cluster, 0, "/ui/repos/team/app")).await?;
    for (tag, text) in [("empty", "no packages found"), ("java", "scan failed")] {
        browser.wait_for(&format!("#tag-{tag} th .mark:not(.good)"), text).await?;
    }
    browser.click("#tag-v1 a").await?;
    for text in ["<b>markup</b>", "Exception: <i>unused</i>", "Database built", "debian 12.5"] {
        browser.wait_for("main", text).await?;
    }
    let count = "return document.querySelectorAll('main img, main b, main i').length";
    assert_eq!(browser.run(count, &[]).await?, 0);
    let download = "return fetch(document.querySelector('a[href^=\"/ui/sbom\"]').href).then(sbom => sbom.json())";
    assert_eq!(browser.run(download, &[]).await?["bomFormat"], "CycloneDX");
    browser.click("a[rel=next]").await?;
    browser.wait_for("h1", "findings").await?;
    assert_eq!(browser.run("return document.querySelectorAll('tbody tr').length", &[]).await?, 4);
    browser.click("tbody a").await?;
    browser.wait_for("main", "Pulled in").await?;
    browser.fill("main [name=q]", "demo-tls@3.0.1*").await?;
    browser.click("main [type=submit]").await?;
    browser.wait_for("main table", "libdemo-tls3 1:3.0.1-1").await
}

//! All pages at all widths, without scripts, and by keyboard.

use super::pictures::is_recording;
use super::setup::{HOSTILE, PAGES, READER, REPO, sign_in_admin, start, url};
use futures::future::try_join_all;
use portolan_test_kit::browser::{self, Browser, CONTROL, ENTER, Screen, TAB};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::site::Site;
use portolan_test_kit::{Result, tool};
use serde_json::Value;
use std::path::{Path, PathBuf};

pub(super) const PHONE: Screen = Screen { width: 320, height: 640, is_dark: false, has_scripts: true };
pub(super) const LAPTOP: Screen = Screen { width: 1280, height: 800, is_dark: true, has_scripts: true };
const WALL: Screen = Screen { width: 3840, height: 2160, is_dark: false, has_scripts: true };

/// The script of axe-core, which `deploy/test.sh` installs.
const AXE: &str = "axe.min.js";
/// Lists the problems that it finds in the page.
const CHECK: &str = r#"
    const values = ["wcag2a", "wcag2aa", "wcag21aa", "best-practice"];
    const describe = ({ id, help, nodes }) => `${id}: ${help}: ${nodes.map((node) => node.html).join(" ")}`;
    const result = axe.run({ runOnly: { type: "tag", values }, resultTypes: ["violations"] });
    return result.then(({ violations }) => violations.map(describe));
"#;

/// Finds elements that are wider than the screen, a map that is higher, labels of cells with broken words, and requests
/// to other hosts.
const LAYOUT: &str = r#"
    const problems = [];
    if (document.documentElement.scrollWidth > innerWidth) {
        const isWide = (element) => element.getBoundingClientRect().right > innerWidth;
        const wide = [...document.querySelectorAll("body *")].filter(isWide).map((element) => element.outerHTML);
        problems.push(`wider than the screen: ${wide.map((html) => html.slice(0, 100)).join(" ")}`);
    }
    if (document.querySelector("div#map .map")?.getBoundingClientRect().bottom > innerHeight) {
        problems.push("the map is higher than the screen");
    }
    const ruler = document.createElement("canvas").getContext("2d");
    for (const cell of document.querySelectorAll("td[data-label]")) {
        const { content, font, width } = getComputedStyle(cell, "::before");
        if (content === "none") continue;
        ruler.font = font;
        const isBroken = (word) => ruler.measureText(word).width > parseFloat(width) + 1;
        if (cell.dataset.label.split(" ").some(isBroken)) problems.push(`no room for the label ${cell.dataset.label}`);
    }
    const urls = performance.getEntries().map((entry) => entry.name).filter((name) => URL.canParse(name));
    return problems.concat(urls.filter((name) => new URL(name).host !== location.host));
"#;

/// Shows the forms that open with a click, so that the checks cover them. Returns whether there are any.
const OPEN_FORMS: &str = r#"
    const forms = [...document.querySelectorAll(".disclosure")];
    forms.forEach((form) => { form.open = true; });
    return forms.length > 0;
"#;

/// The element with the focus, and the line around it.
const FOCUS: &str = r#"
    const { outlineStyle } = getComputedStyle(document.activeElement);
    return [document.activeElement.outerHTML.slice(0, 200), outlineStyle];
"#;

/// Number of times that somebody may have to press Tab.
const MOST_KEYS: usize = 40;

/// Where the pictures of all pages are, so that people can look at them.
fn picture(screen: Screen, page: &str) -> PathBuf {
    let name = page.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
    let scripts = if screen.has_scripts { "" } else { "-without-scripts" };
    let folder = format!("{}/../target/console/{}{scripts}", env!("CARGO_MANIFEST_DIR"), screen.width);
    Path::new(&folder).join(format!("{}.png", name.trim_matches('-')))
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

pub(super) fn axe_or_skip() -> Result<Option<String>> {
    let axe = if tool::installed_or_skip(AXE, "accessibility of the web console") { tool::find(AXE) } else { None };
    Ok(axe.map(std::fs::read_to_string).transpose()?)
}

/// Opens all pages at all widths, and fails with everything that is wrong with them.
async fn check_pages(cluster: &Cluster, has_scripts: bool, axe: Option<&str>) -> Result<()> {
    let screens = [PHONE, LAPTOP, WALL].map(|screen| Screen { has_scripts, ..screen });
    let problems = try_join_all(screens.map(|screen| problems_on(screen, cluster, &PAGES, axe))).await?.concat();
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    Ok(())
}

pub(super) async fn problems_on(
    screen: Screen,
    cluster: &Cluster,
    pages: &[(&str, &str)],
    axe: Option<&str>,
) -> Result<Vec<String>> {
    let browser = Browser::start(screen).await?;
    sign_in_admin(&browser, cluster).await?;
    let mut problems = Vec::new();
    for &(page, text) in pages {
        browser.open(&url(cluster, 0, page)).await?;
        if is_recording() {
            browser.picture_of_page(&picture(screen, page)).await?;
        }
        let has_forms = browser.run(OPEN_FORMS, &[]).await? == true;
        let mut found = texts(&browser.run(LAYOUT, &[]).await?);
        let shown = browser.text("body").await?;
        if !shown.contains(text) {
            found.push(format!("no {text:?} in {shown:?}"));
        }
        if is_recording() && has_forms {
            browser.picture_of_page(&picture(screen, &format!("{page}-open"))).await?;
        }
        if let Some(axe) = axe {
            browser.run(axe, &[]).await?;
            found.extend(texts(&browser.run(CHECK, &[]).await?));
        }
        if screen.has_scripts {
            found.extend(browser.complaints().await?);
        }
        problems.extend(found.into_iter().map(|problem| format!("{page} at {} px: {problem}", screen.width)));
    }
    Ok(problems)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_works_at_every_width() -> Result<()> {
    if !browser::installed_or_skip("every_page_works_at_every_width") {
        return Ok(());
    }
    let axe = axe_or_skip()?;
    let cluster = start(Options::patient(), HOSTILE).await?;
    check_pages(&cluster, true, axe.as_deref()).await
}

/// Deletes a tag, restores it, and grants a role.
async fn make_changes(browser: &Browser, cluster: &Cluster) -> Result<()> {
    let tag = format!("{REPO}:v1.9");
    browser.open(&url(cluster, 0, &format!("/ui/repos/{REPO}"))).await?;
    browser.click(&format!("[value='{tag}']")).await?;
    browser.click("main .danger").await?;
    browser.wait_for("main", "Remove 1 tag").await?;
    browser.click(&format!("form:has([value='{tag}']) .danger")).await?;
    browser.wait_for("main", "1 of 1 deleted").await?;
    browser.click("a[href^='/ui/trash/']").await?;
    browser.wait_for("main", &tag).await?;
    browser.click(&format!("[value='{tag}']")).await?;
    browser.click("main [type=submit]").await?;
    browser.wait_for("main", "1 of 1 restored").await?;

    browser.open(&url(cluster, 0, "/ui/roles")).await?;
    browser.fill("form[method=post] [name=principal]", READER.0).await?;
    browser.fill("form[method=post] [name=prefix]", "tools").await?;
    browser.click("form[method=post] [name=role] [value=writer]").await?;
    browser.click("form[method=post]:has([name=role]) [type=submit]").await?;
    browser.wait_for("main", "tools").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_works_without_script() -> Result<()> {
    if !browser::installed_or_skip("every_page_works_without_script") {
        return Ok(());
    }
    let cluster = start(Options::patient(), HOSTILE).await?;
    check_pages(&cluster, false, None).await?;
    let browser = Browser::start(Screen { has_scripts: false, ..LAPTOP }).await?;
    sign_in_admin(&browser, &cluster).await?;
    make_changes(&browser, &cluster).await?;
    browser.fill("input[type=search]", &format!("shop v1.9{ENTER}")).await?;
    browser.wait_for("main", "team/shop:v1.9").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyboard_is_enough() -> Result<()> {
    if !browser::installed_or_skip("the_keyboard_is_enough") {
        return Ok(());
    }
    let cluster = start(Options::patient(), HOSTILE).await?;
    let browser = Browser::start(LAPTOP).await?;
    sign_in_admin(&browser, &cluster).await?;
    browser.open(&url(&cluster, 0, &format!("/ui/repos/{REPO}"))).await?;
    let mut passed = Vec::new();
    for wanted in ["class=\"skip\"", "type=\"search\"", "href=\"/ui/images/team/shop:v1.10\""] {
        let mut element = String::new();
        while !element.contains(wanted) {
            assert!(passed.len() < MOST_KEYS, "Tab does not reach {wanted}: {passed:#?}");
            browser.press(TAB).await?;
            let outline: String;
            (element, outline) = serde_json::from_value(browser.run(FOCUS, &[]).await?)?;
            assert_ne!(outline, "none", "nobody sees that this element has the focus: {element}");
            passed.push(element.clone());
        }
    }
    browser.open(&url(&cluster, 0, "/ui/account")).await?;
    browser.press('/').await?;
    let focused = browser.run("return document.activeElement.localName", &[]).await?;
    assert_eq!(focused, "body", "a single key is no shortcut");
    browser.press_together(&[CONTROL, '/']).await?;
    for key in "shop v1.9".chars().chain([ENTER]) {
        browser.press(key).await?;
    }
    browser.wait_for("h1", "shop v1.9").await?;
    browser.wait_for("main", "team/shop:v1.9").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyboard_opens_and_sends_the_forms_of_a_team() -> Result<()> {
    if !browser::installed_or_skip("the_keyboard_opens_and_sends_the_forms_of_a_team") {
        return Ok(());
    }
    let cluster = start(Site::one_node(), HOSTILE).await?;
    let browser = Browser::start(Screen { has_scripts: false, ..LAPTOP }).await?;
    sign_in_admin(&browser, &cluster).await?;

    for (page, summary, typed, expected) in [
        ("members/team", "Add a robot", "builder", "builder is reader of team"),
        ("settings/team", "Change the immutable tags", "v*", "New settings"),
        ("webhooks/team", "Add a webhook", "chat", "URL: fill in this field"),
    ] {
        browser.open(&url(&cluster, 0, &format!("/ui/{page}"))).await?;
        let mut presses = 0..2 * MOST_KEYS;
        while !browser.run(FOCUS, &[]).await?[0].to_string().contains(&format!("<summary>{summary}")) {
            presses.next().ok_or_else(|| format!("Tab does not reach {summary}"))?;
            browser.press(TAB).await?;
        }

        for key in [ENTER, TAB].into_iter().chain(typed.chars()).chain([ENTER]) {
            browser.press(key).await?;
        }
        browser.wait_for("main", expected).await?;
    }
    Ok(())
}

//! Chromium without a window, for tests of pages. ChromeDriver controls it with the WebDriver protocol, which is JSON
//! over HTTP.

use crate::plain_http::http_builder;
use crate::tool::{self, Home};
use crate::wait;
use data_encoding::BASE64;
use reqwest::Client;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tokio::process::Child;

/// Debian has them in the packages `chromium-headless-shell` and `chromium-driver`. The shell is Chromium without its
/// user interface, and needs half of the processor time. Its script in `PATH` would start it as a child, which outlives
/// a test.
const BROWSER: &str = "/usr/lib/chromium/chromium-headless-shell";
const DRIVER: &str = "chromedriver";
/// The output of the driver, in its home folder.
const LOG: &str = "driver.log";

/// Time limit for a page to load, for a script, and for a text to appear, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);

/// Chromium makes no requests of its own, and reaches no other machine: requests for other hosts go to a proxy that
/// does not exist. It never uses a proxy for loopback addresses.
const ARGUMENTS: [&str; 13] = [
    "--disable-gpu",
    // Pages need no WebGL, and further processes cost time.
    "--disable-software-rasterizer",
    "--use-gl=disabled",
    "--in-process-gpu",
    "--enable-features=NetworkServiceInProcess2",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--hide-scrollbars",
    // Containers often have little shared memory.
    "--disable-dev-shm-usage",
    "--proxy-server=127.0.0.1:9",
];

/// Name of the reference to an element in responses, from the specification of WebDriver.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// The Tab key, as WebDriver encodes it.
pub const TAB: char = '\u{E004}';
/// The Enter key.
pub const ENTER: char = '\u{E007}';
/// The Control key.
pub const CONTROL: char = '\u{E009}';

/// What a person looks at, and how.
#[derive(Clone, Copy, Debug)]
pub struct Screen {
    pub width: u32,
    pub height: u32,
    pub is_dark: bool,
    /// Whether pages may run scripts. [`Browser::run`] works in any case.
    pub has_scripts: bool,
}

/// A browser with an empty profile and one open page. Dropping it ends the processes.
pub struct Browser {
    http: Client,
    /// Address of the session at the driver.
    session: String,
    /// The process of Chromium.
    process: Pid,
    // In this order, so that the driver ends before its files are removed.
    _driver: Child,
    _home: Home,
}

/// Whether the browser is installed. If not, prints that the test is skipped, in the format that the test script
/// counts.
#[must_use]
pub fn installed_or_skip(test: &str) -> bool {
    [BROWSER, DRIVER].iter().all(|program| tool::installed_or_skip(program, test))
}

impl Browser {
    /// Starts a browser. Its driver has to be in `PATH`.
    ///
    /// # Errors
    /// When it does not start within the time limit.
    pub async fn start(screen: Screen) -> crate::Result<Self> {
        Self::start_with(screen, &[]).await
    }

    /// The same with further arguments for Chromium.
    ///
    /// # Errors
    /// When it does not start within the time limit.
    pub async fn start_with(screen: Screen, arguments: &[String]) -> crate::Result<Self> {
        let program = tool::find(BROWSER).ok_or_else(|| format!("{BROWSER} is not installed"))?;
        let home = Home::new()?;
        let driver = home.start(LOG, DRIVER, &["--port=0"])?;
        let log = home.path().join(LOG);
        let port = wait::until(DRIVER, WITHIN, || {
            let output = std::fs::read_to_string(&log).unwrap_or_default();
            std::future::ready(port_in(&output).ok_or(output))
        })
        .await?;
        // The driver has limits of its own, which give better reasons.
        let http = http_builder().no_proxy().timeout(2 * WITHIN).build()?;
        let sessions = format!("http://127.0.0.1:{port}/session");
        let begun = send(&http, &sessions, &capabilities(&program, arguments)).await?;
        let id = begun["sessionId"].as_str().ok_or("the driver has begun no session")?;
        let process = begun["capabilities"]["goog:processID"].as_i64().and_then(|id| i32::try_from(id).ok());
        let process = process.and_then(Pid::from_raw).ok_or("the driver does not name the process of the browser")?;
        let session = format!("{sessions}/{id}");
        let browser = Self { http, session, process, _driver: driver, _home: home };
        browser.emulate(screen).await?;
        Ok(browser)
    }

    /// Opens a page and waits until it has loaded.
    ///
    /// # Errors
    /// When the server does not answer.
    pub async fn open(&self, url: &str) -> crate::Result<()> {
        self.send("url", &json!({ "url": url })).await?;
        Ok(())
    }

    /// Clicks on the first element that a CSS selector finds.
    ///
    /// # Errors
    /// When there is none, or when something covers it.
    pub async fn click(&self, css: &str) -> crate::Result<()> {
        let element = self.find(css).await?;
        self.send(&format!("{element}/click"), &json!({})).await?;
        Ok(())
    }

    /// Clicks on the first link, button or summary with this text, once the page has one.
    ///
    /// # Errors
    /// When none appears within the time limit.
    pub async fn follow(&self, text: &str) -> crate::Result<()> {
        let path = format!("(//a | //button | //summary)[normalize-space() = '{text}']");
        let found = wait::until(&format!("the link {text:?}"), WITHIN, async || {
            match self.send("element", &json!({ "using": "xpath", "value": path })).await {
                Ok(found) => Ok(found),
                Err(_) => Err(self.text("body").await.unwrap_or_default()),
            }
        })
        .await?;

        let id = found[ELEMENT].as_str().ok_or_else(|| format!("no reference to {text}"))?;
        self.send(&format!("element/{id}/click"), &json!({})).await.map(drop)
    }

    /// Types a text into a field, instead of the one in it.
    ///
    /// # Errors
    /// When there is no such field.
    pub async fn fill(&self, css: &str, text: &str) -> crate::Result<()> {
        let element = self.find(css).await?;
        self.send(&format!("{element}/clear"), &json!({})).await?;
        self.send(&format!("{element}/value"), &json!({ "text": text })).await?;
        Ok(())
    }

    /// Presses a key, whatever has the focus.
    ///
    /// # Errors
    /// When the browser has ended.
    pub async fn press(&self, key: char) -> crate::Result<()> {
        self.press_together(&[key]).await
    }

    /// Presses a key while the ones before it are held, such as [`CONTROL`].
    ///
    /// # Errors
    /// When the browser has ended.
    pub async fn press_together(&self, keys: &[char]) -> crate::Result<()> {
        let action = |kind: &str, key: &char| json!({ "type": kind, "value": key });
        let down = keys.iter().map(|key| action("keyDown", key));
        let up = keys.iter().rev().map(|key| action("keyUp", key));
        let actions: Vec<Value> = down.chain(up).collect();
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": actions });
        self.send("actions", &json!({ "actions": [keyboard] })).await?;
        Ok(())
    }

    /// The visible text of the first element that a CSS selector finds.
    ///
    /// # Errors
    /// When there is none.
    pub async fn text(&self, css: &str) -> crate::Result<String> {
        let found = self.run("return document.querySelector(arguments[0])?.innerText", &[json!(css)]).await?;
        Ok(found.as_str().ok_or_else(|| format!("the page has no {css}"))?.to_owned())
    }

    /// Waits until an element has a text, for example after a click that loads another page.
    ///
    /// # Errors
    /// With its last text, after the time limit.
    pub async fn wait_for(&self, css: &str, text: &str) -> crate::Result<()> {
        wait::until(&format!("{text:?} in {css}"), WITHIN, async || match self.text(css).await {
            Ok(found) if found.contains(text) => Ok(()),
            Ok(found) => Err(found),
            Err(error) => Err(error.to_string()),
        })
        .await
    }

    /// Runs the body of a JavaScript function in the page, and returns its value, or that of its promise.
    ///
    /// # Errors
    /// When it throws an exception.
    pub async fn run(&self, script: &str, arguments: &[Value]) -> crate::Result<Value> {
        self.send("execute/sync", &json!({ "script": script, "args": arguments })).await
    }

    /// Sends a command of the DevTools protocol.
    ///
    /// # Errors
    /// When the browser refuses it.
    pub async fn devtools(&self, command: &str, parameters: &Value) -> crate::Result<Value> {
        self.send("goog/cdp/execute", &json!({ "cmd": command, "params": parameters })).await
    }

    /// The warnings and errors of pages since the last call, such as blocked requests and exceptions.
    ///
    /// # Errors
    /// When the browser has ended.
    pub async fn complaints(&self) -> crate::Result<Vec<String>> {
        let entries = self.send("se/log", &json!({ "type": "browser" })).await?;
        let messages = entries.as_array().into_iter().flatten().filter_map(|entry| entry["message"].as_str());
        Ok(messages.map(str::to_owned).collect())
    }

    /// Writes a PNG picture of what the screen shows.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub async fn picture(&self, path: &Path) -> crate::Result<()> {
        self.capture(path, &json!({ "format": "png" })).await
    }

    /// Writes a PNG picture of the whole page, as if the screen was high enough.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub async fn picture_of_page(&self, path: &Path) -> crate::Result<()> {
        let layout = self.devtools("Page.getLayoutMetrics", &json!({})).await?;
        let [width, height] = ["width", "height"].map(|side| layout["cssContentSize"][side].clone());
        let clip = json!({ "x": 0, "y": 0, "width": width, "height": height, "scale": 1 });
        // Such a picture may have millions of pixels, so a small file would cost seconds.
        let parameters =
            json!({ "format": "png", "captureBeyondViewport": true, "clip": clip, "optimizeForSpeed": true });
        self.capture(path, &parameters).await
    }

    async fn capture(&self, path: &Path, parameters: &Value) -> crate::Result<()> {
        let picture = self.devtools("Page.captureScreenshot", parameters).await?;
        let picture = BASE64.decode(picture["data"].as_str().unwrap_or_default().as_bytes())?;
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        Ok(std::fs::write(path, picture).map_err(|error| format!("{}: {error}", path.display()))?)
    }

    async fn emulate(&self, Screen { width, height, is_dark, has_scripts }: Screen) -> crate::Result<()> {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        let scheme = if is_dark { "dark" } else { "light" };
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        for (command, parameters) in [
            ("setDeviceMetricsOverride", size),
            ("setEmulatedMedia", media),
            ("setScriptExecutionDisabled", json!({ "value": !has_scripts })),
            // Keys reach the page as if its window was the one in front.
            ("setFocusEmulationEnabled", json!({ "enabled": true })),
        ] {
            self.devtools(&format!("Emulation.{command}"), &parameters).await?;
        }
        Ok(())
    }

    /// The path of an element at the driver.
    async fn find(&self, css: &str) -> crate::Result<String> {
        let found = self.send("element", &json!({ "using": "css selector", "value": css })).await?;
        let id = found[ELEMENT].as_str().ok_or_else(|| format!("no reference to {css}"))?;
        Ok(format!("element/{id}"))
    }

    async fn send(&self, command: &str, body: &Value) -> crate::Result<Value> {
        send(&self.http, &format!("{}/{command}", self.session), body).await
    }
}

impl Drop for Browser {
    /// Chromium does not end with its driver.
    fn drop(&mut self) {
        // The signal fails if it has ended already.
        let _ = kill_process(self.process, Signal::KILL);
    }
}

/// Sends a command to the driver, and returns its value.
async fn send(http: &Client, url: &str, body: &Value) -> crate::Result<Value> {
    let response = http.post(url).json(body).send().await?;
    let status = response.status();
    let mut answer: Value = response.json().await?;
    let value = answer.get_mut("value").map(Value::take).unwrap_or_default();
    if status.is_success() {
        return Ok(value);
    }
    let [error, message] = ["error", "message"].map(|key| value[key].as_str().unwrap_or_default());
    Err(format!("{error}: {message}").into())
}

/// What a new session requires: this program, its warnings, and time limits.
fn capabilities(program: &Path, further: &[String]) -> Value {
    let mut arguments = ARGUMENTS.to_vec();
    arguments.extend(further.iter().map(String::as_str));
    // Chromium cannot confine its own processes as root.
    if geteuid().is_root() {
        arguments.push("--no-sandbox");
    }
    let limit = WITHIN.as_secs() * 1_000;
    json!({ "capabilities": { "alwaysMatch": {
        "goog:chromeOptions": { "binary": program.to_string_lossy(), "args": arguments },
        "goog:loggingPrefs": { "browser": "WARNING" },
        "timeouts": { "pageLoad": limit, "script": limit },
    } } })
}

/// The port in the output of the driver, once it listens.
fn port_in(output: &str) -> Option<u16> {
    let port = |line: &str| {
        let (_, port) = line.split_once("was started successfully on port ")?;
        port.strip_suffix('.')?.parse().ok()
    };
    output.lines().find_map(port)
}

#[cfg(test)]
mod tests {
    use super::port_in;

    #[test]
    fn the_port_is_known_when_the_driver_listens() {
        let output = "Starting ChromeDriver 156.0.8078.159 on port 0\nOnly local connections are allowed.\n";
        assert_eq!(port_in(output), None);
        let started = format!("{output}ChromeDriver was started successfully on port 36357");
        assert_eq!(port_in(&started), None, "the line may be incomplete");
        assert_eq!(port_in(&format!("{started}.\n")), Some(36_357));
    }
}

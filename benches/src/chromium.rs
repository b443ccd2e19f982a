//! A page in headless Chromium, controlled over the DevTools protocol.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    time::Duration,
};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{net::TcpStream, time::sleep};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async, tungstenite::Message};

use crate::BenchResult;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The only page of a browser, which ends on drop.
pub(crate) struct Page {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    calls: u64,
    _browser: Browser,
}

struct Browser {
    process: Child,
    _profile: TempDir,
}

impl Page {
    /// Returns `None` if Chromium is not installed.
    pub(crate) async fn start() -> BenchResult<Option<Self>> {
        Self::start_with(&[]).await
    }

    /// Like [`Page::start`], with further flags for Chromium.
    pub(crate) async fn start_with(flags: &[String]) -> BenchResult<Option<Self>> {
        let profile = tempfile::tempdir()?;
        let process = Command::new("chromium")
            .args(["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run"])
            .args(["--disable-background-networking", "--disable-component-update"])
            .args(["--disable-sync", "--disable-quic", "--remote-debugging-port=0", "about:blank"])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .args(flags)
            .env("TMPDIR", profile.path())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn();
        let Ok(process) = process else { return Ok(None) };
        let mut browser = Browser { process, _profile: profile };
        let errors = browser.process.stderr.take().ok_or("no output")?;
        let mut lines = BufReader::new(errors).lines().map_while(Result::ok);
        let address = lines.find_map(|line| {
            Some(line.strip_prefix("DevTools listening on ws://")?.split_once('/')?.0.to_owned())
        });
        let address = address.ok_or("Chromium did not start")?;
        // Chromium would block if nobody read its stderr.
        std::thread::spawn(move || lines.count());
        let created = reqwest::Client::new().put(format!("http://{address}/json/new")).send();
        let target: Value = created.await?.json().await?;
        let url = target.get("webSocketDebuggerUrl").and_then(Value::as_str).ok_or("no page")?;
        Ok(Some(Self { socket: connect_async(url).await?.0, calls: 0, _browser: browser }))
    }

    /// Opens a URL, and waits until it has replaced the previous page.
    pub(crate) async fn open(&mut self, url: &str) -> BenchResult<()> {
        self.until("globalThis.leaving = true").await?;
        self.call("Page.navigate", json!({"url": url})).await?;
        self.until("!globalThis.leaving").await
    }

    /// Signs in as `admin` at the URL of a server.
    pub(crate) async fn sign_in(&mut self, server: &str, password: &str) -> BenchResult<()> {
        self.open(&format!("{server}/sign-in")).await?;
        let credentials = json!({"user": "admin", "password": password}).to_string();
        let sign_in = format!(
            "fetch('/api/v1/sign-in', {{method: 'POST', headers: {{'content-type': 'application/json'}}, body: {credentials:?}}})"
        );
        self.until(&format!("{sign_in}.then((response) => response.ok)")).await
    }

    /// Waits for an element, and clicks its middle.
    pub(crate) async fn click(&mut self, selector: &str) -> BenchResult<()> {
        let element = format!("document.querySelector({selector:?})");
        self.until(&element).await?;
        let middle = format!(
            "((box) => [box.x + box.width / 2, box.y + box.height / 2])({element}.getBoundingClientRect())"
        );
        let evaluation = json!({"expression": middle, "returnByValue": true});
        let response = self.call("Runtime.evaluate", evaluation).await?;
        let [x, y] = [0, 1].map(|n| response.pointer(&format!("/result/result/value/{n}")));
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({"type": kind, "x": x, "y": y, "button": "left", "clickCount": 1});
            self.call("Input.dispatchMouseEvent", event).await?;
        }
        Ok(())
    }

    /// Waits until a JavaScript expression is true. It may be a promise.
    pub(crate) async fn until(&mut self, expression: &str) -> BenchResult<()> {
        let expression = format!("Promise.resolve({expression}).then(Boolean)");
        let evaluation = json!({"expression": expression, "awaitPromise": true});
        loop {
            // The browser responds with an error while another page is loading.
            let response = self.call("Runtime.evaluate", evaluation.clone()).await?;
            if response.pointer("/result/result/value") == Some(&Value::Bool(true)) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn call(&mut self, method: &str, parameters: Value) -> BenchResult<Value> {
        self.calls += 1;
        let call = json!({"id": self.calls, "method": method, "params": parameters});
        self.socket.send(Message::text(call.to_string())).await?;
        loop {
            let message = self.socket.next().await.ok_or("Chromium has ended")??;
            let response: Value = serde_json::from_slice(&message.into_data()).unwrap_or_default();
            if response.get("id").and_then(Value::as_u64) == Some(self.calls) {
                return Ok(response);
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

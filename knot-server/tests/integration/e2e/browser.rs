//! Tests of the web pages in a real browser: Chromium, controlled over the DevTools protocol.

use std::{sync::Arc, time::Instant};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async, tungstenite::Message};

use self::chromium::Chromium;
use knot_test_support::{
    commands::succeeded,
    dev::DevCluster,
    files::path,
    programs::knot_server,
    wait::{TIMEOUT, pause},
};

/// One page of a headless browser, with cookies, storage and permissions of its own.
pub(crate) struct Browser {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// The id of the browser context. Chromium closes the context when the socket is closed.
    context: Value,
    session: String,
    calls: u64,
    _chromium: Arc<Chromium>,
}

impl Browser {
    /// Opens a page in the Chromium that tests share. If it is not installed, returns `None`, or panics in CI.
    pub(crate) async fn start() -> Option<Self> {
        Some(Self::open_in(Chromium::shared()?).await)
    }

    /// Like [`Browser::start`], in a Chromium of its own with further arguments.
    pub(crate) async fn start_with(arguments: &[&str]) -> Option<Self> {
        Some(Self::open_in(Arc::new(Chromium::start(arguments)?)).await)
    }

    async fn open_in(chromium: Arc<Chromium>) -> Self {
        let (socket, _) = connect_async(&chromium.url).await.unwrap();
        let (context, session) = (Value::Null, String::new());
        let mut browser = Self { socket, context, session, calls: 0, _chromium: chromium };
        let created = browser.call("Target.createBrowserContext", json!({"disposeOnDetach": true}));
        browser.context = created.await["browserContextId"].clone();
        let page = json!({"url": "about:blank", "browserContextId": browser.context});
        let target = browser.call("Target.createTarget", page).await;
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let attached = browser.call("Target.attachToTarget", attach).await;
        browser.session = attached["sessionId"].as_str().unwrap().to_owned();
        browser
    }

    pub(crate) async fn call(&mut self, method: &str, parameters: Value) -> Value {
        let response = timeout(TIMEOUT, self.attempt(method, parameters)).await;
        let response = response.unwrap_or_else(|_| panic!("{method}: no response"));
        response.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    async fn attempt(&mut self, method: &str, parameters: Value) -> Result<Value, Value> {
        self.calls += 1;
        let mut call = json!({"id": self.calls, "method": method, "params": parameters});
        if !self.session.is_empty() {
            call["sessionId"] = json!(self.session);
        }
        self.socket.send(Message::text(call.to_string())).await.unwrap();
        loop {
            let Message::Text(text) = self.socket.next().await.unwrap().unwrap() else { continue };
            let response: Value = serde_json::from_str(&text).unwrap();
            if response["params"]["type"] == "beforeunload" {
                let leave = json!({"id": 0, "sessionId": self.session, "method": "Page.handleJavaScriptDialog", "params": {"accept": true}});
                self.socket.send(Message::text(leave.to_string())).await.unwrap();
            } else if response["id"] == self.calls {
                let error = &response["error"];
                return if error.is_null() {
                    Ok(response["result"].clone())
                } else {
                    Err(error.clone())
                };
            }
        }
    }

    /// Opens a URL, and waits until it has replaced the previous page.
    pub(crate) async fn open(&mut self, url: &str) {
        self.until("globalThis.leaving = true").await;
        self.call("Page.navigate", json!({"url": url})).await;
        self.until("!globalThis.leaving").await;
    }

    /// Evaluates a JavaScript expression in the page.
    pub(crate) async fn value(&mut self, expression: &str) -> Value {
        self.call("Runtime.evaluate", evaluate(expression)).await["result"]["value"].clone()
    }

    /// Waits until a JavaScript expression is true in the page. It may be a promise.
    pub(crate) async fn until(&mut self, expression: &str) {
        let started = Instant::now();
        let poll = async {
            // The browser responds with an error while another page is loading.
            let evaluation = evaluate(&format!("Promise.resolve({expression}).then(Boolean)"));
            let is_true = |response: Result<Value, Value>| {
                response.is_ok_and(|response| response["result"]["value"] == true)
            };
            while !is_true(self.attempt("Runtime.evaluate", evaluation.clone()).await) {
                tokio::time::sleep(pause(started)).await;
            }
        };
        let succeeded = timeout(TIMEOUT, poll).await.is_ok();
        if !succeeded {
            let page = self.value("location.href + '\\n' + document.body?.innerText").await;
            panic!("timed out waiting for `{expression}` on the page:\n{page}");
        }
    }

    /// Types into the page's terminal.
    pub(crate) async fn type_text(&mut self, text: &str) {
        self.value("document.querySelector('.xterm-helper-textarea').focus()").await;
        self.write(text).await;
    }

    /// Types a line into the page's terminal, then Enter.
    pub(crate) async fn type_line(&mut self, text: &str) {
        self.type_text(text).await;
        self.press_enter().await;
    }

    pub(crate) async fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({"text": text})).await;
    }

    pub(crate) async fn press_enter(&mut self) {
        for kind in ["keyDown", "keyUp"] {
            let key = json!({"type": kind, "key": "Enter", "code": "Enter", "text": "\r", "windowsVirtualKeyCode": 13});
            self.call("Input.dispatchKeyEvent", key).await;
        }
    }

    /// Waits until a control exists, the page's modules have run, and its form has been sent. Returns
    /// a JavaScript expression for it.
    async fn control(&mut self, selector: &str) -> String {
        let element = format!("document.querySelector({selector:?})");
        let is_sending = format!("{element}.form?.querySelector('[aria-busy=true]')");
        self.until(&format!("{element} && document.readyState === 'complete' && !{is_sending}"))
            .await;
        element
    }

    pub(crate) async fn fill(&mut self, selector: &str, text: &str) {
        let field = self.control(selector).await;
        self.value(&format!("{field}.focus()")).await;
        self.write(text).await;
    }

    /// Types over the text of a field.
    pub(crate) async fn replace(&mut self, selector: &str, text: &str) {
        let field = self.control(selector).await;
        self.value(&format!("{field}.select()")).await;
        self.fill(selector, text).await;
    }

    pub(crate) async fn click(&mut self, selector: &str) {
        let control = self.control(selector).await;
        self.value(&format!("{control}.click()")).await;
    }

    /// Waits until the page has an element for `selector`, and its modules have run.
    pub(crate) async fn loaded(&mut self, selector: &str) {
        let element = format!("document.querySelector({selector:?})");
        self.until(&format!("{element} && document.readyState === 'complete'")).await;
    }

    /// Opens a page of the cluster, and signs in as `admin`.
    pub(crate) async fn sign_in(&mut self, cluster: &DevCluster, url: &str) {
        self.sign_in_as(url, "admin", cluster.password()).await;
    }

    /// Opens a page, and signs in with a password.
    pub(crate) async fn sign_in_as(&mut self, url: &str, user: &str, password: &str) {
        self.open(url).await;
        self.loaded("input[type=password]").await;
        self.fill("input[name=user]", user).await;
        self.fill("input[name=password]", password).await;
        self.click("form button[type=submit]").await;
        self.until("document.querySelector('#live') && !document.querySelector('#sign-in')").await;
    }
}

fn evaluate(expression: &str) -> Value {
    json!({"expression": expression, "awaitPromise": true, "returnByValue": true})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_space_appears_in_the_browser_and_its_terminal_works() {
    let Some(mut browser) = Browser::start().await else { return };
    let cluster = DevCluster::start(3);

    // The browser is signed in to the first server.
    browser.sign_in(&cluster, cluster.url(1)).await;

    // A space that `knot` creates through the second server appears without a reload.
    let create = ["space", "create", "dev", "--template", "shell", "--start"];
    let created = cluster.json(2, &create);
    let row = format!("[data-space='{}']", created["id"].as_str().unwrap());
    browser
        .until(&format!("document.querySelector(\"{row}\")?.dataset.observed === 'running'"))
        .await;

    // The session is valid on the third server too, and the terminal there reaches the space.
    cluster.wait_for_space("dev");
    let terminal = format!(
        "{}/spaces/{}/terminal?renderer=dom",
        cluster.url(3),
        created["id"].as_str().unwrap()
    );
    browser.open(&terminal).await;
    browser.until("document.documentElement.dataset.state === 'connected'").await;
    browser.type_text("echo sum $((20 + 22))").await;
    browser.press_enter().await;
    browser.until("document.querySelector('.xterm-rows').innerText.includes('sum 42')").await;
    browser.write("exit").await;
    browser.press_enter().await;
    browser.until("document.documentElement.dataset.state === 'ended'").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_space_can_be_created_edited_and_shared_in_the_browser() {
    let Some(mut browser) = Browser::start().await else { return };
    let cluster = DevCluster::start(1);
    cluster.apply(
        1,
        "name: lab\nplatform: local\nparameters:\n  branch: {pattern: '[a-z]+', required: true}\n  \
         size: {type: choice, choices: [small, large], default: small}\n",
    );
    succeeded(knot_server(&["admin", "anna", "--data", path(&cluster.data(1))]));
    let url = |path: &str| format!("{}{path}", cluster.url(1));

    // An invalid value is reported at its field, and the other input is kept.
    browser.sign_in(&cluster, &url("/spaces/new?template=lab")).await;
    browser.loaded("[name='parameters/branch']").await;
    browser.replace("#name", "web").await;
    browser.fill("[name='parameters/branch']", "Main").await;
    browser.click("[name=start]").await;
    browser.click("form .primary").await;
    let field = "document.querySelector(\"[data-field='parameters/branch']\")";
    browser.until(&format!("{field}.querySelector('[data-refusal]')")).await;
    browser.until(&format!("{field}.querySelector('input') === document.activeElement")).await;
    browser.value("document.activeElement.select()").await;
    browser.write("main").await;
    browser.click("form .primary").await;
    browser.loaded("#title").await;
    let created = cluster.json(1, &["space", "show", "web"]);
    assert_eq!(created["parameters"], json!({"branch": "main"}));
    assert_eq!(created["desired"], "stopped");

    // Changes to a parameter, the note and the shares are saved without a reload.
    browser.open(&url("/spaces/web/settings")).await;
    browser.loaded("#note").await;
    browser.value("document.querySelector(\"[name='parameters/size']\").value = 'large'").await;
    browser.click("#parameters button").await;
    browser.until("document.querySelector('#said').innerText.includes('next start')").await;
    browser.fill("#note", "mind the gap").await;
    browser.click("#settings button").await;
    browser.until("note.defaultValue === 'mind the gap'").await;
    browser.open(&url("/spaces/web/sharing")).await;
    browser.loaded("#share-user").await;
    browser.fill("#share-user", "nobody").await;
    browser.click("form:has(#share-user) button").await;
    browser.until("document.querySelector('#sharing .error')?.innerText.includes('nobody')").await;
    browser.value("document.querySelector('#share-user').select()").await;
    browser.fill("#share-user", "anna").await;
    browser.click("form:has(#share-user) button").await;
    browser.until("document.querySelector('#sharing ul')?.innerText.includes('anna')").await;
    let space = cluster.json(1, &["space", "show", "web"]);
    assert_eq!(space["parameters"], json!({"branch": "main", "size": "large"}));
    assert_eq!((&space["note"], &space["shares"]), (&json!("mind the gap"), &json!(["anna"])));

    // Changes by other users appear too, and unsaved input stays.
    browser.until("!document.querySelector('[aria-busy=true]')").await;
    browser.fill("#share-user", "half a sent").await;
    cluster.knot(1, &["space", "unshare", "web", "anna"]);
    browser.until("!document.querySelector('#sharing ul')").await;
    browser.until("document.querySelector('#share-user').value === 'half a sent'").await;

    // After deleting the space on its page, the browser shows the list.
    browser.click("[data-verb=delete]").await;
    browser.until("document.querySelector('#delete').open").await;
    browser.click("#delete [value=go]").await;
    browser.until("location.pathname === '/'").await;
}

mod actions;
mod chromium;
pub(crate) mod display;
mod netlink;
mod ports;
mod space;

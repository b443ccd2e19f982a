//! User input other than text: single keys, the mouse, the clipboard, passkeys and other windows.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::Browser;
use knot_test_support::wait::TIMEOUT;

/// Pause between two checks of the page.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A distance greater than the width of a letter on the terminal, in pixels.
const LETTER_WIDTH: f64 = 12.0;

impl Browser {
    /// Grants the page access to the clipboard, as a user would when asked.
    pub(crate) async fn allow_clipboard(&mut self) {
        // `Browser.grantPermissions` would revoke all other permissions, including cookies.
        for name in ["clipboard-read", "clipboard-write"] {
            let permission = json!({
                "permission": {"name": name}, "setting": "granted", "browserContextId": self.context
            });
            self.call_browser("Browser.setPermission", permission).await;
        }
        self.call("Emulation.setFocusEmulationEnabled", json!({"enabled": true})).await;
    }

    /// Adds a device for passkeys, whose user confirms every request.
    pub(crate) async fn add_authenticator(&mut self) {
        let options = json!({
            "protocol": "ctap2", "transport": "internal", "hasResidentKey": true,
            "hasUserVerification": true, "isUserVerified": true,
        });
        self.call("Emulation.setFocusEmulationEnabled", json!({"enabled": true})).await;
        self.call("WebAuthn.enable", json!({})).await;
        self.call("WebAuthn.addVirtualAuthenticator", json!({"options": options})).await;
    }

    /// Deletes all cookies, as if the user had opened another browser.
    pub(crate) async fn clear_cookies(&mut self) {
        self.call("Network.clearBrowserCookies", json!({})).await;
    }

    /// Moves the mouse over the left end of an element until `condition` is true in the page, then
    /// clicks there.
    pub(crate) async fn click_when(&mut self, element: &str, condition: &str) {
        let position = format!(
            "(() => {{ const at = ({element}).getBoundingClientRect(); \
             return [at.left + 20, at.top + at.height / 2, at.bottom + at.height]; }})()"
        );
        let (started, mut x, mut y) = (Instant::now(), 0.0, 0.0);
        // After a redraw, the terminal looks for links again only when the mouse comes from another
        // line to another letter.
        for step in 0.. {
            let point = self.value(&position).await;
            x = point[0].as_f64().unwrap() + f64::from(step % 2) * LETTER_WIDTH;
            y = point[1].as_f64().unwrap();
            self.mouse("mouseMoved", x, point[2].as_f64().unwrap()).await;
            self.mouse("mouseMoved", x, y).await;
            if self.value(condition).await == true {
                break;
            }
            assert!(
                started.elapsed() < TIMEOUT,
                "timed out with the mouse over the element, waiting for: {condition}"
            );
            sleep(POLL_INTERVAL).await;
        }
        self.mouse("mousePressed", x, y).await;
        self.mouse("mouseReleased", x, y).await;
    }

    /// Presses keys one after another. Each is named as in `KeyboardEvent.key`, and `^` before it
    /// holds Ctrl.
    pub(crate) async fn press_keys(&mut self, keys: &str) {
        for key in keys.split(' ') {
            let (key, modifiers) = key.strip_prefix('^').map_or((key, 0), |key| (key, 2));
            let code = match key {
                "Tab" => 9,
                "Escape" => 27,
                _ => 0,
            };
            let event = json!({
                "type": "rawKeyDown", "key": key, "modifiers": modifiers, "windowsVirtualKeyCode": code,
            });
            self.call("Input.dispatchKeyEvent", event).await;
        }
    }

    /// Returns the middle of an element.
    pub(crate) async fn middle(&mut self, selector: &str) -> Value {
        let area = format!("document.querySelector({selector:?}).getBoundingClientRect()");
        self.value(&format!("((at) => [at.x + at.width / 2, at.y + at.height / 2])({area})")).await
    }

    /// Clicks at a point. With a `count` of 2, this is the second click of a double click.
    pub(crate) async fn click_at(&mut self, point: &Value, count: u32) {
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({
                "type": kind, "x": point[0], "y": point[1], "button": "left", "clickCount": count,
            });
            self.call("Input.dispatchMouseEvent", event).await;
        }
    }

    async fn mouse(&mut self, kind: &str, x: f64, y: f64) {
        let button = if kind == "mouseMoved" { "none" } else { "left" };
        let event = json!({"type": kind, "x": x, "y": y, "button": button, "clickCount": 1});
        self.call("Input.dispatchMouseEvent", event).await;
    }

    /// Waits until a window shows this URL, and closes it.
    pub(crate) async fn close_window(&mut self, url: &str) {
        let find_window = async {
            loop {
                let targets = self.call_browser("Target.getTargets", json!({})).await;
                let mut all = targets["targetInfos"].as_array().unwrap().iter();
                let is_own = |target: &Value| target["browserContextId"] == self.context;
                if let Some(target) = all.find(|target| is_own(target) && target["url"] == url) {
                    return target["targetId"].clone();
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let found = timeout(TIMEOUT, find_window).await;
        let window = found.unwrap_or_else(|_| panic!("no window shows {url}"));
        self.call_browser("Target.closeTarget", json!({"targetId": window})).await;
        self.call("Page.bringToFront", json!({})).await;
    }

    /// Calls a method of the browser, not of the page.
    async fn call_browser(&mut self, method: &str, parameters: Value) -> Value {
        let session = std::mem::take(&mut self.session);
        let response = self.call(method, parameters).await;
        self.session = session;
        response
    }
}

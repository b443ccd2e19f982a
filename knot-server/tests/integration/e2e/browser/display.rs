//! How the browser shows a page: its width, its colours, and screenshots.

use std::{fs, path::Path};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

use super::Browser;

/// JavaScript expression: whether the page is wider than its window.
pub(crate) const TOO_WIDE: &str =
    "document.documentElement.scrollWidth > document.documentElement.clientWidth";

impl Browser {
    /// Sets the width of the window.
    pub(crate) async fn set_width(&mut self, width: u32) {
        let metrics =
            json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", metrics).await;
        self.call("Emulation.setScrollbarsHidden", json!({"hidden": true})).await;
    }

    /// Sets the system's colour scheme, `light` or `dark`. Colours change without a transition.
    pub(crate) async fn set_colours(&mut self, scheme: &str) {
        let features = json!([
            {"name": "prefers-color-scheme", "value": scheme},
            {"name": "prefers-reduced-motion", "value": "reduce"},
        ]);
        self.call("Emulation.setEmulatedMedia", json!({"features": features})).await;
    }

    /// Writes a screenshot to `target/tmp/screenshots`.
    pub(crate) async fn screenshot(&mut self, name: &str) {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("screenshots");
        let picture = self.call("Page.captureScreenshot", json!({"optimizeForSpeed": true})).await;
        let picture = BASE64_STANDARD.decode(picture["data"].as_str().unwrap()).unwrap();
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(name), picture).unwrap();
    }
}

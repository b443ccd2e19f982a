//! The process of a headless Chromium.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{Arc, Weak},
};

use knot_test_support::{budget, engine::have, wait::bounded};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::netlink::without_netlink;

const PROGRAMS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

/// A running Chromium. It is killed on drop.
pub(super) struct Chromium {
    /// The address of the DevTools protocol.
    pub(super) url: String,
    process: Child,
    _profile: TempDir,
}

impl Chromium {
    /// Returns the Chromium that concurrent tests share in this thread's network namespace.
    pub(super) fn shared() -> Option<Arc<Self>> {
        static RUNNING: Mutex<Vec<(PathBuf, Weak<Chromium>)>> = Mutex::new(Vec::new());
        budget::take_browser();
        let network = fs::read_link("/proc/thread-self/ns/net").unwrap_or_default();
        let mut running = RUNNING.lock();
        let on_network = running.iter().filter(|(other, _)| *other == network);
        if let Some(chromium) = on_network.filter_map(|(_, chromium)| chromium.upgrade()).next() {
            return Some(chromium);
        }
        let chromium = Arc::new(Self::start(&[])?);
        running.push((network, Arc::downgrade(&chromium)));
        Some(chromium)
    }

    /// Starts Chromium with further arguments. If it is not installed, returns `None`, or panics in CI.
    pub(super) fn start(arguments: &[&str]) -> Option<Self> {
        budget::take_browser();
        let profile = tempfile::tempdir().unwrap();
        let start = |program| {
            Command::new(program)
                .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic"])
                .args(["--no-first-run", "--disable-background-networking", "--disable-sync"])
                .args(["--disable-component-update", "--window-size=1280,800"])
                // These draw the browser's own controls, and double the CPU time of a start.
                .arg("--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,PreloadTopChromeWebUI")
                .args(arguments)
                .args(["--remote-debugging-port=0", "--no-startup-window"])
                .arg(format!("--user-data-dir={}", profile.path().display()))
                // A killed Chromium leaves its temporary files behind.
                .env("TMPDIR", profile.path())
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
        };
        let process = without_netlink(|| PROGRAMS.iter().find_map(|program| start(program).ok()));
        have("Chromium", process.is_some());
        let mut process = process?;
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let url = bounded(process.id(), || {
            lines.find_map(|line| {
                line.unwrap().strip_prefix("DevTools listening on ").map(str::to_owned)
            })
        });
        // Chromium would block if nobody read its stderr.
        std::thread::spawn(move || lines.count());
        Some(Self { url: url.expect("Chromium did not start"), process, _profile: profile })
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

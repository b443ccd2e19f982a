//! Sets up a cluster with a space, and a browser that shows a terminal of it.

use knot_test_support::dev::DevCluster;

use crate::e2e::browser::Browser;

/// JavaScript expression for the text on the terminal, without white space.
pub(super) const SCREEN: &str =
    "document.querySelector('.xterm-rows').innerText.replace(/\\s/g, '')";
pub(super) const CONNECTED: &str = "document.documentElement.dataset.state === 'connected'";
pub(super) const ENDED: &str = "document.documentElement.dataset.state === 'ended'";

pub(super) fn shows(text: &str) -> String {
    format!("{SCREEN}.includes('{text}')")
}

/// A browser that shows a new terminal of the space `dev`.
pub(super) struct TerminalPage {
    pub(super) browser: Browser,
    pub(super) cluster: DevCluster,
    /// URL of the page, without the parameter that selects the terminal.
    pub(super) page_url: String,
}

impl TerminalPage {
    /// Starts a cluster of one server. Returns `None` if no browser is installed.
    pub(super) async fn on_one_server() -> Option<Self> {
        let browser = Browser::start().await?;
        let cluster = DevCluster::start(1);
        let url = cluster.url(1).to_owned();
        Some(Self::open(browser, cluster, &url).await)
    }

    /// Signs in through `url`, and opens a terminal of a new space whose home is the first server.
    pub(super) async fn open(mut browser: Browser, cluster: DevCluster, url: &str) -> Self {
        browser.sign_in(&cluster, url).await;
        let home = cluster.name(1);
        let create = ["space", "create", "dev", "--template", "shell", "--start", "--server", home];
        let space = cluster.json(1, &create)["id"].as_str().unwrap().to_owned();
        cluster.wait_for_space("dev");
        let page_url = format!("{url}/spaces/{space}/terminal");
        browser.open(&format!("{page_url}?renderer=dom")).await;
        browser.until(CONNECTED).await;
        browser.until("location.search.includes('terminal=')").await;
        Self { browser, cluster, page_url }
    }
}

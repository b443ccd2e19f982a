//! Tests of which shell the terminal page opens, and of its tabs and splits.

use super::hosts::{CONNECTED, Hosts};
use crate::e2e::browser::Browser;

async fn reload(browser: &mut Browser) {
    let address = browser.value("location.href").await;
    browser.open(address.as_str().unwrap()).await;
}

#[test]
#[ignore = "slow"]
fn the_page_returns_to_the_users_last_shell() {
    let hosts = Hosts::start(1);
    let (Some(mut browser), Some(mut other)) = (hosts.browser(), hosts.browser()) else { return };
    let page = format!("{}/spaces/{}/terminal", hosts.url(0), hosts.space());
    let password = hosts.cluster.servers[0].succeed(&["admin", "tomas"]);
    hosts.cluster.block_on(async {
        // Two windows that open at once, as after a double click, share one shell.
        tokio::join!(browser.open(&page), other.open(&page));
        tokio::join!(browser.until(CONNECTED), other.until(CONNECTED));
        browser.has_layout(1, 1, 1).await;

        // A shell that has ended is not opened again.
        browser.run_in_pane("exit").await;
        browser.until("document.documentElement.dataset.state === 'ended'").await;
        browser.open(&page).await;
        browser.has_layout(1, 1, 1).await;

        browser.open(&format!("{page}?new")).await;
        browser.has_layout(2, 1, 2).await;
        browser.run_in_pane("echo sec''ond").await;
        browser.pane_shows("second").await;
        reload(&mut browser).await;
        browser.has_layout(2, 1, 2).await;
        other.open(&page).await;
        other.pane_shows("second").await;

        // Another user sees these shells as tabs, but gets a new one.
        other.clear_cookies().await;
        other.sign_in_as(&hosts.url(0), "tomas", password.trim()).await;
        other.open(&page).await;
        other.has_layout(3, 1, 3).await;
    });
}

#[test]
#[ignore = "slow"]
fn tabs_and_splits_survive_a_reload() {
    let hosts = Hosts::start(1);
    let Some(mut browser) = hosts.browser() else { return };
    let page = format!("{}/spaces/{}/terminal", hosts.url(0), hosts.space());
    hosts.cluster.block_on(async {
        browser.open(&page).await;
        browser.until(CONNECTED).await;
        browser.run_in_pane("until [ -e go ]; do sleep 0.1; done; echo le''ft").await;
        browser.press_alt("KeyD").await;
        browser.run_in_pane("echo ri''ght").await;
        browser.press_alt("KeyT").await;
        browser.has_layout(2, 1, 3).await;
        browser.run_in_pane("touch go").await;
        browser.until("!document.querySelector('#tabs .badge').hidden").await;
        browser.press_alt("Digit1").await;
        browser.pane_shows("right").await;

        reload(&mut browser).await;
        browser.has_layout(2, 2, 3).await;
        browser.pane_shows("right").await;
        browser.press_alt("Digit1").await;
        browser.pane_shows("left").await;

        // The page returns to the shell that was used last, not to the newest one.
        browser.open(&page).await;
        browser.pane_shows("left").await;
        browser.run_in_pane("exit").await;
        browser.pane_shows("right").await;
        browser.has_layout(2, 1, 2).await;
    });
}

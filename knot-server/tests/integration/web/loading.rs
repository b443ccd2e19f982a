//! Pages whose scripts and style sheets arrive late, or never.

use knot_server_http::html::static_url;
use knot_test_support::dev::DevCluster;
use serde_json::json;

use crate::e2e::browser::Browser;

const WARNS: &str = "document.querySelector('#not-loaded').checkVisibility()";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_form_waits_for_its_script_or_the_page_says_what_to_do() {
    let Some(browser) = &mut Browser::start().await else { return };
    let cluster = DevCluster::start(1);
    browser.call("Network.enable", json!({})).await;
    browser.call("Network.setCacheDisabled", json!({"cacheDisabled": true})).await;

    // An import never arrives, and then no script at all.
    for blocked in ["*/sign-in-form.js", "*.js"] {
        browser.call("Network.setBlockedURLs", json!({"urls": [blocked]})).await;
        submit(browser, &cluster).await;
        browser.until(WARNS).await;
        assert_eq!(browser.value("document.forms[0].password.value").await, cluster.password());
    }

    // The script is late. The second time, the first attempts fail too, also on the next page.
    let first = ["api.js", "style.css"].map(|name| format!("*{}", static_url(name)));
    for blocked in [json!([]), json!(first)] {
        browser.call("Network.setBlockedURLs", json!({"urls": blocked})).await;
        browser.call("Fetch.enable", json!({"patterns": [{"urlPattern": "*/sign-in.js"}]})).await;
        submit(browser, &cluster).await;
        browser.call("Fetch.disable", json!({})).await;
        browser.until(&format!("document.querySelector('#sign-out') && !{WARNS}")).await;
        browser.click("#sign-out button").await;
        browser.loaded("#sign-in").await;
    }
}

/// Fills in the sign-in form and presses Enter, without waiting for the page's scripts.
async fn submit(browser: &mut Browser, cluster: &DevCluster) {
    browser.open(cluster.url(1)).await;
    browser
        .until("document.activeElement.id === 'name' && document.readyState !== 'loading'")
        .await;
    browser.write("admin").await;
    browser.value("document.forms[0].password.focus()").await;
    browser.write(cluster.password()).await;
    browser.press_enter().await;
}

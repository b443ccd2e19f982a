//! Erasing a deleted user in the browser.

use knot_test_support::dev::DevCluster;

use crate::e2e::browser::Browser;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_deleted_user_is_erased_after_a_question() {
    let Some(mut browser) = Browser::start().await else { return };
    let cluster = DevCluster::start(1);
    cluster.knot(1, &["user", "create", "anna"]);
    cluster.knot(1, &["user", "delete", "anna"]);
    browser.sign_in(&cluster, &format!("{}/deleted", cluster.url(1))).await;
    browser.loaded("[data-ask=ask-erase] button").await;
    browser.set_colours("dark").await;
    browser.set_width(390).await;
    browser.screenshot("deleted-dark-phone.png").await;
    browser.click("[data-ask=ask-erase] button").await;
    browser.loaded("#ask-erase[open]").await;
    browser.screenshot("erase.png").await;
    browser.click("#ask-erase [value=go]").await;
    browser.loaded("#deleted .empty").await;
    assert!(!cluster.knot(1, &["undelete"]).contains("anna"));
}

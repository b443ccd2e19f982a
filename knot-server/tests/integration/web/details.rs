//! What pages say to a user: remedies, logs, messages of forms and the palette, also on a phone.

use knot_test_support::dev::DevCluster;

use super::templates::page_shows;
use crate::e2e::browser::Browser;

const TEMPLATE: &str = "name: app\nplatform: local\nreadme: Keep files in **work**.\n\
    parameters: {status: {default: '0'}, token: {type: secret}}\nstartup_script: |\n  \
    printf 'cr\\rover\\n'; echo no such package >&2; exit ${{ .param.status }}\n";

/// Returns a JavaScript expression: the texts of some elements.
fn texts(selector: &str) -> String {
    format!(
        "[...document.querySelectorAll({selector:?})].map((one) => one.innerText.trim()).join()"
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn pages_say_what_is_known_and_what_to_do() {
    let Some(browser) = &mut Browser::start().await else { return };
    let cluster = DevCluster::start(1);
    cluster.apply(1, TEMPLATE);
    for command in [
        "space create broken --template app --param status=3 --start --wait=false",
        "space create fresh --template app --param token=hunter2",
        "user create dev",
        "user disable dev",
    ] {
        cluster.knot(1, command);
    }
    let url = |path: &str| format!("{}{path}", cluster.url(1));

    browser.sign_in(&cluster, &url("/spaces/broken")).await;
    browser.loaded("#failure [href$='#parameters']").await;
    page_shows(browser, "#log", "no such package").await;
    let log = browser.value("document.querySelector('#log pre').innerText").await;
    assert_eq!(log.as_str().unwrap().matches("no such package").count(), 1, "{log}");
    assert!(log.as_str().unwrap().contains("\nover\n"), "{log}");
    let errors = browser.value(&texts("#log .e")).await.to_string();
    assert!(errors.contains("startup script failed: exited with status 3"), "{errors}");
    browser
        .until("/^\\d\\d:\\d\\d:\\d\\d \\w/.test(document.querySelector('#log .line').innerText)")
        .await;
    browser.open(&url("/spaces/broken/logs")).await;
    browser.until(&format!("{}.split(',').includes('over')", texts("[data-log] > span"))).await;

    browser.open(&url("/spaces/fresh")).await;
    page_shows(browser, "#readme strong", "work").await;
    page_shows(browser, "#parameters", "Secret").await;

    browser.set_width(390).await;
    browser.open(&url("/")).await;
    browser.loaded("[data-name=fresh]:not(:has(time))").await;
    browser.until("!filter.checkVisibility()").await;
    browser.click(".unfold").await;
    browser.until("filter.checkVisibility()").await;

    browser.press_keys("^k").await;
    for (typed, command) in
        [("add server", "Add server"), ("token", "Create API token"), ("invite", "Invite user")]
    {
        browser.replace("#palette input", typed).await;
        page_shows(browser, "#palette [aria-selected=true]", command).await;
    }
    browser.press_keys("Enter").await;
    browser.loaded("#invite:popover-open #name:focus").await;
    assert_eq!(browser.value(&texts("#users .badge")).await, "Disabled");
    browser.write("no name").await;
    browser.press_enter().await;
    page_shows(browser, "#invite .error", "Use 1 to 63 letters").await;

    let invited = cluster.knot(1, &["user", "create", "bert"]);
    browser.open(invited.split_whitespace().find(|word| word.starts_with("http")).unwrap()).await;
    browser.loaded("#password").await;
    page_shows(browser, "#invitation", "At least 8 characters.").await;
    for field in ["#password", "#repeated"] {
        browser.fill(field, "short").await;
    }
    browser.click("#invitation button").await;
    page_shows(browser, "#problem", "Use at least 8 characters.").await;
}

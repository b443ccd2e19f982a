//! The pages of templates: the editor, concurrent edits, revisions and the rolling update.

use knot_test_support::{cluster::TestCluster, wait::eventually};
use serde_json::json;

use crate::{
    api::fixture::{Cluster, PASSWORD, start_server},
    e2e::browser::Browser,
};

const EDITOR: &str = "document.querySelector('#editor').shadowRoot";
const FILE: &str = "name: lab\nplatform: local\nany_port: true\nmemory: 1g\n";

/// Waits until an element of the page contains a text.
pub(super) async fn page_shows(browser: &mut Browser, selector: &str, text: &str) {
    browser
        .until(&format!("document.querySelector({selector:?}).innerText.includes({text:?})"))
        .await;
}

/// Waits until an element of the editor contains a text.
pub(super) async fn editor_shows(browser: &mut Browser, selector: &str, text: &str) {
    browser
        .until(&format!("{EDITOR}.querySelector({selector:?}).innerText.includes({text:?})"))
        .await;
}

/// Replaces the text in the editor: selects all of it, and pastes.
pub(super) async fn paste(browser: &mut Browser, file: &str) {
    browser.until(&format!("{EDITOR}.querySelector('.cm-content:not([aria-readonly])')")).await;
    let script = format!(
        "{{ const content = {EDITOR}.querySelector('.cm-content'), clipboardData = new DataTransfer();
            clipboardData.setData('text/plain', {file:?});
            content.focus();
            content.dispatchEvent(new KeyboardEvent('keydown', {{key: 'a', ctrlKey: true}}));
            content.dispatchEvent(new ClipboardEvent('paste', {{clipboardData}})); }}"
    );
    browser.value(&script).await;
}

pub(super) async fn wait_until_saved(browser: &mut Browser) {
    browser.until("document.querySelector('#discard:disabled + #save:not([aria-busy])')").await;
}

pub(super) async fn save(browser: &mut Browser) {
    browser.click("#save").await;
    wait_until_saved(browser).await;
}

/// Creates an admin on a server, and opens a page of that server in a browser of this admin.
fn visit(cluster: &TestCluster, n: usize, user: &str, path: &str) -> Option<Browser> {
    let password = cluster.servers[n].succeed(&["admin", user]);
    let mut browser = cluster.block_on(Browser::start())?;
    let url = format!("http://{}{path}", cluster.http(n));
    cluster.block_on(browser.sign_in_as(&url, user, password.trim()));
    Some(browser)
}

#[test]
#[ignore = "slow"]
fn edits_through_two_servers_merge_or_clash() {
    let cluster = TestCluster::start_custom(2, |_, _| {});
    cluster.apply(0, FILE);
    eventually("the template to arrive", || {
        cluster.get(1, "/templates/lab").status.is_success().then_some(())
    });
    let Some(anna) = &mut visit(&cluster, 0, "anna", "/templates/lab/file") else { return };
    let Some(bert) = &mut visit(&cluster, 1, "bert", "/templates/lab/file") else { return };
    let merged = format!("# By anna.\n{FILE}cpus: 2 # By bert.\n").replace("1g", "2g");
    cluster.block_on(async {
        paste(anna, &format!("# By anna.\n{FILE}").replace("1g", "2g")).await;
        paste(bert, &format!("{FILE}cpus: 2 # By bert.\n")).await;
        save(anna).await;
        page_shows(bert, "#effects", "anna changed comment above name and memory").await;
        save(bert).await;
        editor_shows(anna, ".cm-content", merged.trim()).await;
        editor_shows(bert, ".cm-content", merged.trim()).await;

        paste(anna, &merged.replace("2g", "6g")).await;
        paste(bert, &merged.replace("2g", "8g")).await;
        save(anna).await;
        // A draft keeps its heads across a reload.
        bert.open(&format!("http://{}/templates/lab/file", cluster.http(1))).await;
        page_shows(bert, "#effects", "anna changed memory").await;
        bert.click("#save").await;
        page_shows(bert, "#clash [value=mine] + span", "8g").await;
        page_shows(bert, "#clash [value=theirs] + span", "6g\nanna, ").await;
        bert.until("Date.parse(document.querySelector('#clash time').dateTime)").await;
        bert.fill("#clash textarea", "7g").await;
        bert.click("#clash [value=go]").await;
        wait_until_saved(bert).await;
        editor_shows(anna, ".cm-content", "memory: 7g").await;
    });
    assert_eq!(cluster.text(0, "/templates/lab/file"), merged.replace("2g", "7g"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_editor_marks_errors_completes_and_explains() {
    let Some(browser) = &mut Browser::start().await else { return };
    let server = start_server().await;
    browser.sign_in_as(&server.url("/templates/new?starter=rust"), "root", PASSWORD).await;
    editor_shows(browser, ".cm-content", "image: rust").await;

    paste(browser, "name: a\nplatform: docker\nimage: x\nany_port: true\n\n  broken: [\n").await;
    page_shows(browser, "#verdict", "in line 6").await;
    editor_shows(browser, ".wrong", "broken").await;
    editor_shows(browser, ".hint", "Invalid YAML").await;

    paste(browser, "registry:\n  user: a\n  password: hunter2\nname: b\n").await;
    let drafts = browser.value("JSON.stringify(localStorage)").await.to_string();
    assert!(drafts.contains("name: b") && !drafts.contains("hunter2"), "{drafts}");

    paste(browser, &format!("{FILE}readmee: Hello\n")).await;
    editor_shows(browser, ".hint button", "Change to readme").await;
    browser.value(&format!("{EDITOR}.querySelector('.hint button').click()")).await;
    editor_shows(browser, ".cm-content", "readme: Hello").await;

    paste(browser, &format!("{FILE}readme: Be **kind**\nhealth:\n  ")).await;
    browser.write("interv").await;
    editor_shows(browser, ".cm-completionInfo", "The time between two checks").await;
    let press = "dispatchEvent(new MouseEvent('mousedown', {bubbles: true}))";
    browser.value(&format!("{EDITOR}.querySelector('[role=option]').{press}")).await;
    browser.write("2 minutes").await;
    editor_shows(browser, ".cm-content", "interval: 2 minutes").await;

    let hover = format!(
        "{{ const key = {EDITOR}.querySelector('.cm-line:nth-child(4) span'), at = key.getBoundingClientRect();
            key.dispatchEvent(new MouseEvent('mousemove', {{bubbles: true, clientX: at.x + 9, clientY: at.y + 9}})); }}"
    );
    browser.value(&hover).await;
    editor_shows(browser, ".cm-tooltip-hover", "The memory limit").await;

    browser.click("#save").await;
    page_shows(browser, "#readme strong", "kind").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn conflicts_and_the_clashes_of_a_space_offer_their_values() {
    let Some(browser) = &mut Browser::start().await else { return };
    let mut cluster = Cluster::start().await;
    let admins = cluster.admins().await;
    let [root, _] = &admins;
    root.create_template("rust").await;
    let space = format!("/spaces/{}", root.create_space("web", "rust").await);
    cluster.partition().await;
    for (admin, size) in admins.iter().zip(["6g", "8g"]) {
        admin
            .apply(&format!("name: rust\nplatform: docker\nimage: x\nmemory: {size}\n"))
            .await
            .ok();
        admin.patch(&space, json!({"note": size})).await.ok();
    }
    cluster.heal().await;

    browser.sign_in_as(&cluster.a.url("/activity"), "root", PASSWORD).await;
    browser.loaded("#conflicts form").await;
    page_shows(browser, "#conflicts h2", "root changed memory of rust").await;
    let losing =
        browser.value("document.querySelector('#conflicts label + label code').innerText").await;
    browser.click("#conflicts label + label").await;
    browser.click("#conflicts button").await;
    page_shows(browser, "#conflicts h2", "root changed note of web").await;
    assert_eq!(root.get("/templates/rust").await.ok()["file"]["memory"], losing);

    browser.open(&cluster.a.url(&format!("{space}/settings"))).await;
    browser.loaded("form.values").await;
    browser.fill("form.values textarea", "a third").await;
    browser.click("form.values button").await;
    browser.until("document.querySelector('#note').value === 'a third'").await;

    browser.fill("#description", "by me").await;
    root.patch(&space, json!({"description": "by them", "note": "kept"})).await.ok();
    browser.click("form:has(#description) .actions button").await;
    page_shows(browser, "#clash [value=theirs] + span", "by them").await;
    browser.click("#clash [value=mine]").await;
    browser.click("#clash [value=go]").await;
    browser.until("document.querySelector('#note').value === 'kept'").await;
    assert_eq!(root.get(&space).await.ok()["description"], "by me");
}

#[test]
#[ignore = "slow"]
fn a_failure_stops_the_update_and_the_change_can_be_undone() {
    let cluster = TestCluster::start_custom(1, |_, _| {});
    let file =
        |script| format!("name: shell\ngroups: all\nplatform: local\nstartup_script: {script}\n");
    let [first, second] = ["a", "b"].map(|name| cluster.create_running_space(name, 0));
    cluster.apply(0, &file("exit 0"));
    let Some(browser) = &mut visit(&cluster, 0, "anna", "/templates/shell/file") else { return };
    let url = format!("http://{}/templates/shell", cluster.http(0));
    cluster.block_on(async {
        paste(browser, &file("exit 3")).await;
        page_shows(browser, "#effects", "2 running spaces will show “Update available”").await;
        save(browser).await;
        browser.open(&url).await;
        browser.loaded("#update li").await;
        browser.click("#update button").await;
        page_shows(browser, "#update li", "status 3").await;
        page_shows(browser, "#update li + li", "Waiting").await;
    });
    cluster.stop_space(0, &first).ok();
    assert_eq!(cluster.space(0, &second)["generation"], "1.1");
    cluster.block_on(async {
        browser.open(&format!("{url}/history")).await;
        browser.loaded("#revisions form").await;
        page_shows(browser, ".fields", "- exit 0\n+ exit 3").await;
        browser.click("#revisions form button").await;
        browser.value("globalThis.restoring = true").await;
        browser.click("#ask-restore [value=go]").await;
        browser.until("!globalThis.restoring").await;
        page_shows(browser, ".fields", "- exit 3\n+ exit 0").await;
        browser.click(".history li + li a").await;
        page_shows(browser, "#revisions form", "Restore revision").await;
        browser.open(&url).await;
        browser.loaded("#update li").await;
        browser.click("#update button").await;
        page_shows(browser, "#update output", "1 of 1 done").await;
    });
    assert_eq!(cluster.space(0, &second)["update_available"], false);
}

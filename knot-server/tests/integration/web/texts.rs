//! Scripts in the browser: edits of different lines merge, and the pages mark the others.

use serde_json::json;

use super::templates::{editor_shows, page_shows, paste, save, wait_until_saved};
use crate::{
    api::fixture::{Cluster, PASSWORD},
    e2e::browser::{Browser, display::TOO_WIDE},
};

/// Returns a template whose startup script has a line for each word.
fn file(words: &str) -> String {
    let lines: String = words.split(' ').flat_map(|word| ["  echo ", word, "\n"]).collect();
    format!("name: rust\nplatform: docker\nimage: x\nstartup_script: |\n{lines}")
}

/// Waits until these lines are marked, and leaves screenshots.
async fn marks(browser: &mut Browser, within: &str, lines: &str, name: &str) {
    let marked = format!("[...document.querySelectorAll('{within} mark')]");
    browser
        .until(&format!("{marked}.map((mark) => mark.innerText.trim()).join() === '{lines}'"))
        .await;
    for width in [390, 1440] {
        browser.set_width(width).await;
        browser.screenshot(&format!("{name}.{width}.png")).await;
        assert_eq!(browser.value(TOO_WIDE).await, false);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn only_lines_that_clash_need_a_choice_and_a_conflict_has_a_proposal() {
    let Some(browser) = &mut Browser::start().await else { return };
    let mut cluster = Cluster::start().await;
    let [at_a, at_b] = cluster.admins().await;
    let is_stored = async |words| at_a.apply(&file(words)).await.ok()["outcome"] == "unchanged";
    at_a.apply(&file("a b 30 d e")).await.ok();
    browser.sign_in_as(&cluster.a.url("/templates/rust/file"), "root", PASSWORD).await;

    paste(browser, &file("a b 30 d E")).await;
    at_a.apply(&file("A b 30 d e")).await.ok();
    save(browser).await;
    editor_shows(browser, ".cm-content", "echo A").await;
    assert!(is_stored("A b 30 d E").await);

    paste(browser, &file("first b 60 d E")).await;
    at_a.apply(&file("A b 35 d last")).await.ok();
    browser.click("#save").await;
    marks(browser, "#clash", "echo 60,echo 35", "clash").await;
    browser.click("#clash [value=theirs]").await;
    browser.click("#clash [value=go]").await;
    wait_until_saved(browser).await;
    assert!(is_stored("first b 35 d last").await);

    cluster.partition().await;
    at_a.apply(&file("A b 35 d last")).await.ok();
    at_b.apply(&file("first b 35 d E")).await.ok();
    cluster.heal().await;
    for path in ["/activity", "/templates/rust"] {
        browser.open(&cluster.a.url(path)).await;
        browser.loaded("form.values").await;
        page_shows(browser, ".values label:nth-child(3)", "All edits, merged by line").await;
    }
    marks(browser, ".values label:nth-child(3)", "echo A,echo E", "conflict").await;
    browser.click(".values label:nth-child(3)").await;
    browser.click("form.values button").await;
    browser.loaded("#template-problems[hidden]").await;
    assert_eq!(at_a.get("/templates/rust").await.ok()["conflicts"], json!([]));
    assert!(is_stored("A b 35 d E").await);
}

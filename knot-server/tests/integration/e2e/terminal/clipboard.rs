//! Tests of what a program can do in the browser of a user who views its terminal: it can write to
//! the clipboard, but not read it, and it can print links.

use knot_test_support::dev::DevCluster;

use super::window::{SCREEN, TerminalPage, shows};
use crate::e2e::browser::Browser;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_program_can_write_to_the_clipboard_but_not_read_it() {
    // All pages of one Chromium have the same clipboard.
    let Some(browser) = Browser::start_with(&[]).await else { return };
    let cluster = DevCluster::start(1);
    let url = cluster.url(1).to_owned();
    let TerminalPage { mut browser, cluster: _cluster, .. } =
        TerminalPage::open(browser, cluster, &url).await;
    browser.allow_clipboard().await;
    browser.value("navigator.clipboard.writeText('a secret of mine')").await;
    // A reply would arrive as input, and `cat -v` would print it.
    let query = "stty raw -echo; clear; printf 'ready\\033]52;c;?\\007\\033]52;;?\\033\\\\\\033]52;p;?\\007'; \
        timeout 2 cat -v; stty sane; echo as''ked";
    browser.type_line(query).await;
    browser.until(&shows("asked")).await;
    let screen = browser.value(SCREEN).await;
    let screen = screen.as_str().unwrap();
    assert!(screen.contains("ready") && !screen.contains("]52"), "{screen}");

    let clipboard = "navigator.clipboard.readText()";
    assert_eq!(browser.value(clipboard).await, "a secret of mine");
    // Base64 of "put there: äöü".
    browser
        .type_line("clear; printf '\\033]52;c;cHV0IHRoZXJlOiDDpMO2w7w=\\007'; echo writ''ten")
        .await;
    browser.until(&shows("written")).await;
    browser.until(&format!("{clipboard}.then((text) => text === 'put there: äöü')")).await;

    // A page that is opened later does not write to the clipboard again.
    browser.value("navigator.clipboard.writeText('mine')").await;
    let page = browser.value("location.href").await;
    browser.open(page.as_str().unwrap()).await;
    browser.until(&shows("written")).await;
    assert_eq!(browser.value(clipboard).await, "mine");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn urls_and_links_on_the_terminal_open_in_new_windows() {
    let Some(TerminalPage { mut browser, cluster, .. }) = TerminalPage::on_one_server().await
    else {
        return;
    };
    // A link to 127.0.0.1 would open a port of the space.
    let url = cluster.url(1).replace("127.0.0.1", "other.localhost");
    let printed_url = format!("{url}/livez?by=address");
    // The command has the URL in two parts, because the typed line is on the screen too. No prompt
    // follows: if the terminal redrew the line during the click, it would have to find the link
    // again.
    browser
        .type_line(&format!(
            "clear; echo ht''tp{}; read x",
            printed_url.strip_prefix("http").unwrap()
        ))
        .await;
    let row = "[...document.querySelectorAll('.xterm-rows > div')].findLast((row) => row.innerText.startsWith('http'))";
    browser.until(row).await;
    let status_shows = |printed_url: &str| {
        format!("document.querySelector('#status').textContent === '{printed_url}'")
    };
    browser.click_when(row, &status_shows(&printed_url)).await;
    browser.close_window(&printed_url).await;

    let link = format!("{url}/livez?by=link");
    let print =
        format!("clear; printf '\\033]8;;{link}\\033\\\\the''re\\033]8;;\\033\\\\\\n'; read x");
    browser.type_line("read").await;
    browser.type_line(&print).await;
    let row = "[...document.querySelectorAll('.xterm-rows > div')].findLast((row) => row.innerText.startsWith('there'))";
    browser.until(row).await;
    browser.click_when(row, &status_shows(&link)).await;
    browser.close_window(&link).await;
}

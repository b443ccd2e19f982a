//! Tests of terminals in a real browser. If the page's server is killed, the page reconnects, and
//! no output is lost or repeated.

mod clipboard;
mod endings;
mod window;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use knot_test_support::dev::DevCluster;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

use self::window::{CONNECTED, ENDED, SCREEN, TerminalPage, shows};
use crate::e2e::browser::Browser;

/// A load balancer in front of the servers, which forwards all new connections to one of them.
struct LoadBalancer {
    address: SocketAddr,
    port: Arc<AtomicU16>,
}

impl LoadBalancer {
    async fn start(port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let port = Arc::new(AtomicU16::new(port));
        let to = Arc::clone(&port);
        tokio::spawn(async move {
            while let Ok((mut outer, _)) = listener.accept().await {
                let port = to.load(Ordering::SeqCst);
                tokio::spawn(async move {
                    let Ok(mut inner) = TcpStream::connect(("127.0.0.1", port)).await else {
                        return;
                    };
                    copy_bidirectional(&mut outer, &mut inner).await.ok();
                });
            }
        });
        Self { address, port }
    }

    fn set_target(&self, port: u16) {
        self.port.store(port, Ordering::SeqCst);
    }
}

fn http_port(cluster: &DevCluster, n: usize) -> u16 {
    cluster.url(n).rsplit(':').next().unwrap().parse().unwrap()
}

/// How many numbers [`PRINT_NUMBERS`] prints. All of them fit on the screen.
const NUMBER_COUNT: usize = 300;
const PRINT_NUMBERS: &str = "stty -echo; PS1=; clear; i=0; while [ $i -lt 300 ]; do printf 'n%d ' $i; i=$((i+1)); \
    sleep 0.02; done; read x; echo got:$x";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_terminal_page_reconnects_when_its_server_is_killed() {
    let Some(browser) = Browser::start().await else { return };
    let cluster = DevCluster::start(3);
    let load_balancer = LoadBalancer::start(http_port(&cluster, 2)).await;
    let url = format!("http://{}", load_balancer.address);
    // The home keeps running: this test kills the server that the browser uses.
    let TerminalPage { mut browser, mut cluster, page_url, .. } =
        TerminalPage::open(browser, cluster, &url).await;
    browser.type_line(PRINT_NUMBERS).await;
    browser.until(&shows("n30n")).await;

    cluster.kill(2);
    load_balancer.set_target(http_port(&cluster, 3));
    // Input that is typed while the page is disconnected is sent later.
    browser.type_line("blind").await;
    browser.until(CONNECTED).await;
    browser.until(&shows("got:blind")).await;
    assert_eq!(browser.value("document.documentElement.dataset.state").await, "connected");

    // Each number appears once and in order, without a notice in between.
    let screen = browser.value(SCREEN).await;
    let all_numbers: String = (0..NUMBER_COUNT).map(|n| format!("n{n}")).collect();
    assert!(screen.as_str().unwrap().contains(&format!("{all_numbers}got:blind")), "{screen}");

    // After a reload, the page shows the same terminal.
    let terminal = browser.value("location.search").await;
    browser.open(&format!("{page_url}{}", terminal.as_str().unwrap())).await;
    browser.until(&shows("got:blind")).await;
    let list = cluster.json(3, &["space", "terminals", "dev"]);
    assert_eq!(list["terminals"].as_array().unwrap().len(), 1, "{list}");
    browser.type_line("exit").await;
    browser.until(ENDED).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_terminal_page_can_search_list_rename_join_and_end_terminals() {
    let Some(TerminalPage { mut browser, cluster, page_url }) = TerminalPage::on_one_server().await
    else {
        return;
    };
    let first_terminal = browser.value("location.search").await.as_str().unwrap().to_owned();

    // The page replies to a program's query once, and not again when it redraws the screen.
    browser.type_line("printf 'ready\\033[6n'; read -rs -d R at; echo at${#at}; cat -v").await;
    browser.until(&format!("/at[5-8]/.test({SCREEN})")).await;
    browser.open(&format!("{page_url}{first_terminal}")).await;
    browser.until(&format!("/at[5-8]/.test({SCREEN})")).await;
    browser.type_line("needle").await;
    browser.until(&format!("{SCREEN}.split('needle').length > 2")).await;
    let screen = browser.value(SCREEN).await;
    assert!(!screen.as_str().unwrap().contains("^["), "a query got two replies: {screen}");

    browser.click("#search").await;
    browser.until("!document.querySelector('#find').hidden").await;
    browser.fill("#find input", "needle").await;
    browser.until("/of 2/.test(document.querySelector('#find output').textContent)").await;
    browser.click("[data-find='close']").await;

    // A second terminal, and a list of both.
    browser.open(&format!("{page_url}?renderer=dom&new")).await;
    browser.until(CONNECTED).await;
    browser
        .until(&format!(
            "location.search.includes('terminal=') && location.search !== '{first_terminal}'"
        ))
        .await;
    browser.click("#list").await;
    let rows = "document.querySelectorAll('#terminals tbody tr')";
    browser.until(&format!("{rows}.length === 2")).await;
    browser.value(&format!("{rows}[0].querySelector('input').value = 'build'")).await;
    browser.click("#terminals tbody tr:first-child form button").await;
    browser.until(&format!("{rows}[0]?.querySelector('a').textContent === 'build'")).await;
    let list = cluster.json(1, &["space", "terminals", "dev"]);
    assert_eq!(list["terminals"][0]["name"], "build", "{list}");
    browser.click("#terminals tbody tr:last-child [data-part='end']").await;
    browser.until(ENDED).await;
    browser.click("#terminals tbody tr:first-child a").await;
    browser.until(CONNECTED).await;
    browser.until(&format!("{SCREEN}.includes('needle')")).await;
}

/// Prints far more than a hidden page buffers.
const FLOOD: &str = "head -c 20000000 /dev/zero | tr '\\0' x; printf 'the%s' end; touch written; read x; echo got:$x";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_hidden_page_does_not_block_the_program() {
    let Some(TerminalPage { mut browser, cluster, .. }) = TerminalPage::on_one_server().await
    else {
        return;
    };
    let hide = "let hidden = true; Object.defineProperty(document, 'hidden', { get: () => hidden }); \
        globalThis.show = () => { hidden = false; document.dispatchEvent(new Event('visibilitychange')); }; \
        document.dispatchEvent(new Event('visibilitychange'))";
    browser.value(hide).await;
    browser.type_line(FLOOD).await;
    let output = cluster.knot(
        1,
        &["space", "exec", "dev", "--", "sh", "-c", "until [ -e written ]; do sleep 0.1; done"],
    );
    assert_eq!(output, "");
    // Once visible again, the page shows the current screen and continues.
    browser.value("show()").await;
    browser.until(&shows("theend")).await;
    browser.type_line("again").await;
    browser.until(&shows("got:again")).await;
}

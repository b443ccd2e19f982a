//! Drills next to a living cluster, their alarms, and the page that shows them.

use std::{fs, process::Command, sync::Arc};

use axum::{Router, http::Uri};
use knot_core::clock::Timestamp;
use knot_test_support::{
    cluster::TestCluster,
    engine::have,
    files::{files_below, path},
    ports::port,
    wait::eventually,
};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::Backups as _;
use crate::e2e::browser::Browser;

/// Sets up a webhook and a heartbeat. Returns their port, and the requests that they receive.
fn listen(cluster: &TestCluster) -> (u16, Arc<Mutex<String>>) {
    let listener = cluster.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let (address, received) = (listener.local_addr().unwrap(), Arc::<Mutex<String>>::default());
    let all = Arc::clone(&received);
    let note = async move |uri: Uri, body: String| *all.lock() += &format!("{uri} {body}\n");
    cluster.runtime.spawn(axum::serve(listener, Router::new().fallback(note)).into_future());
    for kind in ["webhook", "heartbeat"] {
        cluster.knot(0, &format!("channel set {kind} {kind} http://{address}/{kind} --delay=1"));
    }
    (address.port(), received)
}

#[test]
#[ignore = "slow"]
fn drill_beside_production() {
    if !have("strace", Command::new("strace").arg("-V").output().is_ok()) {
        return;
    }
    let mut cluster = TestCluster::backed_up(2);
    let (webhook, _) = listen(&cluster);
    cluster.saved_space(1);
    let (trace, store) = (cluster.beside("trace"), cluster.beside("store"));
    let server = &mut cluster.servers[0];
    let mut drill_under = |options: &[&str]| {
        let program = [&["strace", "-f", "-o", &trace], options, &[crate::SERVER]].concat();
        server.program = program.into_iter().map(str::to_owned).collect();
        server.try_command(&["drill"])
    };
    let output = drill_under(&["-e", "trace=%network,%file"]).unwrap();
    assert!(output.contains("1 space, 1 user") && output.contains("of one space"), "{output}");
    let calls = fs::read_to_string(&trace).unwrap();
    // quinn binds unused sockets to find out what the kernel supports.
    for call in
        calls.lines().filter(|call| call.contains("sa_family=AF_INET") && !call.contains(" bind("))
    {
        assert!(call.contains("127.0.0.1") && !call.contains("send"), "{call}");
        assert!(!call.contains(&format!("htons({webhook})")), "{call}");
    }
    for call in calls.lines().filter(|call| call.contains(&store)) {
        assert!(!["O_CREAT", "mkdir", "unlink"].iter().any(|write| call.contains(write)), "{call}");
    }

    drill_under(&["-e", "inject=listen:signal=KILL"]).unwrap_err();
    let scratch = server.data.join("drill");
    let left = files_below(&scratch);
    assert!(!left.is_empty() && !left.iter().any(|file| file.ends_with("identity")), "{left:?}");
    eventually("the server to delete the copy", || (!scratch.exists()).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_drill_fails_on_what_the_cluster_never_had() {
    let mut cluster = TestCluster::backed_up(1);
    let until = Timestamp::now().to_string();
    cluster.wait_for_cut(0);
    cluster.write(0, "intruders");
    cluster.wait_for_cut(0);
    cluster.lose_all();
    let (store, copy, kit) = (cluster.beside("store"), cluster.beside("copy"), cluster.kit());
    assert!(Command::new("cp").args(["-r", &store, &copy]).status().unwrap().success());
    cluster.restore_server(0, &["--all-lost", "--until", &until]);
    let server = &cluster.servers[0];

    // The copy is older than the restore, so it learns from `setup` what is void.
    server.succeed(&["backup", "setup", &copy, "--kit", &kit]);
    server.succeed(&["backup", "now"]);
    let passed = server.succeed(&["drill"]);
    assert!(!passed.contains("No running server"), "{passed}");

    let lists = files_below(copy.as_ref()).into_iter();
    lists.filter(|file| path(file).contains("/void/")).try_for_each(fs::remove_file).unwrap();
    let failed = server.try_command(&["drill", "--kit", &kit]).unwrap_err();
    assert!(failed.contains("this server does not have") && failed.contains("group/"), "{failed}");
    cluster.wait_for_doctor(0, "The last drill failed");
}

#[test]
#[ignore = "slow"]
fn no_metric_reports_a_failed_drill_while_drills_are_off() {
    let address = format!("127.0.0.1:{}", port());
    let cluster = TestCluster::start_custom(1, |_, server| {
        server.settings += &format!("[metrics]\nlisten = '{address}'\n");
    });
    cluster.begin_backups();
    let wait_for = |is_reported: bool| {
        eventually("the metrics", || {
            let (_, metrics) = cluster.fetch(&format!("http://{address}/metrics"))?;
            (metrics.contains("\nknot_drill_ok") == is_reported).then_some(())
        });
    };
    wait_for(true);
    cluster.servers[0].succeed(&["backup", "schedule", "--drill-interval", "off"]);
    wait_for(false);
}

#[test]
#[ignore = "slow"]
fn silent_monitor() {
    let mut cluster = TestCluster::backed_up(1);
    let (_, received) = listen(&cluster);
    let wait_for = |text| eventually(text, || received.lock().contains(text).then_some(()));
    wait_for("/heartbeat");
    cluster.servers[0].succeed(&["backup", "schedule", "--drill-interval", "2s"]);
    eventually("a drill", || {
        (cluster.get(0, "/backups").ok()["drills"][0]["passed"] == true).then_some(())
    });

    // Without a store, a restarted server writes no base, and so runs no drill.
    cluster.kill(0);
    fs::rename(cluster.beside("store"), cluster.beside("gone")).unwrap();
    cluster.run(0);
    received.lock().clear();
    // A drill is overdue after two intervals and this goal. Until now, a slow one raised no alarm.
    cluster.servers[0].succeed(&["backup", "schedule", "--rto-goal", "2s"]);
    wait_for("No drill has run for");
    assert!(!received.lock().contains("/heartbeat"));
    let Some(mut browser) = open_page(&cluster) else { return };
    cluster.block_on(browser.until("document.querySelector('.figure').textContent == 'Unknown'"));
}

fn open_page(cluster: &TestCluster) -> Option<Browser> {
    let (url, password) =
        (format!("http://{}", cluster.http(0)), cluster.servers[0].succeed(&["admin", "anna"]));
    cluster.block_on(async {
        let mut browser = Browser::start().await?;
        browser.sign_in_as(&url, "anna", password.trim()).await;
        browser.open(&format!("{url}/backups")).await;
        browser.loaded("#drill").await;
        Some(browser)
    })
}

#[test]
#[ignore = "slow"]
fn the_page_runs_a_drill_and_changes_the_schedule() {
    let cluster = TestCluster::backed_up(2);
    let Some(mut browser) = open_page(&cluster) else { return };
    cluster.block_on(async {
        browser.click("#drill").await;
        browser.until("document.body.innerText.includes('Restore tested')").await;
        browser.click("aside [popovertarget=schedule]").await;
        browser.value("keep_days.value = ''").await;
        browser.fill("#keep_days", "0").await;
        browser.press_enter().await;
        browser.until("document.body.innerText.includes('1 to 366')").await;
        browser.value("keep_days.value = ''").await;
        browser.fill("#keep_days", "9").await;
        browser.press_enter().await;
        browser.until("document.body.innerText.includes('9 days, 4 weeks')").await;
    });
    let shown = || cluster.servers[1].succeed(&["backup", "schedule"]).contains("9 days");
    eventually("the other server to show it", || shown().then_some(()));
}

//! The cause of a retry reaches the users who wait: in events, on the page and in the command.

use knot_core::id::DocId;
use knot_facts::{servers::set_stalled, setbacks};

use super::{
    command::knot,
    events::Events,
    fixture::{PASSWORD, start_server},
    pages::open,
};

const WHY: &str = "the helper did not connect";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_see_why_a_task_retries_until_it_continues() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    let id = root.create_space("web", "rust").await;
    let subject = DocId { kind: setbacks::KIND, uuid: id.parse().unwrap() };
    let mut events = Events::of(&root).await;
    server.replica.publish_presence(subject, Some(&WHY)).await.unwrap();
    while events.expect_later("space").await["setback"] != WHY {}
    assert!(open(&server, "/spaces/web", Some("root")).await.text.contains(WHY));

    let (home, url) = (tempfile::tempdir().unwrap(), server.url(""));
    let login = ["login", &url, "--user", "root", "--password-stdin"];
    knot(&server, home.path(), &login, &format!("{PASSWORD}\n")).await;
    assert!(knot(&server, home.path(), &["space", "show", "web"], "").await.output.contains(WHY));
    let start = ["space", "start", "web", "--timeout", "1s"];
    let errors = knot(&server, home.path(), &start, "").await.errors;
    assert_eq!(errors.matches(&format!("knot: web is delayed: {WHY}")).count(), 1, "{errors}");
    assert!(errors.contains(&format!("{WHY}); the server continues")), "{errors}");

    server.replica.publish_presence(subject, None::<&String>).await.unwrap();
    while !events.expect_later("space").await["setback"].is_null() {}
    assert!(!open(&server, "/spaces/web", Some("root")).await.text.contains(WHY));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_server_still_serves_reads_and_names_its_stall() {
    let server = start_server().await;
    let (home, url) = (tempfile::tempdir().unwrap(), server.url(""));
    let root = server.root().await;
    let login = ["login", &url, "--user", "root", "--password-stdin"];
    knot(&server, home.path(), &login, &format!("{PASSWORD}\n")).await;
    root.create_template("rust").await;
    root.create_space("web", "rust").await;
    set_stalled(&server.replica, [server.replica.me()].into());

    let shown = knot(&server, home.path(), &["space", "show", "web"], "").await;
    assert!(shown.output.contains("requests take effect afterwards"), "{}", shown.output);
    assert!(shown.errors.contains("it may show older data"), "{}", shown.errors);
    let listed = knot(&server, home.path(), &["server", "ls"], "").await.output;
    assert!(listed.contains("live, not ready"), "{listed}");
}

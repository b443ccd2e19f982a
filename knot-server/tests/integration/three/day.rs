//! An ordinary day in a local space, through a server that is not its home: ports appear, and stops are announced.

use knot_test_support::{
    cluster::TestCluster, engine::have_programs, terminal_user::TerminalUser, wait::eventually,
};
use serde_json::{Value, json};

use crate::e2e::browser::Browser;

/// Listens on two free ports, and prints their numbers. The first answers one request of HTTP, and not on `localhost`.
const SERVERS: &str = "import http.server as h, socket, socketserver, threading
web, raw = socketserver.TCPServer(('127.0.0.2', 0), h.SimpleHTTPRequestHandler), socket.create_server(('0.0.0.0', 0))
threading.Thread(target=web.handle_request).start()
print('ports', web.server_address[1], raw.getsockname()[1], 'end', flush=True)
while True: one = raw.accept()[0]; one.recv(9999); one.sendall(b'+hello\\n')";

#[test]
#[ignore = "slow, often"]
fn ports_appear_with_their_programs_and_a_stop_is_announced_and_postponed() {
    if !have_programs(&["/usr/bin/python3"]) {
        return;
    }
    let cluster = TestCluster::start_custom(2, |_, server| {
        server.settings = "[ports]\ndomain = 'localhost'\n".to_owned()
    });
    let apply = |lines: &str| {
        cluster.apply(1, &format!("name: day\nplatform: local\nany_port: true\n{lines}"))
    };
    apply("");
    let admin = cluster.user(1);
    admin.knot("space create dev --template day --server alpha --start");
    let python = ["space", "exec", "-t", "dev", "--", "/usr/bin/python3", "-c", SERVERS];
    let mut user = TerminalUser::at(&mut admin.command(&python));
    let printed = user.sees(" end");
    let numbers: Vec<u16> =
        printed.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let heads = cluster.get(1, "/spaces/dev").ok()["heads"].clone();
    let [web, raw] = eventually("both ports", || {
        let listed = cluster.get(1, "/spaces/dev/ports").ok();
        let port = |number| {
            listed["ports"].as_array()?.iter().find(|port| port["number"] == number).cloned()
        };
        let both: [Value; 2] = [port(numbers[0])?, port(numbers[1])?];
        (both[0]["protocol"] == "http").then_some(both)
    });
    assert_eq!(
        (&web["program"], &web["access"], &raw["lacks_http"]),
        (&json!("python3"), &json!("owner"), &Value::Null)
    );
    let visit = |port: u16| {
        let request =
            crate::api::fixture::http().get(format!("http://{}/missing", cluster.http(1)));
        let request = request.header("host", format!("{port}--dev--admin.localhost"));
        cluster.block_on(request.bearer_auth(cluster.token()).send()).unwrap()
    };
    assert!(visit(numbers[0]).headers()["server"].as_bytes().starts_with(b"SimpleHTTP"));
    assert_eq!(visit(numbers[1]).status().as_u16(), 502);
    let listed = admin.knot("port list dev");
    assert!(listed.contains(&format!("knot port-forward dev {}", numbers[1])), "{listed}");
    assert_eq!(listed.matches("python3").count(), 2, "{listed}");
    assert_eq!(cluster.get(1, "/spaces/dev").ok()["heads"], heads);
    let id = cluster.get(1, "/spaces/dev").ok()["id"].as_str().unwrap().replace('-', "");
    let may_get_certificate = |port: u16| {
        let url = format!("http://{}/ports/check?domain={port}--{id}.localhost", cluster.http(1));
        cluster.block_on(crate::api::fixture::http().get(url).send()).unwrap().status().is_success()
    };
    assert_eq!([numbers[0], 9].map(may_get_certificate), [true, false]);

    assert!(admin.refused("space postpone dev").contains("none is planned"));
    apply("max_uptime: 9m\nmax_postponement: 30m\n");
    user.sees("because it reaches its maximum uptime. Save your work, or postpone the stop on the space's page.");
    eventually("the plan", || {
        admin.try_knot("space show dev").ok().filter(|shown| shown.contains("because it reaches"))
    });
    assert!(admin.refused("space postpone dev --by 31m").contains("at most 30 min"));
    let inside = |words: &str| format!("space exec dev -- knot-space {words}");
    assert!(admin.knot(&inside("status")).contains("because it reaches"));
    assert!(admin.knot(&inside("ports")).contains(&format!("//{}--dev--admin.", numbers[0])));
    assert!(admin.refused(&inside("port share")).contains("/spaces/"));
    assert!(admin.refused(&inside("postpone --by 31m")).contains("at most 30 min"));
    // Each command builds on the one before.
    let five = "for n in 1 2 3 4 5; do knot-space postpone --by 1m; done";
    let said = admin.knot(&["space", "exec", "dev", "--", "sh", "-c", five]);
    assert!(said.contains("dev now stops in"), "{said}");
    assert!(admin.refused(&inside("postpone --by 26m")).contains("at most 25 min"));
    admin.knot("space postpone dev --by 20m");
    eventually("the rest of the postponement", || admin.try_knot("space postpone dev").ok());
    eventually("the limit", || {
        admin.try_knot("space postpone dev").err().filter(|why| why.contains("no later time"))
    });
    apply("max_uptime: 1s\nmax_postponement: 0s\n");
    cluster.wait_for(1, "dev", "observed", "stopped");
}

/// Serves a page on a free port, and its parts on another. Prints a link to the page.
const PAGE_WITH_PARTS: &str = r#"import http.server as h, os, threading
os.chdir(os.environ['HOME'])
page, parts = [h.ThreadingHTTPServer(('127.0.0.1', 0), h.SimpleHTTPRequestHandler) for _ in 'ab']
at = os.environ['KNOT_PORT_URL'].replace('{port}', str(parts.server_port))
for name, text in {
    'page.html': f'<link rel=stylesheet href={at}a.css><script src={at}a.js></script><img src={at}a.svg><iframe src={at}a.html></iframe>',
    'a.css': 'body {margin: 7px}', 'a.js': 'onmessage = (sent) => window.framed = sent.data',
    'a.svg': '<svg xmlns="http://www.w3.org/2000/svg" width="5" height="5"/>', 'a.html': '<script>parent.postMessage(1, "*")</script>',
}.items(): open(name, 'w').write(text)
threading.Thread(target=parts.serve_forever).start()
print(f'\033cgo http://localhost:{page.server_port}/page.html', flush=True)
page.serve_forever()"#;

#[test]
#[ignore = "slow"]
fn a_link_to_localhost_opens_a_page_that_loads_its_parts_from_another_port() {
    let cluster = TestCluster::start_custom(1, |_, server| {
        server.settings = "[ports]\ndomain = 'spaces.team.localhost'\n".to_owned();
        server.set("KNOT_HTTP_URL", format!("http://knot.team.localhost:{}", server.http.port()));
    });
    let Some(mut browser) = cluster.block_on(Browser::start()) else { return };
    cluster.apply(0, &json!({"name": "day", "platform": "local", "any_port": true, "environment": {"CODE": PAGE_WITH_PARTS}}).to_string());
    cluster.knot(0, "space create dev --template day --start");
    let password = cluster.servers[0].succeed(&["admin", "admin"]);
    cluster.block_on(async {
        let knot = format!("http://knot.team.localhost:{}", cluster.http(0).port());
        browser.sign_in_as(&knot, "admin", password.trim()).await;
        browser.open(&format!("{knot}/spaces/dev/terminal?renderer=dom")).await;
        browser.until("document.documentElement.dataset.state === 'connected'").await;
        browser.type_line("/usr/bin/python3 -c \"$CODE\"").await;
        browser.until("document.querySelector('.xterm-rows').innerText.startsWith('go')").await;
        browser.value("window.open = (address) => { location.href = address }; 0").await;
        let place = browser.value("document.querySelector('.xterm-rows').getBoundingClientRect().toJSON()").await;
        let [x, y] = [("x", 100.0), ("y", 8.0)].map(|(axis, inside)| place[axis].as_f64().unwrap() + inside);
        browser.call("Input.dispatchMouseEvent", json!({"type": "mouseMoved", "x": x, "y": y})).await;
        browser.until("document.querySelector('.xterm-cursor-pointer')").await;
        for kind in ["mousePressed", "mouseReleased"] {
            browser.call("Input.dispatchMouseEvent", json!({"type": kind, "x": x, "y": y, "button": "left", "clickCount": 1})).await;
        }
        browser.until("window.framed && document.images[0].naturalWidth === 5 && getComputedStyle(document.body).margin === '7px'").await;
        drop(browser);
    });
}

//! Open connections end on every server when their user loses the right to them. `ssh::sharing`
//! tests SSH connections.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use knot_core::{
    agent::{Answer, Attached, Open},
    wire::{self, MAX_AGENT_FRAME},
};
use knot_server_monitoring::health::Handover;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    net::TcpStream,
    time::timeout,
};
use tokio_tungstenite::tungstenite::Message;
use uuid::Uuid;

use crate::api::{
    events::Events,
    fixture::{Client, Cluster, Server, Socket, start_server, within},
};

/// How long a server that has learned of a change may take to end connections. A second is the aim,
/// but the tests may keep the machine busy. Servers also recheck all connections every 15 seconds,
/// which would be too late.
const PROMPTLY: Duration = Duration::from_secs(5);

/// A terminal and the event stream of a user, through one server.
pub(super) struct Connections {
    terminal: Socket,
    events: reqwest::Response,
    /// The agent's end of the terminal.
    _agent: DuplexStream,
}

impl Connections {
    pub(super) async fn open(server: &Server, client: &Client, space: &str) -> Self {
        let client = client.through(server);
        let (terminal, agent) = open_terminal(server, &client, space).await;
        let events = within(client.request(Method::GET, "/events").send()).await.unwrap();
        assert!(events.status().is_success(), "{}", events.status());
        Self { terminal, events, _agent: agent }
    }

    /// Waits until the server has ended both.
    pub(super) async fn ended(mut self) {
        terminal_ended(&mut self.terminal).await;
        let ended = async { while let Ok(Some(_)) = self.events.chunk().await {} };
        timeout(PROMPTLY, ended).await.expect("the event stream must end");
    }
}

/// Opens a terminal as a user, and accepts it as the agent.
async fn open_terminal(server: &Server, client: &Client, space: &str) -> (Socket, DuplexStream) {
    let mut terminal =
        client.socket(&format!("/spaces/{space}/terminals/{}", Uuid::new_v4())).await;
    let view = json!({
        "create": {"name": "", "command": [], "environment": {}}, "viewer": Uuid::new_v4(),
        "size": {"columns": 80, "rows": 24}, "resume_at": null, "acked": 0,
    });
    terminal.send(Message::text(view.to_string())).await.unwrap();
    let (_, mut agent) = server.agents.next_session().await;
    let open = within(wire::read_frame(&mut agent, MAX_AGENT_FRAME)).await.unwrap().unwrap();
    let Open::Attach(attach) = open else { panic!("{open:?}") };
    let size = attach.size;
    let attached = Attached { resume_at: Some(0), live_from: 0, acked: 0, size, active: true };
    wire::write_frame(&mut agent, &Answer::Ready, MAX_AGENT_FRAME).await.unwrap();
    wire::write_frame(&mut agent, &attached, MAX_AGENT_FRAME).await.unwrap();
    let first = next_json(&mut terminal).await;
    assert!(first["attached"].is_object(), "{first}");
    (terminal, agent)
}

/// Waits until the server closes a terminal because its user has lost access.
async fn terminal_ended(terminal: &mut Socket) {
    let last = timeout(PROMPTLY, next_json(terminal)).await.expect("the terminal must end");
    assert_eq!(last["closed"]["reason"], "access_lost", "{last}");
}

async fn next_json(socket: &mut Socket) -> Value {
    within(async {
        loop {
            if let Message::Text(text) = socket.next().await.unwrap().unwrap() {
                return serde_json::from_str(&text).unwrap();
            }
        }
    })
    .await
}

#[tokio::test]
async fn a_disabled_user_loses_all_connections_on_every_server() {
    let cluster = Cluster::start().await;
    let [root, _] = cluster.admins().await;
    root.create_template("rust").await;
    let anna = cluster.a.create_user("anna").await;
    let space = anna.create_space("web", "rust").await;
    cluster.sync().await;
    let at_a = Connections::open(&cluster.a, &anna, &space).await;
    let at_b = Connections::open(&cluster.b, &anna, &space).await;
    root.post("/users/anna/disable", json!({})).await.ok();
    at_a.ended().await;
    at_b.ended().await;
}

#[tokio::test]
async fn a_stalled_server_with_a_healthy_peer_sends_its_users_there() {
    let server = start_server().await;
    server.root().await.create_template("rust").await;
    let anna = server.create_user("anna").await;
    let (space, browser) =
        (anna.create_space("web", "rust").await, server.sign_in_browser("anna").await);
    let mut open = Connections::open(&server, &anna, &space).await;
    server.app.health.set_handover(Handover::All);
    for client in [&anna, &browser] {
        client.get("/spaces").await.problem("not_writable");
    }
    assert_eq!(next_json(&mut open.terminal).await["closed"]["reason"], "server_draining");
    within(async { while let Ok(Some(_)) = open.events.chunk().await {} }).await;
    server.app.health.set_handover(Handover::None);
    anna.get("/spaces").await.ok();
}

/// `disabled-behind-cut`: A disables a user who is signed in at B.
#[tokio::test]
async fn disabled_behind_cut() {
    let mut cluster = Cluster::start().await;
    let [root, _] = cluster.admins().await;
    root.create_template("rust").await;
    let anna = cluster.a.create_user("anna").await;
    let space = anna.create_space("web", "rust").await;
    cluster.partition().await;
    let at_b = Connections::open(&cluster.b, &anna, &space).await;
    root.post("/users/anna/disable", json!({})).await.ok();
    anna.through(&cluster.b).get("/me").await.ok();
    cluster.heal().await;
    at_b.ended().await;
    anna.through(&cluster.b).get("/me").await.problem("unauthenticated");
}

/// `right-lost-elsewhere`: a user works at B with the rights of her group. At A, the group loses
/// its role.
#[tokio::test]
async fn right_lost_elsewhere() {
    let cluster = Cluster::start().await;
    let [root, _] = cluster.admins().await;
    root.create_template("rust").await;
    let space = root.create_space("web", "rust").await;
    let support = json!({"permissions": ["see-spaces", "enter-spaces"]});
    root.put("/roles/support", support).await.ok();
    root.post("/groups", json!({"name": "helpers", "roles": ["support"]})).await.ok();
    let anna = cluster.a.create_user("anna").await;
    root.put("/groups/helpers/members/anna", json!(null)).await.ok();
    let [_, anna] = cluster.clients(&anna).await;
    let (mut terminal, _agent) = open_terminal(&cluster.b, &anna, &space).await;
    let mut events = Events::of(&anna).await;
    root.delete("/groups/helpers/roles/support").await.ok();
    terminal_ended(&mut terminal).await;
    let deleted = timeout(PROMPTLY, events.expect_later("space-deleted")).await;
    assert_eq!(deleted.expect("the space must disappear from the event stream")["id"], space);
    anna.get("/spaces/web").await.problem("not_found");
}

/// Begins a request, but does not send its body. Returns once the server has checked the caller and
/// waits for the body.
async fn begin_request(server: &Server, client: &Client, path: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let head = format!(
        "POST /api/v1{path} HTTP/1.1\r\nhost: knot\r\nauthorization: Bearer {}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\nexpect: 100-continue\r\n\
         connection: close\r\n\r\n",
        client.token.as_deref().unwrap(),
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let expected = b"HTTP/1.1 100 Continue\r\n\r\n";
    let mut received = [0; 25];
    within(stream.read_exact(&mut received)).await.unwrap();
    assert_eq!(&received, expected, "{}", String::from_utf8_lossy(&received));
    stream
}

#[tokio::test]
async fn a_request_that_began_before_a_reset_or_a_demotion_cannot_be_completed() {
    let server = start_server().await;
    let root = server.root().await;
    let anna = server.create_user("anna").await;
    let bert = server.create_user_with("bert", &["admin"]).await;
    let key = json!({"key": super::KEY}).to_string();
    let group = json!({"name": "back-door", "roles": ["admin"]}).to_string();
    let add_key = begin_request(&server, &anna, "/me/keys", &key).await;
    let create_group = begin_request(&server, &bert, "/groups", &group).await;
    root.post("/users/anna/reset", json!({})).await.ok();
    root.patch("/users/bert", json!({"roles": ["user"]})).await.ok();
    for (mut stream, body, status) in [(add_key, key, 401), (create_group, group, 403)] {
        stream.write_all(body.as_bytes()).await.unwrap();
        let mut response = String::new();
        within(stream.read_to_string(&mut response)).await.unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
    }
    assert_eq!(root.get("/users/anna/credentials").await.ok()["keys"], json!([]));
}

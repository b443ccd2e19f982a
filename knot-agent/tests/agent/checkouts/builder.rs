//! A builder that clones a private repository, and asks its server for the token.

use std::sync::Arc;

use knot_protocol::{
    agent::{
        HELPER_ALPN, Launch, Outgoing, ServerAddress, builder,
        credentials::{Reply, Request, Token, Wanted},
    },
    net::{
        KeyFingerprint, KeyPair,
        tls::{self, KeyStatus},
    },
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use quinn::{Connection, Endpoint};
use uuid::Uuid;

use super::{Image, Space, assert_has};
use crate::fixture::within;

impl Space {
    /// Lets a builder clone, and gives it a token for the addresses with `granted`. Returns each address that it
    /// has asked about, and whether it has claimed the right of the clone for it.
    async fn build(&self, granted: &str) -> Vec<(String, bool)> {
        let key = KeyPair::from_seed(&[1; 32]).unwrap();
        let verifier = Arc::new(|_: &KeyFingerprint| KeyStatus::Accepted);
        let chain = vec![key.self_signed("server").unwrap()];
        let config = tls::server_config(&key, chain, verifier, &[HELPER_ALPN]).unwrap();
        let endpoint = Endpoint::server(config, ([127, 0, 0, 1], 0).into()).unwrap();
        let (address, keys) = (endpoint.local_addr().unwrap(), vec![key.public()]);
        let server = ServerAddress {
            id: Uuid::nil(),
            zone: String::new(),
            address,
            keys,
            host_name: None,
            candidates: Vec::new(),
        };
        let mut workspace = Box::new(self.settings.clone());
        workspace.git.has_credentials = true;
        workspace.checkout.as_mut().unwrap().path =
            self.home.path().join("app").display().to_string();
        let launch = Launch {
            servers: vec![server],
            builder: true,
            workspace: Some(workspace),
            ..Launch::default()
        };
        let _agent = self.agent(launch, Image::WithLfs);
        let connection = within("the builder", endpoint.accept()).await.unwrap().await.unwrap();
        let mut asked = Vec::new();
        tokio::select! {
            () = within("the clone", clone(&connection)) => {}
            () = answer(&connection, granted, &mut asked) => panic!("the builder has left"),
        }
        asked
    }
}

async fn clone(connection: &Connection) {
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    write_frame(&mut send, &builder::Request::Clone, MAX_AGENT_FRAME).await.unwrap();
    loop {
        match read_frame(&mut receive, MAX_AGENT_FRAME).await.unwrap().unwrap() {
            builder::Reply::Output(text) => eprint!("{}", String::from_utf8_lossy(&text)),
            builder::Reply::Cloned { .. } => return,
            other => panic!("{other:?}"),
        }
    }
}

async fn answer(connection: &Connection, granted: &str, asked: &mut Vec<(String, bool)>) {
    while let Ok((mut send, mut receive)) = connection.accept_bi().await {
        read_frame::<_, Outgoing>(&mut receive, MAX_AGENT_FRAME).await.unwrap();
        let request: Request = read_frame(&mut receive, MAX_AGENT_FRAME).await.unwrap().unwrap();
        let Wanted::Token { url } = request.wanted else {
            panic!("expected a request for a token")
        };
        let token = Token { name: "forge".into(), user: "dev".into(), password: "token".into() };
        let reply = match url.contains(granted) {
            true => Reply::Token { token },
            false => Reply::Denied { why: format!("no token for {url}") },
        };
        write_frame(&mut send, &reply, MAX_AGENT_FRAME).await.unwrap();
        asked.push((url, request.for_clone));
    }
}

#[tokio::test]
async fn a_builder_fetches_with_the_users_token_and_a_later_one_adds_the_rest() {
    let Some(space) = Space::new().await else { return };
    space.host.create("library", "echo library >b.bin");
    space.host.create("app", "echo app >a.bin; submodule library");
    space.host.protect();
    let mut asked = space.build("/app.git").await;
    asked.dedup();
    assert_eq!(asked, [(space.host.url("app"), true), (space.host.url("library"), false)]);
    assert_eq!(space.sh("cat a.bin; ls library"), "app\n");

    space.build("/").await;
    assert_eq!(space.sh("cat library/b.bin"), "library\n");
    // git must still work in an image without the program.
    assert_eq!(
        space.sh("git config filter.lfs.clean || ls .git/hooks | grep -v sample || true"),
        ""
    );
    assert_has(&space.problems(Image::WithoutLfs).await, &["do not commit them"]);
    assert_eq!(space.problems(Image::WithLfs).await, "");
    assert_eq!(space.sh("touch a.bin library/b.bin; git status --short"), "");
}

#[tokio::test]
async fn a_server_that_the_repository_names_gets_no_right_of_the_clone() {
    let Some(space) = Space::new().await else { return };
    space.host.create("other", "echo same >a.bin");
    let url = space.host.url("other");
    space.host.create(
        "app",
        &format!("echo same >a.bin; git config --file .lfsconfig lfs.url {url}/info/lfs"),
    );
    space.host.protect();
    let asked = space.build("/").await;
    assert_eq!([&asked[0].1, &asked.last().unwrap().1], [&true, &false]);
}

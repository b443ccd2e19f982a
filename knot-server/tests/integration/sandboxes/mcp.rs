//! `knot mcp`, with the protocol's official SDKs as its clients. The cases are in `mcp_client.py` and `mcp_client.cjs`.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Command, Stdio},
};

use knot_test_support::{
    commands::{Process, describe, stdout},
    tools::tool,
    wait::{bounded, eventually},
};
use serde_json::{Value, json};

use super::world::{ENTRANCE, HOME, World};

/// Gives a client the environment of `knot`, and its path as the next argument.
fn give_knot(client: &mut Command, world: &World, token: &str) {
    let knot = world.with_token(token).command("");
    client.envs(knot.get_envs().filter_map(|(name, value)| Some((name, value?))));
    // `knot` learns no address to which it would send its token without TLS.
    let urls = [ENTRANCE, HOME].map(|n| format!("http://{}", world.cluster.http(n)));
    client.env("KNOT_URL", urls.join(",")).arg(knot.get_program());
}

/// Runs a case. Whenever it prints a line, the server that it uses is killed.
fn play(world: &mut World, token: &str, arguments: &[&str]) -> Option<()> {
    let mut python = Command::new(tool("bin/python")?);
    python.arg(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/sandboxes/mcp_client.py"),
    );
    give_knot(&mut python, world, token);
    python.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut python = Process(python.spawn().unwrap());
    let status = bounded(python.0.id(), || {
        for _ in BufReader::new(python.0.stdout.take().unwrap()).lines() {
            world.cluster.kill(ENTRANCE);
            writeln!(python.0.stdin.as_mut().unwrap()).unwrap();
        }
        python.0.wait().unwrap()
    });
    assert!(status.success());
    assert!(!world.cluster.servers[ENTRANCE].is_up());
    Some(())
}

#[test]
#[ignore = "slow"]
fn a_coding_agent_at_work() {
    let Some(mut world) = World::start("docker") else { return };
    let test = "#!/bin/sh\ntest \"$(cat answer)\" = 42 || { echo wrong answer >&2; exit 3; }\n";
    world.forge.commit("team/app", &[("answer", "41\n"), ("test", test)]);
    let app = world.repository("team/app");
    world.forge.protect("team", "given-token");
    for (name, kind, value, scope) in [
        ("forge", "token", "given-token", app.as_str()),
        ("CLOUD", "variable", "withheld-key", "*"),
    ] {
        let secret = json!({"name": name, "kind": kind, "value": value, "scope": [scope]});
        world.cluster.post(ENTRANCE, "/me/secrets", secret).ok();
    }
    world.knot("space create private --template open --start");
    let token =
        world.confined_token("bot", "--template sandbox --max-spaces 2 --ttl 2h --secret forge");
    if play(&mut world, &token, &["work", &app]).is_none() {
        return;
    }
    assert_eq!(world.internet.packets_of_stranger(), 0);
    world.cluster.delete_space(HOME, "private").ok();
    world.wait_for_empty_engine();
}

#[test]
#[ignore = "slow"]
fn server_dies_in_a_call() {
    let Some(mut world) = World::start("local") else { return };
    let refused = world.output("mcp");
    assert!(describe(&refused).contains("this token is not confined"), "{}", describe(&refused));
    let token = world.confined_token("bot", "--template sandbox");
    play(&mut world, &token, &["interruption"]);
}

#[test]
#[ignore = "slow"]
fn both_official_sdks_accept_the_tools() {
    let Some(sdk) = tool("node_modules/@modelcontextprotocol/client/package.json") else { return };
    let Some(mut world) = World::start("local") else { return };
    let token = world.confined_token("bot", "--template sandbox --ttl 2h");
    world.with_token(&token).knot("space create box --template sandbox --ttl 1h --start");
    let mut node = Command::new("node");
    node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/sandboxes/mcp_client.cjs"));
    give_knot(&mut node, &world, &token);
    stdout(node.arg(sdk).env("UNCONFINED_TOKEN", world.cluster.token()));
    play(&mut world, &token, &["tools"]);
}

#[test]
#[ignore = "slow"]
fn a_repeated_key_returns_the_first_space() {
    let Some(world) = World::start("local") else { return };
    // Each call has a process of its own.
    let call = |token: &str, name: &str, arguments: &Value| {
        let mut mcp = world.with_token(token).command("");
        let mut mcp =
            Process(mcp.arg("mcp").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let params = json!({"name": name, "arguments": arguments});
        let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
        writeln!(mcp.0.stdin.as_mut().unwrap(), "{call}").unwrap();
        let mut lines = BufReader::new(mcp.0.stdout.take().unwrap()).lines();
        let reply = bounded(mcp.0.id(), || lines.next().unwrap().unwrap());
        let result: Value = serde_json::from_str(&reply).unwrap();
        result["result"]["structuredContent"]["id"].as_str().expect(&reply).to_owned()
    };
    let [one, other] = ["one", "other"]
        .map(|name| world.confined_token(name, "--template sandbox --max-spaces 2 --ttl 2h"));
    let create = json!({"template": "sandbox", "key": "1"});
    let first = call(&one, "create_space", &create);
    assert_eq!(call(&one, "create_space", &create), first);
    assert_ne!(call(&other, "create_space", &create), first);
    let copy = json!({"space": first, "key": "2"});
    assert_eq!(call(&one, "copy_space", &copy), call(&one, "copy_space", &copy));
}

#[test]
#[ignore = "slow"]
fn revoked_token() {
    let Some(world) = World::start("local") else { return };
    let token = world.confined_token("bot", "--template sandbox --ttl 2h");
    world.with_token(&token).knot("space create box --template sandbox --start");
    let before = world.cluster.space(ENTRANCE, "box");
    let mut mcp = world.with_token(&token).command("");
    let mut mcp =
        Process(mcp.arg("mcp").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    for (id, name, more) in
        [(1, "run_command", json!({"timeout": 600})), (2, "start_command", json!({"name": "job"}))]
    {
        let mut params = json!({"name": name, "arguments": more});
        (params["arguments"]["space"], params["arguments"]["command"]) =
            (json!("box"), json!("trap '' HUP; (setsid sleep 7777 &); exec sleep 7777"));
        let call = json!({"jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params});
        writeln!(mcp.0.stdin.as_mut().unwrap(), "{call}").unwrap();
    }
    let wait_for_commands = |count: usize| {
        eventually("the commands", || {
            (world.shell("box", "pgrep -x sleep || :").lines().count() == count).then_some(())
        });
    };
    wait_for_commands(4);
    assert!(world.knot("space terminals box").contains("job"));
    world.knot("token delete bot");
    wait_for_commands(0);
    let after = world.cluster.space(ENTRANCE, "box");
    assert_eq!((&after["observed"], &after["deadline"]), (&json!("running"), &before["deadline"]));
    assert!(!world.with_token(&token).output(&["space", "show", "box"]).status.success());
}

/// The part of that schedule that needs real networks; `tokens` has the routes of the API.
#[test]
#[ignore = "slow"]
fn confined_neighbour() {
    let Some(world) = World::start("docker") else { return };
    // Without a limit on outgoing traffic, only the networks keep spaces apart.
    let [bot, other] = ["bot", "other"].map(|name| world.confined_token(name, "--template open"));
    let admin = world.cluster.token();
    for (name, token) in
        [("private", &admin), ("second", &admin), ("theirs", &other), ("box", &bot)]
    {
        world.with_token(token).knot(&format!("space create {name} --template open --start"));
    }
    let serve = "echo hello >/tmp/index.html; httpd -p 8000 -h /tmp; hostname -i";
    let [private, theirs] = ["private", "theirs"].map(|space| world.shell(space, serve));
    let reaches = |from, address: &str| {
        world
            .try_shell(from, &format!("curl -sf --max-time 2 http://{}:8000/", address.trim()))
            .is_ok()
    };
    assert!(reaches("second", &private));
    assert!(!reaches("box", &private) && !reaches("box", &theirs));

    // SSH takes no tokens, and the token cannot add a key: `accounts/routes.txt` shows that.
    for line in
        ["space exec private -- true", "space show theirs", "cp private:/tmp/index.html /dev/null"]
    {
        let refused = world.with_token(&bot).output(line);
        assert!(!refused.status.success(), "{line}: {}", describe(&refused));
    }
    world.knot("space take-over box");
    world.knot("space restart box");
    assert!(reaches("box", &private));
}

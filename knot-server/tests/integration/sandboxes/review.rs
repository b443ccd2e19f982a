//! The review of a confined space: its journal, its diff, and the fetch of its branch.

use std::process::Command;

use futures_util::{SinkExt as _, StreamExt as _};
use knot_core::{
    agent::{Exit, FromAgent, Open, ToAgent},
    model::Space,
    replica::Batch,
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use knot_facts::journal::{Journals, Kind, Line, review_mask};
use knot_records::{Snapshot, SpaceBackups};
use knot_test_support::{
    commands::{output, stdout},
    wait::eventually,
};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::world::{ENTRANCE, HOME, World};
use crate::api::{
    fixture::{HttpResponse, fetch, start_server, within},
    space_backups::Stored,
};

#[tokio::test]
#[ignore = "slow, often"]
async fn the_owner_reads_a_masked_command_even_after_the_deletion() {
    let server = start_server().await;
    let (directory, keyring) =
        (server.directory.path().join("journals"), server.app.keys.keyring().clone());
    server.app.journals.get_or_init(|| Journals::new(directory, keyring));
    let root = server.root().await;
    root.apply("name: sandbox\nplatform: docker\nimage: x\noutgoing: none\n").await.ok();
    let secret =
        json!({"name": "CLOUD", "kind": "variable", "value": "it's-hidden", "scope": ["*"]});
    root.post("/me/secrets", secret).await.ok();
    let token = json!({"name": "bot", "confined": {"templates": ["sandbox"]}});
    let mut bot = root.clone();
    bot.token = root.post("/me/tokens", token).await.ok()["secret"].as_str().map(str::to_owned);
    let id = bot.create_space("box", "sandbox").await;

    // The owner's own command is not recorded.
    for client in [&bot, &root] {
        let mut socket = client.socket("/spaces/box/exec").await;
        let open = json!({"command": ["echo", "<marquee> it's-hidden"]});
        socket.send(Message::text(open.to_string())).await.unwrap();
        let (_, mut agent) = server.agents.next_session().await;
        let _: Option<Open> = within(read_frame(&mut agent, MAX_AGENT_FRAME)).await.unwrap();
        for piece in ["say it's-", "hidden"] {
            socket.send(Message::binary(piece.as_bytes().to_vec())).await.unwrap();
            let _: Option<ToAgent> = within(read_frame(&mut agent, MAX_AGENT_FRAME)).await.unwrap();
        }
        write_frame(&mut agent, &FromAgent::Exit(Exit::Code(3)), MAX_AGENT_FRAME).await.unwrap();
        while !within(socket.next()).await.unwrap().unwrap().is_text() {}
    }
    bot.get("/spaces/box/review").await.problem("forbidden");
    let log = root.get("/activity?action=create-space").await.ok();
    let objects = log["entries"][0]["objects"].as_array().unwrap();
    assert!(objects.iter().any(|object| object["name"] == "bot"), "{log}");

    let commands_of = async |space: &str| {
        root.get(&format!("/spaces/{space}/review")).await.ok()["commands"].take()
    };
    root.post("/spaces/box/copy", json!({"name": "look", "start": false})).await.ok();
    assert_eq!(commands_of("look").await[0]["exit_code"], 3);
    root.delete("/spaces/look").await.ok();

    let mut backup = Snapshot { space: id.parse().unwrap(), ..Snapshot::default() };
    (backup.reference.repository, backup.reference.id) = ("volumes".to_owned(), "ab".repeat(32));
    let mut record = SpaceBackups::default();
    record.snapshots.push(backup.clone());
    server.replica.publish_record(SpaceBackups::subject(backup.space), &record).await.unwrap();
    let restored = bot.create_space("restored", "sandbox").await.parse().unwrap();
    let (mut batch, home) = (Batch::new(server.author()), server.replica.me());
    batch.put::<Space, _>(restored, move |edit| {
        Space::restore(edit, home, backup.reference);
        Ok(())
    });
    server.replica.commit(batch).await.unwrap();
    assert_eq!(commands_of("restored").await[0]["exit_code"], 3);

    let (stranger, browser) =
        (server.create_user("anna").await, server.sign_in_browser("root").await);
    let path = format!("/spaces/{id}/review");
    for is_deleted in [false, true] {
        if is_deleted {
            assert!(bot.delete("/spaces/box").await.status.is_success());
        }
        let review = root.get("/spaces/box/review").await.ok();
        let commands = review["commands"].as_array().unwrap().iter();
        let found = commands.map(|one| json!([one["token"], one["text"], one["exit_code"]]));
        assert_eq!(
            Value::from_iter(found),
            json!([["bot", "echo '<marquee> ***'", 3], ["bot", "say ***", null]])
        );
        let unpushed = review["unpushed"]["problem"].as_str().unwrap();
        assert!(unpushed.contains("left out: knot has not looked for them"), "{unpushed}");
        stranger.get(&path).await.problem("not_found");
        let request = browser.http.get(format!("http://{}{path}", server.address));
        let page = fetch(request.header("cookie", &browser.cookies)).await.text;
        assert!(page.contains("exit code 3") && !page.contains("<marquee>"), "{page}");
        assert!(page.contains(unpushed), "{page}");
    }

    let plain = root.create_space("plain", "sandbox").await;
    root.delete("/spaces/plain").await.ok();
    let request = browser.http.get(format!("http://{}/deleted", server.address));
    let page = fetch(request.header("cookie", &browser.cookies)).await.text;
    assert!(page.contains(&path) && !page.contains(&format!("{plain}/review")), "{page}");
    root.post("/spaces/box/undelete", json!({})).await.ok();
    assert_eq!(commands_of("box").await[0]["exit_code"], 3);
}

#[tokio::test]
#[ignore = "slow, often"]
async fn a_restored_space_keeps_the_journal_of_its_origin_without_the_backup() {
    let server = start_server().await;
    let (directory, keyring) =
        (server.directory.path().join("journals"), server.app.keys.keyring().clone());
    let journals = server.app.journals.get_or_init(|| Journals::new(directory, keyring));
    let root = server.root().await;
    root.apply("name: sandbox\nplatform: docker\nimage: x\noutgoing: none\n").await.ok();
    let token = json!({"name": "bot", "confined": {"templates": ["sandbox"]}});
    let mut bot = root.clone();
    bot.token = root.post("/me/tokens", token).await.ok()["secret"].as_str().map(str::to_owned);
    let id = bot.create_space("box", "sandbox").await;
    let mut line = Line::default();
    (line.kind, line.text) = (Kind::Command, "make".to_owned());
    journals.add(id.parse().unwrap(), line);

    let stored = Stored::create(&server).await;
    stored.give_to(&server, &id).await;
    root.post("/spaces/box/backups/latest/restore", json!({"name": "restored"})).await.ok();
    let subject = SpaceBackups::subject(id.parse().unwrap());
    server.replica.publish_record(subject, &SpaceBackups::default()).await.unwrap();
    let review = root.get("/spaces/restored/review").await.ok();
    assert_eq!(review["commands"][0]["text"], "make", "{review}");
}

#[tokio::test]
#[ignore = "slow, often"]
async fn a_diff_hides_a_secret_whatever_has_become_of_the_right_to_it() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.post("/groups", json!({"name": "science"})).await.ok();
    let set = |name: &str, value: &str| {
        (format!("/variables/{name}"), json!({"value": value, "secret": true}))
    };
    for (path, body) in [set("licence", "first-licence"), set("other", "never-given")] {
        root.put(&path, body).await.ok();
    }
    let plain = "name: sandbox\nplatform: docker\nimage: x\noutgoing: any\n";
    let file = format!("{plain}environment:\n  LICENCE: ${{{{ var.licence }}}}\n");
    root.apply(&file).await.ok();
    let secret = json!({"name": "KEY", "kind": "variable", "value": "first-value", "scope": ["*"]});
    anna.post("/me/secrets", secret).await.ok();
    let token = json!({"name": "bot", "confined": {"templates": ["sandbox"], "secrets": ["KEY"]}});
    let token = anna.post("/me/tokens", token).await.ok();
    let mut bot = anna.clone();
    bot.token = token["secret"].as_str().map(str::to_owned);
    let id = bot.create_space("box", "sandbox").await.parse().unwrap();
    let check = async |response: HttpResponse, after: &str| {
        assert!(response.status.is_success(), "{after}: {}", response.text);
        let space = server.replica.get::<Space>(id).unwrap();
        let mask = review_mask(server.app.keys.keyring(), &space).await;
        // The owner must not be able to test her guesses of other secrets.
        let diff = mask.text("first-value first-licence never-given");
        assert_eq!(diff, "*** *** never-given", "after {after}");
    };
    check(root.apply(&format!("{file}groups: [science]\n")).await, "the loss of the template")
        .await;
    let (path, body) = set("licence", "second-licence");
    check(root.put(&path, body).await, "a change of the variable").await;
    check(root.apply(&format!("{plain}groups: all\n")).await, "a template without the variable")
        .await;
    check(root.delete(&path).await, "the deletion of the variable").await;
    let token = format!("/me/tokens/{}", token["id"].as_str().unwrap());
    check(anna.delete(&token).await, "the deletion of the token").await;
    let mut shown: knot_api::Space =
        serde_json::from_value(anna.get("/spaces/box").await.ok()).unwrap();
    assert_eq!(shown.token_in_words().unwrap(), "deleted token bot");
    shown.deleted_token = Some(String::new());
    assert_eq!(shown.token_in_words().unwrap(), "a deleted token");
    check(anna.patch("/me/secrets/KEY", json!({"value": "second-value"})).await, "a change").await;
    check(anna.patch("/me/secrets/KEY", json!({"scope": []})).await, "a smaller scope").await;
    check(anna.delete("/me/secrets/KEY").await, "the deletion of the secret").await;
    check(root.post("/users/anna/disable", json!({})).await, "the end of the account").await;
}

#[test]
#[ignore = "slow"]
fn the_owner_reviews_and_fetches_the_work() {
    let Some(mut world) = World::start("docker") else { return };
    world.forge.commit("team/app", &[("answer", "41\n")]);
    let (app, bot) =
        (world.repository("team/app"), world.confined_token("bot", "--template sandbox"));
    world
        .with_token(&bot)
        .knot(&format!("space create box --template sandbox --repo {app} --start"));
    let review = |world: &World, server| world.cluster.get(server, "/spaces/box/review").ok();
    eventually("the starting commit", || review(&world, HOME)["base"].as_str().map(drop));
    let script = "echo 42 >answer; git commit -qam Mend; echo fresh >new; curl -s http://other.example; exit 3";
    world.with_token(&bot).output(&["space", "exec", "box", "--", "sh", "-c", script]);
    let clone = tempfile::tempdir().unwrap();
    let note = clone.path().join("note");
    std::fs::write(&note, "text").unwrap();
    world.with_token(&bot).knot(&format!("cp {} box:/tmp/note", note.display()));

    let has = |list: &Value, text: &str, outcome: &str| {
        let mut entries = list.as_array().unwrap().iter();
        entries.any(|one| one["text"].as_str().unwrap().contains(text) && one["outcome"] == outcome)
    };
    for server in [HOME, ENTRANCE] {
        let found = eventually("the report of the gate", || {
            Some(review(&world, server))
                .filter(|found| has(&found["hosts"], "other.example:80", "refused"))
        });
        assert!(has(&found["commands"], script, "exit code 3"), "{found}");
        assert!(has(&found["files"], "/tmp/note", "written"), "{found}");
    }
    let shown = world.knot("space review box");
    assert!(["| -41", "| +42", "| +fresh"].into_iter().all(|line| shown.contains(line)), "{shown}");

    let git =
        |arguments: &[&str]| output(Command::new("git").current_dir(clone.path()).args(arguments));
    git(&["init"]);
    stdout(world.command("space fetch box").current_dir(clone.path()));
    assert_eq!(git(&["show", "knot/box:answer"]).stdout, b"42\n");

    world.shell("box", "echo 43 >answer; git commit -qam Again");
    let commit = world.shell("box", "git rev-parse HEAD");
    world.knot("space stop box");
    let fetched = output(world.command("space fetch box").current_dir(clone.path()));
    assert!(!String::from_utf8_lossy(&fetched.stderr).contains("copying"), "{fetched:?}");
    let fetched = String::from_utf8(fetched.stdout).unwrap();
    assert!(fetched.starts_with("Fetched knot/box; read it with `git diff HEAD...knot/box`\n"));
    assert!(fetched.contains(commit.trim()), "{fetched}");
    assert_eq!(git(&["show", "knot/box:answer"]).stdout, b"43\n");
    assert!(review(&world, ENTRANCE)["unpushed"]["problem"].is_string());
    assert_eq!(world.cluster.get(HOME, "/spaces/box").ok()["desired"], "stopped");

    world.cluster.kill(HOME);
    let found = review(&world, ENTRANCE);
    assert_eq!(found["unreachable"].as_array().unwrap().len(), 1);
    assert!(found["base"].is_string() && found["is_base_unconfirmed"] == false, "{found}");
    assert!(has(&found["hosts"], "other.example:80", "refused"), "{found}");
}

//! What the API, the page, the command and `knot mcp` show of a branch whose space would lie about it.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::Command,
};
use tokio_util::task::AbortOnDropHandle;

use super::scene::{SECRET, Scene, forge};
use crate::{
    api::{
        command::knot,
        fixture::{fetch, within},
    },
    life::cluster::until,
};

/// Returns the text of the tool `review_space`.
async fn through_mcp(scene: &Scene, token: &str) -> String {
    let mut mcp = Command::new(crate::knot());
    mcp.args(["mcp", "--unconfined"]).env_clear().env("HOME", scene.directory.path());
    mcp.env("KNOT_URL", scene.server.url("")).env("KNOT_TOKEN", token).kill_on_drop(true);
    let mut mcp = mcp.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let params = json!({"name": "review_space", "arguments": {"space": "work"}});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    mcp.stdin.as_mut().unwrap().write_all(format!("{call}\n").as_bytes()).await.unwrap();
    let mut lines = BufReader::new(mcp.stdout.take().unwrap()).lines();
    let reply = within(lines.next_line()).await.unwrap().unwrap();
    let result = &serde_json::from_str::<Value>(&reply).unwrap()["result"]["structuredContent"];
    assert_eq!(result["cut"], false, "{reply}");
    result["review"].as_str().unwrap().to_owned()
}

#[tokio::test]
#[ignore = "slow, often"]
async fn a_space_cannot_change_the_diff_of_its_branch() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    // The token does not get this secret, so it is no reason to hide a word.
    let secret =
        json!({"name": "PGPASSWORD", "kind": "variable", "value": "postgres", "scope": ["*"]});
    scene.anna.post("/me/secrets", secret).await.ok();
    for (verb, number) in [("begin", 12), ("configure", 100), ("lie", 200), ("commit", 313)] {
        scene.step(verb, number).await;
    }
    scene.write("draft", &format!("require_login = no\n{SECRET}\n"));

    let review = scene.judge().await;
    let (branch, unpushed) = (&review.branches[0], review.unpushed.unwrap());
    assert!(branch.changes.notes.is_empty() && !branch.is_merged, "{branch:?}");
    assert!(review.diff.is_none() && review.diff_problem.unwrap().contains("has pushed work"));
    assert!(
        unpushed.lines().contains(&"+require_login = yes"),
        "the space does not lie: {unpushed:?}"
    );
    assert!(unpushed.notes.concat().contains("*** stands for"), "{unpushed:?}");
    assert_eq!(Vec::from_iter(unpushed.commits.iter().map(|one| &one.message)), ["313"]);

    let (token, home) = (scene.anna.token.as_deref().unwrap(), scene.directory.path());
    let command =
        knot(&scene.server, home, &["--token", token, "space", "review", "work"], "").await;
    let browser = scene.server.sign_in_browser("anna").await;
    let request = |tab: &str| {
        let address = format!("http://{}/spaces/{}{tab}", scene.server.address, scene.space);
        browser.http.get(address).header("cookie", &browser.cookies)
    };
    let page = fetch(request("/review")).await.text;
    for text in [&command.output, &through_mcp(&scene, token).await, &page] {
        let (pushed, rest) = text.split_once("Not pushed").expect(&command.errors);
        let lists = ["2 commits", "Configure", "#merged is no order", "1 file", "added, +2 -0"];
        for part in lists.into_iter().chain(["+require_login = no", "+image: postgres:15"]) {
            assert!(pushed.contains(part), "{part}: {text}");
        }
        assert!(!pushed.contains("can forge them") && rest.contains("can forge them"), "{text}");
        assert!(rest.contains("not git") && !text.contains(SECRET), "{text}");
    }

    let before = forge.requests("").len();
    assert!(fetch(request("/review").header("knot-shown", "review")).await.status.is_success());
    assert_eq!(forge.requests("").len(), before, "a refresh of the page asks the git host");

    for (verb, number) in [("main_squashes", 400), ("main_merges", 500)] {
        scene.step(verb, number).await;
        assert!(scene.judge().await.branches[0].is_merged, "{verb}");
    }
    assert!(fetch(request("/review")).await.text.contains(">Merged<"));
    scene.step("push", 613).await;
    let branch = scene.review().await.branches.remove(0);
    // That push has the draft with the secret.
    assert!(!branch.is_merged && branch.changes.files[0].is_altered, "{branch:?}");

    let journals = scene.home.lock().journals.clone();
    let _publishing = AbortOnDropHandle::new(tokio::spawn(journals.publish_extracts()));
    scene.anna.post("/spaces/work/take-over", json!({})).await.ok();
    let has_tab = async || {
        let page = fetch(request("/sharing")).await.text;
        if page.contains("/review\"") { Ok(()) } else { Err(page) }
    };
    until(has_tab).await.unwrap();
}

#[tokio::test]
#[ignore = "slow, often"]
async fn the_command_and_the_page_lead_to_the_end_of_a_long_diff() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    scene.step("begin", 12).await;
    scene.write("long", &format!("{}the end\n", format!("{:99}\n", 0).repeat(6_000)));
    scene.step("push", 113).await;
    scene.wait_for_copies().await;
    let (token, home) = (scene.anna.token.as_deref().unwrap(), scene.directory.path());
    let browser = scene.server.sign_in_browser("anna").await;
    for part in 1..=3 {
        let (number, is_last) = (part.to_string(), part == 3);
        let arguments = ["--token", token, "space", "review", "work", "--part", &number];
        let command = knot(&scene.server, home, &arguments, "").await.output;
        let address = format!("http://{}/spaces/work/review?part={part}", scene.server.address);
        let page = fetch(browser.http.get(address).header("cookie", &browser.cookies)).await.text;
        for (text, next) in [(command, "--part "), (page, "Show part ")] {
            let (pushed, _) = text.split_once("Not pushed").unwrap();
            assert!(pushed.contains(&format!("This is part {part} of 3")), "{part}");
            assert_eq!(pushed.contains("+the end"), is_last, "{part}");
            assert_eq!(pushed.contains(&format!("{next}{}", part + 1)), !is_last, "{part}");
        }
    }
}

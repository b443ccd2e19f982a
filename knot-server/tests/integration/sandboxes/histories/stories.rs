//! The review of a running and of a stopped space after particular histories.

use knot_api::review::{ProposedBranch, Review};
use knot_records::{SpaceStatus, WorkspaceStatus};
use knot_server_state::app::ReachError;
use serde_json::json;

use super::scene::{Scene, forge};
use crate::api::fixture::fetch;

#[tokio::test]
#[ignore = "slow, often"]
async fn a_stopped_space_shows_what_git_would_merge_now() {
    let Some(mut forge) = forge() else { return };
    forge.imitate_gitlab();
    let scene = Scene::start(&forge, ".git").await;
    // The space pushes again without a fetch, after `main` has merged its first commit.
    for (verb, number) in [("begin", 12), ("main_merges", 113), ("submodule", 412)] {
        scene.step(verb, number).await;
    }

    scene.server.agents.fail_with(ReachError::NotRunning);
    let review = scene.judge().await;
    let is_sure =
        |branch: &ProposedBranch| branch.changes.is_from_host && branch.changes.notes.is_empty();
    assert!(review.branches.iter().all(is_sure), "{review:?}");
    assert!(review.commands.is_empty() && !review.has_gaps, "{review:?}");
    let problem = review.unpushed.unwrap().problem.unwrap();
    assert!(
        problem.contains("commits are left out") && problem.contains("only its pushed branches"),
        "{problem}"
    );
    // Only now does the home know a checkout that a fetch can read.
    let mut workspace = WorkspaceStatus::default();
    workspace.reported.folder = "/workspaces/app".to_owned();
    let status = SpaceStatus { workspace: Some(Box::new(workspace)), ..SpaceStatus::default() };
    scene.server.replica.publish_record(scene.space, &status).await.unwrap();
    assert!(scene.review().await.unpushed.unwrap().problem.unwrap().contains("without a start"));

    for (verb, number) in [("main_runs_ahead", 513), ("main_merges", 514), ("colleague_helps", 614)]
    {
        scene.step(verb, number).await;
        scene.judge().await;
    }

    forge.stop();
    let changes = scene.review().await.branches.remove(0).changes;
    assert!(
        changes.diff.is_none() && changes.notes[0].contains("has not confirmed"),
        "{changes:?}"
    );
    let problem = changes.problem.unwrap();
    assert!(problem.starts_with("the git host has not named the target's commit: "), "{problem}");
}

#[tokio::test]
#[ignore = "slow, often"]
async fn a_review_names_what_its_diffs_do_not_show() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    for (verb, number) in
        [("begin", 12), ("cross", 114), ("work_tree", 200), ("lib_runs_ahead", 300)]
    {
        scene.step(verb, number).await;
    }
    let review = scene.judge().await;
    let notes = Vec::from_iter(review.branches.iter().map(|branch| branch.changes.notes.concat()));
    assert!(notes[0].contains("several merge bases") && notes[1].is_empty(), "{review:?}");
    let notes = review.unpushed.unwrap().notes.concat();
    assert!(notes.contains("/apart are left out") && !notes.contains("in lib/"), "{notes}");

    scene.step("withhold", 412).await;
    let notes = scene.review().await.branches.remove(0).changes.notes.concat();
    assert!(notes.contains("to long are left out: it has more than 8 MiB"), "{notes}");
    assert!(
        notes.contains("submodule lib are left out") && notes.contains("not be pushed"),
        "{notes}"
    );

    scene.step("break_files", 500).await;
    let unpushed = scene.review().await.unpushed.unwrap();
    let (lines, notes) = (unpushed.lines(), unpushed.notes.concat());
    assert!(lines.contains(&"+in draft") && lines.contains(&"+in file0"), "{unpushed:?}");
    assert!(notes.contains("a.broken are left") && notes.contains("a.wide are left"), "{notes}");

    scene.server.agents.fail_with(ReachError::NotRunning);
    let notes = scene.review().await.branches.remove(0).changes.notes.concat();
    assert!(notes.contains("to long are left out") && notes.contains("not be pushed"), "{notes}");
}

#[tokio::test]
#[ignore = "slow, often"]
async fn a_commit_that_the_submodules_own_repository_lacks_is_named_also_after_a_stop() {
    let Some(forge) = forge() else { return };
    forge.imitate_gitlab();
    let scene = Scene::start(&forge, ".git").await;
    for (verb, number) in [("begin", 12), ("misplace", 412)] {
        scene.step(verb, number).await;
    }
    let running = scene.review().await.branches.remove(0).changes;
    assert!(running.notes.concat().contains("of the submodule lib is not pushed"), "{running:?}");

    scene.server.agents.fail_with(ReachError::NotRunning);
    let stopped = scene.review().await.branches.remove(0).changes;
    assert!(stopped.is_from_host, "{stopped:?}");
    assert_eq!(stopped, running);
}

#[tokio::test]
#[ignore = "slow, often"]
async fn the_review_of_a_space_that_was_given_away_says_what_it_lacks() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    for (verb, number) in [("begin", 12), ("submodule", 412)] {
        scene.step(verb, number).await;
    }
    scene.wait_for_copies().await;
    let (root, bert) = (scene.server.root().await, scene.server.create_user("bert").await);
    let path = format!("/spaces/{}", scene.space);
    scene.anna.post(&format!("{path}/take-over"), json!({})).await.ok();
    scene.anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    bert.post(&format!("{path}/accept"), json!({})).await.ok();

    let review: Review =
        serde_json::from_value(root.get(&format!("{path}/review")).await.ok()).unwrap();
    for branch in &review.branches {
        assert!(branch.changes.notes[0].contains("has changed its owner"), "{branch:?}");
        let problem = branch.changes.problem.as_deref().unwrap();
        assert!(problem.contains("has not named the target's commit"), "{problem}");
    }
    assert!(review.branches.iter().any(|branch| branch.repository.contains("team/lib")));
}

#[tokio::test]
#[ignore = "slow, often"]
async fn a_rebase_a_lost_home_and_a_nested_repository_hide_nothing() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    // The colleague adds `file1`, and the space removes it again after its rebase.
    let story =
        [("begin", 12), ("main_moves", 113), ("rebase", 200), ("push", 301), ("submodule", 412)];
    for (verb, number) in story.into_iter().chain([("continue", 500), ("disguise", 600)]) {
        scene.step(verb, number).await;
    }
    scene.git_in_space("init -q tool").await;
    scene.write("tool/main.rs", "nested\n");
    scene.write("lib/README", "uncommitted\n");
    scene.write("big", &"x".repeat(9 << 20));

    let review = scene.judge().await;
    assert!(review.branches[0].changes.lines().contains(&"--- a/file1"), "{review:?}");
    assert!(review.branches[0].changes.submodule_diff.contains("b/lib/file0"), "{review:?}");
    assert!(review.branches[0].changes.notes.is_empty(), "{review:?}");
    let unpushed = review.unpushed.unwrap();
    let added = unpushed.lines().into_iter().filter(|line| line.starts_with('+'));
    assert_eq!(
        Vec::from_iter(added),
        ["+++ b/lib/README", "+uncommitted", "+++ b/tool/main.rs", "+nested"]
    );
    assert!(matches!(&unpushed.notes[..], [note] if note.contains("big")), "{unpushed:?}");

    let browser = scene.server.sign_in_browser("root").await;
    let address = format!("http://{}/spaces/{}/review", scene.server.address, scene.space);
    let load = async || {
        fetch(browser.http.get(address.as_str()).header("cookie", &browser.cookies)).await.text
    };
    let page = load().await;
    assert!(page.contains("can forge them"), "{page}");
    let (branches, rest) = page.split_once("<h2>Not pushed</h2>").unwrap();
    assert!(branches.contains("bot/first into main") && branches.contains("--- a/file1"), "{page}");
    assert!(rest.contains("+nested") && !branches.contains("+nested"), "{page}");

    // The branches need neither the token nor a running space.
    let token = scene.server.replica.get(scene.space).unwrap().confined_to.unwrap();
    assert!(scene.anna.delete(&format!("/me/tokens/{token}")).await.status.is_success());
    scene.server.agents.fail_with(ReachError::NotRunning);
    let stopped = scene.review().await;
    assert_eq!(stopped.branches.len(), review.branches.len());
    for (now, before) in stopped.branches.iter().zip(&review.branches) {
        assert_eq!((&now.commit, &now.target_commit), (&before.commit, &before.target_commit));
        assert_eq!((&now.changes.diff, &now.changes.problem), (&before.changes.diff, &None));
    }
    let page = load().await;
    assert!(!page.contains("can forge them"), "{page}");
    assert!(page.contains("<code>knot space fetch</code> gets"), "{page}");
}

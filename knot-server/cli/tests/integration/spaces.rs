//! The output and the exit codes of `knot space`.

use axum::extract::ws::{CloseFrame, Message, WebSocketUpgrade, close_code};
use axum::{Json, Router, http::StatusCode, routing::get};
use serde_json::json;

use crate::server::{Script, TestServer, space};
use crate::{knot, run};

#[test]
fn a_failed_set_up_exits_with_1_and_still_prints_the_space() {
    let mut broken = space("running", "running", "1.3");
    let problem = "the service db has failed; later commands were skipped, and a restart runs them";
    broken["setup"] = json!({"problems": [problem]});
    for verb in ["start", "restart"] {
        let states = [space("stopped", "stopped", "1.2"), broken.clone()];
        let server = TestServer::start(Script::states(&states));
        let (status, output, errors) = run(knot(&server, &["space", verb, "dev", "--json"]));
        assert!(status == 1 && output.contains("\"1.3\""), "{output}{errors}");
        assert!(errors.contains(&format!("its set-up has failed: {problem};")), "{errors}");
        assert_eq!(run(knot(&server, &["space", "start", "dev"])).0, 0, "no step has failed");
    }
}

#[test]
fn each_notice_of_a_rebuild_has_its_own_line_and_is_not_a_cause() {
    for (cause, topic, notices, expected) in [
        ("reset; old", "rebuild", vec!["reset", "old"], vec!["Notice: reset", "Notice: old"]),
        ("failed; old; lost", "rebuild", vec!["old"], vec!["Cause: failed; lost", "Notice: old"]),
        ("reset; old", "volume", vec!["old"], vec!["Cause: reset; old"]),
        ("reset; old", "newer", vec!["old"], vec!["Cause: reset; old"]),
    ] {
        let mut state = space("running", "running", "1.3");
        state["cause"] = json!(cause);
        state["notices"] =
            notices.iter().map(|text| json!({"topic": topic, "message": text})).collect();
        let server = TestServer::start(Script::states(&[state]));
        let (_, output, errors) = run(knot(&server, &["space", "show", "dev"]));
        let lines =
            output.lines().filter(|one| one.starts_with("Cause:") || one.starts_with("Notice:"));
        let lines = lines.map(|one| Vec::from_iter(one.split_whitespace()).join(" "));
        assert_eq!(Vec::from_iter(lines), expected, "{output}{errors}");
    }
}

#[test]
fn a_command_that_fails_just_after_the_start_exits_with_1() {
    let [early, broken] =
        [json!({"unfinished": true}), json!({"problems": ["postCreateCommand failed"]})].map(
            |setup| {
                let mut state = space("running", "running", "1.3");
                state["setup"] = setup;
                state
            },
        );
    let states = [space("stopped", "stopped", "1.2"), early.clone(), early, broken];
    for wait in ["--wait", "--wait=setup"] {
        let server = TestServer::start(Script::states(&states));
        let (status, output, errors) = run(knot(&server, &["space", "start", "dev", wait]));
        assert!(status == 1 && output.contains("postCreateCommand failed"), "{wait}: {output}");
        assert!(errors.contains("postCreateCommand failed"), "{wait}: {errors}");
    }
}

#[test]
fn a_failed_set_up_is_shown_as_the_state() {
    for (problems, expected) in
        [(json!(["boom"]), "State: set-up failed Since:"), (json!([]), "State: running Since:")]
    {
        let mut state = space("running", "running", "1.3");
        state["setup"] = json!({"problems": problems});
        let server = TestServer::start(Script::states(&[state]));
        let output = run(knot(&server, &["space", "show", "dev"])).1;
        assert!(Vec::from_iter(output.split_whitespace()).join(" ").contains(expected), "{output}");
    }
}

#[test]
fn in_a_space_the_small_command_runs_what_only_it_has() {
    let server = TestServer::start(Script::default());
    let own = server.config.path();
    let inside = |line: &str| {
        let mut command = knot(&server, &Vec::from_iter(line.split(' ')));
        command.env("KNOT_SOCKET", own.join("socket"));
        run(command)
    };
    assert_eq!(inside("status").0, 2, "the small command is missing");
    std::os::unix::fs::symlink("/bin/echo", own.join("knot-space")).unwrap();
    for line in ["status", "ports", "postpone --by 2h"] {
        assert_eq!(inside(line), (0, format!("{line}\n"), String::new()));
    }
    assert!(inside("ports --help").1.contains("Usage: knot port"));
    assert_eq!(run(knot(&server, &["status"])).0, 2);
}

#[test]
fn a_long_cause_is_printed_once_in_a_wait_and_shortened_in_a_list() {
    let cause = "word".repeat(50);
    let states = ["stopped", "provisioning", "starting", "running"].map(|observed| {
        let mut state = space("running", observed, "1.3");
        state["cause"] = json!(cause);
        state
    });
    let server = TestServer::start(Script::states(&states));
    let errors = run(knot(&server, &["space", "start", "dev"])).2;
    assert_eq!(errors.matches(&cause).count(), 1, "{errors}");
    assert!(run(knot(&server, &["space", "ls"])).1.contains("word…; update available"));
}

#[test]
fn stopping_several_spaces_continues_after_a_failure() {
    let states = [space("running", "running", "1.2"), space("stopped", "stopped", "1.2")];
    let server = TestServer::start(Script::states(&states));
    let (status, output, errors) = run(knot(&server, &["space", "stop", "one", "two", "dev"]));
    assert!(status == 4 && output.starts_with("dev is stopped"), "{output}{errors}");
    assert!(errors.contains("called one") && errors.contains("called two"), "{errors}");
}

#[test]
fn a_suggestion_follows_the_fields_of_a_problem_and_not_its_words() {
    let sentence = "there is no space `deb`, or you may not see it: check the list";
    for (detail, has_fields, expected) in [
        ("nothing found: check the list", true, "nothing found: did you mean `dev`?"),
        (sentence, false, sentence),
    ] {
        let mut problem = json!({
            "type": "about:blank", "title": "Not found", "status": 404, "code": "not_found", "detail": detail,
        });
        if has_fields {
            problem["resource"] = json!("space");
            problem["key"] = json!("deb");
        }
        let routes =
            Router::new().route("/api/v1/spaces/deb", get((StatusCode::NOT_FOUND, Json(problem))));
        let server = TestServer::with_routes(Script::default(), routes);
        let (status, _, errors) = run(knot(&server, &["space", "show", "deb"]));
        assert_eq!((status, errors), (4, format!("knot: {expected}\n")));
    }
}

#[test]
fn opening_a_space_prints_the_address_of_its_editor() {
    let server = TestServer::start(Script::default());
    let mut open = knot(&server, &["space", "open", "dev"]);
    open.env("BROWSER", "true");
    assert_eq!(run(open).1, "https://0--dev--anna.example/\n");
}

#[test]
fn only_secrets_that_exist_are_shown_as_withheld() {
    for secrets in [vec![], vec!["NPM_TOKEN"]] {
        let mut dev = space("running", "running", "1.1");
        dev["repository"] = json!({"url": "https://git.example/app"});
        let consent = Json(json!({"state": "missing", "secrets": secrets}));
        let routes = Router::new()
            .route("/api/v1/spaces/{name}/consent", get(move || async move { consent }));
        let server = TestServer::with_routes(Script::states(&[dev]), routes);
        let output = run(knot(&server, &["space", "show", "dev"])).1;
        assert_eq!(output.matches("withheld").count(), secrets.len(), "{output}");
        assert!(output.contains("Unsaved work"), "{output}");
    }
}

#[test]
fn a_copy_and_a_deletion_name_the_cause_of_their_end() {
    for (line, reason, expected) in [
        ("cp dev:file file", "it was given away", "it was given away"),
        ("rm dev:file", "it was given away", "it was given away"),
        ("cp stopped:file file", "", "the space was stopped"),
    ] {
        let files = get(move |upgrade: WebSocketUpgrade| async move {
            upgrade.on_upgrade(move |mut socket| async move {
                let frame = CloseFrame { code: close_code::AWAY, reason: reason.into() };
                socket.send(Message::Close(Some(frame))).await.ok();
                while let Some(Ok(_)) = socket.recv().await {}
            })
        });
        let routes = Router::new().route("/api/v1/spaces/{name}/files", files);
        let server = TestServer::with_routes(Script::default(), routes);
        let (status, _, errors) = run(knot(&server, &Vec::from_iter(line.split(' '))));
        assert!(status == 1 && errors.contains(expected), "{errors}");
    }
}

#[test]
fn an_undelete_names_the_newer_work_of_an_old_home() {
    let mut dev = space("stopped", "stopped", "2.1");
    let files = knot_api::SpaceFiles {
        awaited_work: Some("beta may have newer work".to_owned()),
        ..knot_api::SpaceFiles::default()
    };
    dev["files"] = json!(files);
    let done = Json(json!({"id": "11", "name": "dev", "notes": []}));
    let undelete = axum::routing::post(move || async move { done });
    let routes = Router::new().route("/api/v1/spaces/{name}/undelete", undelete);
    let server = TestServer::with_routes(Script::states(&[dev]), routes);
    let (status, output, errors) = run(knot(&server, &["undelete", "space", "dev"]));
    assert_eq!((status, output.as_str()), (0, "Undeleted space dev.\n"), "{errors}");
    assert!(errors.contains("Note: beta may have newer work"), "{errors}");
}

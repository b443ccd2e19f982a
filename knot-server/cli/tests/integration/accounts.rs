//! Accounts: users, roles, credentials, and spaces that change their owner.

use std::process::{Child, Command};

use axum::extract::{Path, Query};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use axum::{Json, Router};
use knot_test_support::screen::{Screen, put_on};
use serde_json::{Value, json};

use super::server::{Script, TestServer, problem, space};
use super::{TOKEN, knot, run, run_with_input};

/// The routes of the API that need no state.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/me/credentials", get(async || Json(credentials())))
        .route("/me/sessions/{id}", delete(gone))
        .route("/me/sign-out-everywhere", post(gone))
        .route("/me/tokens", post(create_token))
        .route("/me/tokens/{id}", delete(gone))
        .route("/me/offers", get(async || Json(offers())))
        .route("/users", get(async || Json(json!({ "users": [anna(), bert()] }))).post(create_user))
        .route("/users/{user}", get(async || Json(bert())).patch(edit_user).delete(delete_user))
        .route("/users/{user}/{action}", post(act_on_user))
        .route("/users/{user}/credentials", get(async || Json(credentials())))
        .route("/users/{user}/sessions/{id}", delete(gone))
        .route("/users/{user}/tokens/{id}", delete(gone))
        .route("/users/{user}/keys/{key}", delete(gone))
        .route("/roles", get(async || Json(json!({ "roles": [role()] }))))
        .route("/roles/{role}", put(set_role).delete(gone))
        .route("/groups/{group}/roles/{role}", put(async || Json(group())))
        .route("/authorities", post(add_authority))
        .route("/authorities/{fingerprint}", delete(gone))
        .route("/spaces/{name}/transfer", post(async || Json(offered_space())))
        .route("/spaces/{name}/transfer/{user}", delete(async || Json(offered_space())))
        .route("/spaces/{name}/accept", post(accept))
        .route("/spaces/{name}/decline", post(gone))
}

async fn gone() -> StatusCode {
    StatusCode::NO_CONTENT
}

/// The user that is signed in.
pub(crate) fn anna() -> Value {
    json!({
        "id": "22", "name": "anna", "roles": ["user"], "groups": ["science"],
        "permissions": ["own-spaces", "account"], "disabled": null, "time_zone": "UTC",
    })
}

fn bert() -> Value {
    json!({
        "id": "23", "name": "bert", "roles": ["auditor"], "groups": [],
        "permissions": ["see-spaces", "activity", "account"], "disabled": "left", "time_zone": "UTC",
    })
}

/// Returns a group after it was changed.
pub(crate) fn group() -> Value {
    json!({ "name": "science", "description": "", "members": ["anna"], "roles": ["auditor"] })
}

fn role() -> Value {
    json!({ "name": "auditor", "description": "Reads", "permissions": ["activity"], "built_in": true, "second_factor": false })
}

fn token(id: &str, name: &str) -> Value {
    json!({
        "id": id, "name": name, "scopes": ["own-spaces"], "created": "2026-11-20T14:42:05Z",
        "expires": "2026-11-25T14:42:05Z",
    })
}

fn credentials() -> Value {
    json!({
        "sessions": [{
            "id": "-x1", "method": "password", "address": "10.0.0.7", "browser": "Firefox",
            "started": "2026-11-22T12:42:05Z", "expires": "2026-11-23T00:42:05Z", "current": false,
        }],
        "tokens": [token("31", "ci"), token("32", "laptop"), token("33", "laptop")],
        "keys": [],
        "second_factor": {
            "enabled": true, "required": false, "recovery_codes": 9, "accepted_twice": null,
        },
    })
}

fn offers() -> Value {
    json!({ "offers": [{ "space": "77", "name": "api", "owner": "bert" }] })
}

/// Creates a token. Accepts only one particular request.
async fn create_token(Json(body): Json<Value>) -> Response {
    assert_eq!(body, json!({ "name": "ci", "scopes": ["own-spaces"], "days": 3 }));
    let mut created = token("34", "ci");
    created["secret"] = json!("knot_secret");
    (StatusCode::CREATED, Json(created)).into_response()
}

/// Returns a password link, if the request can be repeated safely.
fn password_link(headers: &HeaderMap) -> Value {
    assert!(headers.contains_key("idempotency-key"));
    let url = "https://alpha.example/invitation?code=abc";
    json!({ "user": bert(), "url": url, "expires": "2026-11-25T14:42:05Z" })
}

async fn create_user(headers: HeaderMap, Json(body): Json<Value>) -> Response {
    assert_eq!(body, json!({ "name": "bert", "roles": ["auditor"], "groups": ["science"] }));
    (StatusCode::CREATED, Json(password_link(&headers))).into_response()
}

async fn edit_user(Json(body): Json<Value>) -> Json<Value> {
    assert_eq!(body, json!({ "roles": [] }));
    Json(bert())
}

async fn act_on_user(
    Path((_, action)): Path<(String, String)>,
    headers: HeaderMap,
    body: String,
) -> Response {
    match action.as_str() {
        "disable" => {
            assert_eq!(body, r#"{"reason":"left"}"#);
            Json(bert()).into_response()
        }
        "enable" | "sign-out" => Json(bert()).into_response(),
        "reset" => Json(password_link(&headers)).into_response(),
        action => panic!("{action}"),
    }
}

/// Deletes a user, if the request names a new owner for the user's spaces.
async fn delete_user(Query(query): Query<Vec<(String, String)>>) -> Response {
    match query.as_slice() {
        [] => problem(StatusCode::CONFLICT, "user_in_use", "bert owns spaces: name a new owner"),
        query => {
            assert_eq!(query, [("spaces_to".to_owned(), "anna".to_owned())]);
            StatusCode::NO_CONTENT.into_response()
        }
    }
}

async fn set_role(Json(body): Json<Value>) -> Json<Value> {
    assert_eq!(body, json!({ "description": "Reads", "permissions": ["activity"] }));
    Json(role())
}

const AUTHORITY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA ca";

async fn add_authority(Json(body): Json<Value>) -> Json<Value> {
    assert_eq!(body, json!({ "key": AUTHORITY }));
    Json(json!({ "fingerprint": "SHA256:a/b", "kind": "ssh-ed25519", "label": "ca" }))
}

fn offered_space() -> Value {
    space("stopped", "stopped", "1.1")
}

async fn accept() -> Json<Value> {
    let mut accepted = offered_space();
    accepted["warning"] = json!("The volumes still contain secrets.");
    Json(accepted)
}

/// Runs `knot` with these arguments, which must succeed, and returns its output.
#[track_caller]
fn succeed(server: &TestServer, arguments: &[&str]) -> String {
    let (status, output, errors) = run(knot(server, arguments));
    assert_eq!((status, errors.as_str()), (0, ""), "{arguments:?}");
    output
}

#[test]
fn creating_a_token_prints_only_its_secret_to_stdout() {
    let server = TestServer::start(Script::default());
    let create = ["token", "create", "ci", "--scope", "own-spaces", "--days", "3"];
    let (status, output, errors) = run(knot(&server, &create));
    assert_eq!((status, output.as_str()), (0, "knot_secret\n"), "{errors}");
    assert!(errors.contains("own-spaces") && errors.contains("expires in 3 days"), "{errors}");
    let output = succeed(&server, &[&create[..], &["--json"]].concat());
    assert_eq!(serde_json::from_str::<Value>(&output).unwrap()["secret"], "knot_secret");
    assert_eq!(run(knot(&server, &["token", "create", "ci"])).0, 2, "a token needs a scope");
}

#[test]
fn all_credentials_are_listed_and_can_be_ended() {
    let server = TestServer::start(Script::default());
    let output = succeed(&server, &["sessions"]);
    for expected in ["password", "10.0.0.7", "in 10 hours", "laptop", "SSH keys: none"] {
        assert!(output.contains(expected), "no {expected} in {output}");
    }
    let cases: [(&[&str], &str); 7] = [
        (&["sessions", "end", "-x1"], "DELETE /me/sessions/-x1"),
        (&["sessions", "end", "--all"], "POST /me/sign-out-everywhere"),
        (&["sessions", "end", "-x1", "--user", "bert"], "DELETE /users/bert/sessions/-x1"),
        (&["sessions", "end", "--all", "--user", "bert"], "POST /users/bert/sign-out"),
        (&["token", "delete", "ci"], "DELETE /me/tokens/31"),
        (&["token", "delete", "33", "--user", "bert"], "DELETE /users/bert/tokens/33"),
        (&["key", "remove", "laptop", "--user", "bert"], "DELETE /users/bert/keys/laptop"),
    ];
    for (arguments, request) in cases {
        succeed(&server, arguments);
        let requests = server.requests();
        assert!(requests.iter().any(|one| one == request), "{arguments:?}: {requests:?}");
    }
    let (status, _, errors) = run(knot(&server, &["token", "delete", "laptop"]));
    assert!(status == 5 && errors.contains("32, 33"), "{status} {errors}");
}

#[test]
fn new_users_and_resets_get_a_password_link() {
    let server = TestServer::start(Script::default());
    let create = ["user", "create", "bert", "--role", "auditor", "--group", "science"];
    for arguments in [&create[..], &["user", "reset", "bert"]] {
        let output = succeed(&server, arguments);
        assert!(output.contains("expires in 3 days"), "{output}");
        assert_eq!(output.lines().last(), Some("https://alpha.example/invitation?code=abc"));
    }
}

#[test]
fn users_are_changed_and_disabled() {
    let server = TestServer::start(Script::default());
    let output = succeed(&server, &["user", "ls"]);
    assert!(output.contains("active") && output.contains("disabled: left"), "{output}");
    assert!(succeed(&server, &["user", "show", "bert"]).contains("see-spaces, activity"));
    assert_eq!(succeed(&server, &["user", "edit", "bert", "--no-roles"]), "Changed bert\n");
    let (status, _, errors) = run(knot(&server, &["user", "edit", "bert"]));
    assert!(status == 2 && errors.contains("--role"), "{status} {errors}");
    let disabled = succeed(&server, &["user", "disable", "bert", "--reason", "left"]);
    assert!(disabled.starts_with("Disabled bert"), "{disabled}");
    assert_eq!(succeed(&server, &["user", "enable", "bert"]), "Enabled bert\n");
}

#[test]
fn a_user_who_owns_spaces_is_deleted_only_with_a_new_owner() {
    let server = TestServer::start(Script::default());
    let (status, _, errors) = run(knot(&server, &["user", "delete", "bert"]));
    let expected = "knot: bert owns spaces: name a new owner; add --spaces-to USER\n";
    assert_eq!((status, errors.as_str()), (5, expected));
    let output = succeed(&server, &["user", "delete", "bert", "--spaces-to", "anna"]);
    assert_eq!(output, "Deleted bert; anna owns the spaces now\n");
}

#[test]
fn roles_are_defined_and_given_to_groups() {
    let server = TestServer::start(Script::default());
    let set = ["role", "set", "auditor", "--permission", "activity", "--description", "Reads"];
    assert_eq!(succeed(&server, &set), "auditor grants activity\n");
    let roles = succeed(&server, &["role", "ls"]);
    assert!(roles.contains("auditor  built-in") && roles.contains("Reads"), "{roles}");
    let granted = succeed(&server, &["group", "grant", "science", "auditor"]);
    assert_eq!(granted, "Roles of science: auditor\n");
}

#[test]
fn only_public_keys_of_authorities_are_sent() {
    let server = TestServer::start(Script::default());
    let add = || knot(&server, &["authority", "add", "-"]);
    let key = format!("# Ours.\n{AUTHORITY}\n");
    let (status, output, _) = run_with_input(add(), &key);
    assert_eq!((status, output.as_str()), (0, "Added authority ca SHA256:a/b\n"));
    let (status, _, errors) = run_with_input(add(), "-----BEGIN OPENSSH PRIVATE KEY-----\n");
    assert!(status == 1 && errors.contains("private key"), "{status} {errors}");
    succeed(&server, &["authority", "delete", "SHA256:a/b"]);
}

#[test]
fn a_space_is_offered_to_a_user_who_accepts_it() {
    let server = TestServer::start(Script::default());
    let (status, offered, notes) = run(knot(&server, &["space", "give", "dev", "bert"]));
    assert!(
        status == 0 && notes.contains("keepers delete its earlier backups"),
        "{status} {notes}"
    );
    assert!(offered.contains("knot space accept dev"), "{offered}");
    succeed(&server, &["space", "give", "dev", "bert", "--withdraw"]);
    assert!(server.requests().contains(&"DELETE /spaces/dev/transfer/bert".to_owned()));

    assert!(succeed(&server, &["space", "offers"]).contains("api   bert   77"));
    let accepted = succeed(&server, &["space", "accept", "dev"]);
    assert_eq!(accepted, "You own dev now. The volumes still contain secrets.\n");
    assert_eq!(succeed(&server, &["space", "decline", "api"]), "Declined api\n");
}

/// Starts `knot` on a terminal of its own, where it can ask for passwords. It uses the stored token.
fn on_terminal(server: &TestServer, arguments: &[&str]) -> (Screen, Child) {
    let (screen, line) = Screen::new();
    let mut command = Command::new("setsid");
    command.args(["--ctty", env!("CARGO_BIN_EXE_knot")]).args(arguments).env_clear();
    command.env("XDG_CONFIG_HOME", server.config.path()).env("KNOT_URL", &server.address);
    (screen, put_on(&mut command, &line).spawn().unwrap())
}

#[test]
fn changing_the_password_stores_a_new_token() {
    let server = TestServer::start(Script::default());
    assert_eq!(run(knot(&server, &["login", "--token", TOKEN])).0, 0);
    for (repeated, outcome, status) in
        [("bettre", "nothing was changed", 2), ("better", "Changed the password of anna", 0)]
    {
        let (mut screen, mut child) = on_terminal(&server, &["password"]);
        screen.sees("Current password of anna at ");
        screen.types("pass word\r");
        screen.sees("New password: ");
        screen.types("better\r");
        screen.sees("New password again: ");
        screen.types(&format!("{repeated}\r"));
        screen.sees(outcome);
        assert_eq!(child.wait().unwrap().code(), Some(status));
    }
    let whoami = |token: Option<&str>| {
        let mut whoami = knot(&server, &["whoami"]);
        whoami.env_remove("KNOT_TOKEN").envs(token.map(|token| ("KNOT_TOKEN", token)));
        run(whoami).0
    };
    assert_eq!((whoami(None), whoami(Some(TOKEN))), (0, 3), "only the new token is valid");
    // Another server waits until it knows the new password.
    let sign_in = server.requests().iter().position(|request| request == "POST /sign-in").unwrap();
    assert!(server.causality_tokens()[sign_in].is_some());
}

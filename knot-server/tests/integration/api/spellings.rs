//! Input as users write it gives the same result as clean input, or an error with its line and cause.

use std::fs;

use knot_core::id::Id;
use knot_server_rules::accounts::users;
use reqwest::Method;
use serde_json::json;
use uuid::Uuid;

use super::{
    command::knot,
    fixture::{PASSWORD, fetch, start_server},
};

const START: &str = "name: t\nplatform: docker\nimage: x\n";

fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Returns a public key whose bytes depend on a letter.
fn key(letter: &str) -> String {
    format!("AAAAC3NzaC1lZDI1NTE5AAAAIA{}", letter.repeat(42))
}

#[tokio::test]
async fn an_ordinary_template_equals_the_clean_one() {
    let server = start_server().await;
    let root = server.root().await;
    root.put("/host-policy/ANY", json!(null)).await.ok();
    root.post("/groups", json!({"name": "backend"})).await.ok();
    let mut faults = Vec::new();
    for (written, clean) in [
        ("memory: 4GB\nshm_size: 1.5 Gi\ncpus: 500m", "memory: 4g\nshm_size: 1536m\ncpus: 0.5"),
        ("idle_timeout: 1h30m\nmax_uptime: 2 Hours", "idle_timeout: 90m\nmax_uptime: 2h"),
        ("pull: IfNotPresent\nports: {a: 80/HTTP}", "pull: missing\nports: {a: 80/http}"),
        ("capabilities: net_admin, -Net_Raw", "capabilities: [NET_ADMIN, -NET_RAW]"),
        ("health: {check: 'TCP:80'}\nretired: Yes", "health: {check: 'tcp:80'}\nretired: true"),
        ("backup: {keep: {Days: 2}}", "backup: {keep: {days: 2}}"),
        (
            "schedule: {Sat-Monday: 9am – 5pm, wed: }",
            "schedule: {sat: 09:00-17:00, sun: 09:00-17:00, mon: 09:00-17:00}",
        ),
        (
            "parameters:\n  a: {type: Boolean, default: True}\n  b:\n  c: {type: choice, choices: [x], default: X}",
            "parameters: {a: {type: bool, default: 'true'}, b: {}, c: {type: choice, choices: [x], default: x}}",
        ),
        (
            "environment:\nports:\nvolumes:\nmounts:\nzones:\ndevices:\nparameters:\nbackup: {keep: }",
            "",
        ),
        (
            "environment:\n  - A=b=c\n  - B: 3.10\n  - {name: C, value: NO}",
            "environment: {A: b=c, B: '3.10', C: 'NO'}",
        ),
        ("x-a: &a {A: b}\nx-b: [1]\nenvironment: {<<: *a}", "environment: {A: !!str b}"),
        ("groups: Backend\nzones: 007", "groups: [backend]\nzones: ['007']"),
        (
            "volumes: [data:/data/]\nmounts: ['/a/:/b/:RO']",
            "volumes: {data: /data}\nmounts: {/b: '/a:ro'}",
        ),
        ("command: cd /tmp && serve", "command: [sh, -c, cd /tmp && serve]"),
        ("command: |\n  echo a\n  echo b", "command: [sh, -c, \"echo a\\necho b\"]"),
        ("description: “a\u{a0}b”\n---\n", "description: \"\\u201ca\\u00a0b\\u201d\""),
    ] {
        // A file must not leave out the limits of the one before, so each has a template of its own.
        let start = START.replace("name: t", &format!("name: t{}", Uuid::now_v7().simple()));
        root.apply(&format!("{start}{clean}\n")).await.ok();
        let file = format!("---\n---\n{}{written}\n", start.replace("docker", "Docker"));
        let request = root.request(Method::PUT, "/templates").body(utf16(&file));
        let applied = fetch(request.header("content-type", "application/yaml")).await;
        if applied.json()["outcome"] != "unchanged" {
            faults.push(format!("{written}\n{}", applied.text));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

#[tokio::test]
async fn an_ambiguous_template_is_refused_with_the_line_and_the_cause() {
    let server = start_server().await;
    let root = server.root().await;
    let mut faults = Vec::new();
    for (rest, line, cause) in [
        ("environment:\n\u{a0}\u{a0}A: b", 5, "no-break space"),
        ("environment:\n  A:\u{a0}b", 5, "no-break space"),
        ("memory: “4g”", 4, "curly quote"),
        ("environment:\n\tA: b", 5, "indent with spaces, not tabs"),
        ("environment:\n  A: !secret abc", 5, "unknown tag `!secret`"),
        ("zones: [!lab]", 4, "in quotes, as in \"!lab\""),
        ("---\nname: u", 5, "a file of its own"),
        ("environment:\n  PATH: /opt/bin:$PATH", 5, "does not replace $PATH"),
        ("environment:\n  - A=b\n  - B", 6, "NAME=VALUE"),
        ("ports:\n  - 8080:80", 5, "needs a name"),
        ("volumes:\n  a: {path: /a, size: 10}", 5, "too small"),
        ("idle_timeout: 30", 4, "a unit is missing"),
        ("schedule:\n  mon-fri: 08:00-18:00\n  fri: 08:00-12:00", 6, "twice"),
        ("schedule:\n  mon: 08:00-18:00\n  mond4y: 08:00-12:00", 6, "invalid day"),
        ("x-a: 1\ncolour: red", 5, "unknown field `colour`"),
        (&format!("x-a: {}{}", "[".repeat(40), "]".repeat(40)), 4, "nested too deeply"),
    ] {
        let refused = root.apply(&format!("{START}{rest}\n")).await;
        let problem = refused.json();
        if problem["line"] != line
            || !problem["detail"].as_str().is_some_and(|all| all.contains(cause))
        {
            faults.push(format!("{rest}\n{}", refused.text));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
    for (file, start) in
        [("# nothing\n", "the file is empty"), ("name: t\nimage: x\n", "missing field `platform`")]
    {
        let problem = root.apply(file).await.problem("invalid_template");
        assert!(problem["detail"].as_str().unwrap().starts_with(start), "{problem}");
    }
}

#[tokio::test]
async fn a_body_from_windows_is_read_and_other_encodings_are_refused() {
    let server = start_server().await;
    let root = server.root().await;
    let send = |body: Vec<u8>| {
        let request = root.request(Method::POST, "/groups").body(body);
        fetch(request.header("content-type", "application/json"))
    };
    let group = |name: &str| format!("{{\r\n  \"name\": \"{name}\"\r\n}}\r\n");
    let marked = |name: &str| format!("\u{feff}{}", group(name));
    for (name, body) in [
        ("plain", group("plain").into_bytes()),
        ("marked", marked("marked").into_bytes()),
        ("little", marked("little").encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("big", marked("big").encode_utf16().flat_map(u16::to_be_bytes).collect()),
    ] {
        assert_eq!(send(body).await.ok()["name"], name);
    }
    for (body, cause) in [
        (marked("a").chars().map(u32::from).flat_map(u32::to_le_bytes).collect(), "UTF-32"),
        (group("a").encode_utf16().flat_map(u16::to_le_bytes).collect(), "without a byte order"),
        (b"{\n\"name\": \"b\xfcro\"}".to_vec(), "line 2 is not valid UTF-8"),
    ] {
        let problem = send(body).await.problem("malformed_request");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.contains(cause) && detail.ends_with("save the text as UTF-8"), "{detail}");
    }
}

#[tokio::test]
async fn requests_have_the_same_grammars() {
    let server = start_server().await;
    let root = server.root().await;
    let limits = json!({"memory": "1.5 GB", "disk": "Unlimited", "cpus": "2500m"}).to_string();
    let request = root.request(Method::PATCH, "/limits").body(utf16(&limits));
    let stored = fetch(request.header("content-type", "application/json")).await.ok();
    assert_eq!(
        [&stored["memory"], &stored["disk"], &stored["cpus"]],
        ["1536m", "unlimited", "2.5"]
    );
    root.patch("/limits", json!({"memory": "64"})).await.problem("invalid_value");
    let token = json!({"name": "a", "scopes": ["Own-Spaces"], "days": "2 weeks"});
    assert_eq!(root.post("/me/tokens", token).await.ok()["scopes"], json!(["own-spaces"]));
    let channel =
        json!({"target": {"kind": "Webhook", "url": "http://127.0.0.1:9"}, "delay": "2 min"});
    assert_eq!(root.put("/channels/a", channel).await.ok()["delay"], 120);
    let policy = root.put("/host-policy/Mount:%2Fsrv%2F:RO", json!(null)).await.ok();
    assert_eq!(policy["allowed"], json!(["mount:/srv:ro"]));
    let keys = format!("ssh-ed25519 {} a\r\nssh-ed25519 {} b", key("A"), key("B"));
    root.post("/me/keys", json!({"key": keys})).await.ok();
    assert_eq!(root.get("/me/keys").await.ok()["keys"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn names_that_differ_only_in_case_are_one_name() {
    let server = start_server().await;
    let root = server.root().await;
    server.create_user("anna").await;
    root.post("/users", json!({"name": "ANNA"})).await.problem("name_taken");
    let sign_in = async |name: &str, password: &str| {
        let request = json!({"user": name, "password": password});
        server.anonymous().post("/sign-in", request).await.ok()["user"]["name"].clone()
    };
    assert_eq!(sign_in(" Anna ", PASSWORD).await, "anna");
    assert_eq!(root.get("/users/aNNa").await.ok()["name"], "anna");

    // An earlier release has created a second account. Both keep working.
    let id = Id::from_uuid(Uuid::now_v7());
    users::create(&server.replica, id, "ANNA", [].into(), server.author()).await.unwrap();
    let hash = server.app.passwords.hash("another password").await.unwrap();
    users::reset(&server.replica, id, users::Reset::with_password(hash), server.author())
        .await
        .unwrap();
    assert_eq!(sign_in("ANNA", "another password").await, "ANNA");
    assert_eq!(sign_in("anna", PASSWORD).await, "anna");
    root.patch("/users/ANNA", json!({"name": "ANNA"})).await.ok();
    root.get("/users/Anna").await.problem("not_found");
    root.delete("/users/ANNA").await.ok();
    root.delete("/users/ANNA").await.problem("not_found");
    assert_eq!(root.patch("/users/anna", json!({"name": "Anna"})).await.ok()["name"], "Anna");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_reads_files_and_stdin_as_windows_writes_them() {
    let (server, home) = (start_server().await, tempfile::tempdir().unwrap());
    let run = async |arguments: &[&str], input: &str| {
        let result = knot(&server, home.path(), arguments, input).await;
        assert_eq!(result.code, Some(0), "{arguments:?}: {}", result.errors);
        result.output
    };
    let path = home.path().join("file");
    let (file, saved) =
        (path.to_str().unwrap(), |text: &str| fs::write(&path, utf16(text)).unwrap());

    // This is refused before the command even looks for a token.
    saved("PuTTY-User-Key-File-3: ssh-ed25519\nPrivate-Lines: 1\nAAAA\n");
    let refused = knot(&server, home.path(), &["key", "add", file], "").await;
    assert!(refused.errors.contains("is a private key"), "{}", refused.errors);

    let password = format!("\u{feff}{PASSWORD}\r\n");
    run(&["login", &server.url(""), "--user", "Root", "--password-stdin"], &password).await;
    run(&["variable", "set", "v"], "\u{feff}a\r\n“b”\r\n").await;
    assert_eq!(server.root().await.get("/variables").await.ok()["variables"][0]["value"], "a\n“b”");
    saved(START);
    assert!(run(&["template", "apply", file], "").await.starts_with("Created t"));
    let block = format!(
        "---- BEGIN SSH2 PUBLIC KEY ----\nComment: b\n{}\n---- END SSH2 PUBLIC KEY ----",
        key("B")
    );
    saved(&format!("ssh-ed25519 {} a\n{block}\n", key("A")));
    let added = run(&["key", "add", file, "--days", "1w"], "").await;
    assert!(added.starts_with("Added key a ") && added.contains("\nAdded key b "), "{added}");
}

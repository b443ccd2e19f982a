//! What a share takes from a space, and when its guest may enter.

use knot_core::{
    generation::Generation,
    id::Id,
    model::{ObservedState, Space, Template},
    net::{AgentPresence, KeyPair},
    schema::Edit,
};
use knot_facts::{
    migrations::guests::mark,
    resolved_template::{ResolvedTemplate, resolve},
};
use knot_records::{Audience, SpaceStatus};
use knot_server_rules::secrets::ssh_agent;
use serde_json::{Value, json};

use super::{APP, TEMPLATE, anna_with_secrets, create};
use crate::api::{
    command::knot,
    fixture::{Client, Cluster, Server, start_server, wait_until},
    pages::open,
};

/// Reports a state of a generation, as the home would.
async fn report(home: &Server, space: &str, state: ObservedState, fits_guests: bool) {
    let agent = Some(KeyPair::generate().unwrap().public());
    let generation = Generation { term: 1, n: 1 };
    let status = SpaceStatus { state, generation, agent, fits_guests, ..SpaceStatus::default() };
    home.publish_status(space, status).await;
}

/// Like [`report`], for a generation with these users.
async fn report_audience(home: &Server, space: &str, state: ObservedState, audience: Audience) {
    let agent = Some(KeyPair::generate().unwrap().public());
    let generation = Generation { term: 1, n: 1 };
    let status = SpaceStatus { state, generation, agent, audience, ..SpaceStatus::default() };
    home.publish_status(space, status).await;
}

/// Returns why a user may not enter the space `app`.
async fn refusal(user: &Client) -> Option<String> {
    let response = user.get("/spaces/app/terminals").await;
    (response.status == 403).then(|| response.json()["detail"].to_string())
}

fn is_own_principal(server: &Server, space: &str) -> bool {
    server.space(space).is_apart()
}

#[tokio::test]
async fn a_guest_enters_no_instance_with_a_secret_that_its_template_has_lost() {
    let server = start_server().await;
    let (anna, root) = (anna_with_secrets(&server).await, server.root().await);
    let (bert, app) = (server.create_user("bert").await, create(&anna, "app", Value::Null).await);
    anna.post("/spaces/app/shares", json!({"user": "bert"})).await.ok();
    anna.put("/spaces/app/consent", json!({})).await.ok();
    root.post("/groups", json!({"name": "team"})).await.ok();
    root.put("/groups/team/members/anna", json!({})).await.ok();
    root.apply(&format!("{TEMPLATE}groups: [team]\n")).await.ok();
    for has_reserved in [true, false] {
        let audience = Audience { has_reserved, ..Audience::default() };
        report_audience(&server, &app, ObservedState::Running, audience).await;
        assert_eq!(refusal(&bert).await.is_some(), has_reserved);
    }
}

#[tokio::test]
async fn a_guest_enters_no_instance_that_has_more_than_was_shared() {
    let mut cluster = Cluster::start().await;
    let anna = anna_with_secrets(&cluster.a).await;
    let bert = cluster.a.create_user("bert").await;
    let app = create(&anna, "app", json!({"url": APP})).await;
    let ([_, at_b], guests) = (cluster.clients(&anna).await, cluster.clients(&bert).await);
    cluster.partition().await;
    report(&cluster.a, &app, ObservedState::Running, false).await;
    let shared = at_b.post("/spaces/app/shares", json!({"user": "bert"})).await.ok();
    assert_eq!(shared["awaits_restart"], false, "this server knows of no start");
    cluster.heal().await;
    for guest in &guests {
        assert!(refusal(guest).await.unwrap().contains("knot space restart app"));
        assert_eq!(guest.get("/spaces/app").await.ok()["awaits_restart"], true);
    }
    assert_eq!(refusal(&anna).await, None);

    anna.put("/spaces/app/consent", json!({})).await.ok();
    assert_eq!(refusal(&bert).await, None);
    cluster.a.create_user("carl").await;
    anna.post("/spaces/app/shares", json!({"user": "carl"})).await.ok();
    for (state, fits_guests, may_enter) in [
        (ObservedState::Provisioning, false, false),
        (ObservedState::Failed, false, false),
        (ObservedState::Stopping, false, false),
        (ObservedState::Stopped, false, true),
        (ObservedState::Running, true, true),
    ] {
        report(&cluster.a, &app, state, fits_guests).await;
        assert_eq!(refusal(&bert).await.is_none(), may_enter, "{state:?}");
    }

    let generation = Generation { term: 1, n: 2 };
    let later = AgentPresence { generation, ..AgentPresence::default() };
    let id: Id<Space> = app.parse().unwrap();
    cluster.a.replica.publish_presence(id, Some(&later)).await.unwrap();
    wait_until(&cluster.a.replica, || !cluster.a.replica.presence::<AgentPresence>(id).is_empty())
        .await;
    assert!(refusal(&bert).await.is_some(), "the record of this generation is missing");
}

#[tokio::test]
async fn no_consent_lets_a_guest_into_an_instance_with_old_files() {
    let server = start_server().await;
    let (anna, bert) = (anna_with_secrets(&server).await, server.create_user("bert").await);
    let app = create(&anna, "app", Value::Null).await;
    anna.post("/spaces/app/shares", json!({"user": "bert"})).await.ok();
    anna.put("/spaces/app/consent", json!({})).await.ok();
    anna.post("/spaces/app/start", json!({})).await.ok();
    for has_old_files in [true, false] {
        let audience = Audience { has_old_files, ..Audience::default() };
        report_audience(&server, &app, ObservedState::Running, audience).await;
        assert_eq!(refusal(&bert).await.is_some(), has_old_files);
    }
    assert_eq!(bert.get("/spaces/app").await.ok()["restart_due"], false);
    let unshared = anna.post("/spaces/app/unshare", json!({"user": "bert"})).await.ok();
    assert_eq!(unshared["restart_due"], true);
}

#[tokio::test]
async fn a_new_owner_enters_no_instance_that_has_started_for_the_former_one() {
    let server = start_server().await;
    let (anna, bert) = (anna_with_secrets(&server).await, server.create_user("bert").await);
    let app = create(&anna, "app", Value::Null).await;
    let of_owner = || Audience { owner: Some(server.space(&app).owner()), ..Audience::default() };
    let of_anna = of_owner();
    anna.post("/spaces/app/start", json!({})).await.ok();
    report_audience(&server, &app, ObservedState::Running, of_anna.clone()).await;
    anna.post("/spaces/app/transfer", json!({"user": "bert"})).await.ok();
    let accepted = bert.post("/spaces/app/accept", json!({})).await.ok();
    assert_eq!(accepted["restart_due"], true, "{accepted}");
    assert!(refusal(&bert).await.unwrap().contains("former owner"));
    create(&bert, "other", Value::Null).await;
    let to_app = json!({"space": "app", "port": 5432});
    let forward = async || bert.put("/spaces/other/forwards/5432", to_app.clone()).await;
    assert!(forward().await.problem("forbidden")["detail"].to_string().contains("former owner"));
    for (state, audience, may_enter) in [
        (ObservedState::Stopping, of_anna.clone(), false),
        (ObservedState::Failed, of_anna.clone(), true),
        (ObservedState::Stopped, of_anna, true),
        (ObservedState::Running, of_owner(), true),
    ] {
        report_audience(&server, &app, state, audience).await;
        assert_eq!(refusal(&bert).await.is_none(), may_enter, "{state:?}");
    }
    forward().await.ok();
}

#[tokio::test]
async fn a_space_that_had_guests_is_its_own_principal_until_its_owner_consents() {
    let server = start_server().await;
    let anna = anna_with_secrets(&server).await;
    let app = create(&anna, "app", Value::Null).await;
    let (owner, guest) = (server.space(&app).owner(), json!({"user": "root"}));
    let forwards_agent =
        || ssh_agent::refusal(&server.replica, owner, app.parse().unwrap()).is_none();
    let copy = async |name: &str| {
        let copy = anna.post("/spaces/app/copy", json!({"name": name})).await.ok();
        is_own_principal(&server, copy["id"].as_str().unwrap())
    };
    assert!(!is_own_principal(&server, &app) && forwards_agent() && !copy("before").await);
    for route in ["shares", "unshare"] {
        anna.post(&format!("/spaces/app/{route}"), guest.clone()).await.ok();
        assert!(is_own_principal(&server, &app) && !forwards_agent(), "{route}");
    }
    assert!(copy("after").await, "a program of the guest is in the copy too");
    anna.put("/spaces/app/forwards/5432", json!({"space": "before", "port": 5432})).await.ok();

    anna.post("/spaces/app/shares", guest).await.ok();
    anna.put("/spaces/app/consent", json!({})).await.ok();
    assert!(!is_own_principal(&server, &app) && forwards_agent());
    let root = server.space(&app).shared_with().next().unwrap();
    assert!(ssh_agent::refusal(&server.replica, root, app.parse().unwrap()).is_some());
}

#[tokio::test]
async fn a_given_space_is_its_own_principal_until_its_new_owner_consents() {
    let server = start_server().await;
    let (anna, bert) = (anna_with_secrets(&server).await, server.create_user("bert").await);
    let app = create(&anna, "app", Value::Null).await;
    anna.post("/spaces/app/transfer", json!({"user": "bert"})).await.ok();
    assert!(!is_own_principal(&server, &app));
    bert.post("/spaces/app/accept", json!({})).await.ok();
    assert!(is_own_principal(&server, &app), "a program of Anna would reach Bert's other spaces");
    bert.put("/spaces/app/consent", json!({})).await.ok();
    assert!(!is_own_principal(&server, &app));
}

#[tokio::test]
async fn a_share_that_an_earlier_release_has_ended_still_counts() {
    let server = start_server().await;
    let anna = anna_with_secrets(&server).await;
    let guest = server.root().await.get("/me").await.ok()["id"].as_str().unwrap().parse().unwrap();
    for (name, was_shared) in [("private", false), ("shared", true)] {
        let space = create(&anna, name, Value::Null).await;
        let id = space.parse().unwrap();
        for is_shared in [was_shared, false] {
            let change = move |edit: &mut Edit<'_, Space>| {
                edit.set(Space::consent, None);
                match is_shared {
                    true => edit.put(Space::shares, &guest, edit.ownership),
                    false => edit.remove_entry(Space::shares, &guest),
                }
                Ok(())
            };
            server.replica.edit(id, server.author(), change).await.unwrap();
        }
        assert!(mark(&server.replica, id).await.is_ok());
        assert_eq!(is_own_principal(&server, &space), was_shared);
    }
}

#[tokio::test]
async fn secret_parameters_need_the_consent_too() {
    let server = start_server().await;
    let file = "name: vault\nplatform: docker\nimage: busybox\nenvironment: {KEY: '${{ .param.key }}'}\n\
        parameters: {key: {type: secret, required: true, pattern: '.+'}}\n";
    server.root().await.apply(file).await.ok();
    let anna = server.create_user("anna").await;
    let wanted = json!({"name": "app", "template": "vault", "parameters": {"key": "annas"}});
    let app = anna.post("/spaces", wanted).await.ok()["id"].as_str().unwrap().to_owned();
    let at_start = || {
        let space = server.replica.get::<Space>(app.parse().unwrap()).unwrap();
        let template = Template::clone(&server.replica.get(space.template).unwrap());
        let chosen = ResolvedTemplate::new(space.template, template);
        let filled = resolve(server.app.keys.keyring(), &space, &chosen, Generation::default());
        filled.unwrap().environment["KEY"].clone()
    };
    assert_eq!(at_start(), "annas");
    anna.post("/spaces/app/shares", json!({"user": "root"})).await.ok();
    assert_eq!(at_start(), "");
    anna.put("/spaces/app/consent", json!({})).await.ok();
    assert_eq!(at_start(), "annas");
}

#[tokio::test]
async fn a_guest_gets_nothing_that_a_template_reserves_for_its_groups() {
    for gift in [
        "registry: {user: team, password: secret}\n",
        "environment: {KEY: '${{ .var.key }}'}\n",
        "deploy key",
        "secret variable",
    ] {
        let server = start_server().await;
        let root = server.root().await;
        let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
        root.post("/groups", json!({"name": "team"})).await.ok();
        root.put("/groups/team/members/anna", json!({})).await.ok();
        root.put("/variables/key", json!({"value": "hidden", "secret": true})).await.ok();
        let file = "name: dev\nplatform: docker\nimage: busybox\ngroups: [team]\n";
        root.apply(file).await.ok();
        anna.create_space("app", "dev").await;
        anna.post("/spaces/app/shares", json!({"user": "bert"})).await.ok();
        assert_eq!(refusal(&bert).await, None);

        if gift == "deploy key" {
            let key = json!({"name": "deploy", "kind": "ssh-key", "scope": ["*"]});
            let effects =
                root.post("/templates/dev/secrets", key).await.ok()["effects"].to_string();
            assert!(effects.contains("loses access to 1 space (app)"), "{effects}");
        } else if gift == "secret variable" {
            let set = async |secret: bool| {
                let wanted = json!({"value": "x", "secret": secret});
                root.put("/variables/other", wanted).await.ok()["effects"].to_string()
            };
            set(false).await;
            root.apply(&format!("{file}environment: {{KEY: '${{{{ .var.other }}}}'}}\n"))
                .await
                .ok();
            assert_eq!(set(false).await, "null");
            assert!(set(true).await.contains("loses access to 1 space (app)"));
            assert_eq!(set(true).await, "null");
        } else {
            root.apply(&format!("{file}{gift}")).await.ok();
        }
        assert!(refusal(&bert).await.unwrap().contains("template's groups"), "{gift}");
        anna.post("/spaces/app/shares", json!({"user": "bert"})).await.problem("forbidden");
    }
}

#[tokio::test]
async fn the_command_and_the_page_say_what_a_share_takes() {
    let server = start_server().await;
    let (anna, home) = (anna_with_secrets(&server).await, tempfile::tempdir().unwrap());
    let secret = json!({"name": "API_KEY", "kind": "variable", "value": "abcdef", "scope": ["*"]});
    anna.post("/me/secrets", secret).await.ok();
    let app = create(&anna, "app", Value::Null).await;
    report(&server, &app, ObservedState::Running, false).await;
    let run = async |line: &str| {
        let token = ["--token", anna.token.as_deref().unwrap()];
        let arguments = Vec::from_iter(line.split(' ').chain(token));
        let ran = knot(&server, home.path(), &arguments, "").await;
        assert_eq!(ran.code, Some(0), "{}", ran.errors);
        ran.output + &ran.errors
    };
    assert!(!run("space show app").await.contains("withheld"));
    let shared = run("space share app root").await;
    for part in ["secrets: API_KEY", "`knot space consent app`", "`knot space restart app`"] {
        assert!(shared.contains(part), "{shared}");
    }
    assert!(run("space show app").await.contains("API_KEY withheld"));

    let page = open(&server, "/spaces/app/sharing", Some("anna")).await.text;
    for part in ["API_KEY", "Allow secrets", "Restart now"] {
        assert!(page.contains(part), "{page}");
    }
}

//! Edits that name their heads: merges, clashes, and the conflicts that partitions leave.

use serde_json::{Value, json};

use super::fixture::{Cluster, start_server};

fn file(rest: &str) -> String {
    format!("name: rust\nplatform: docker\nimage: x\n{rest}\n")
}

/// Adds a choice for the first clash of a problem to a request.
fn choosing(mut request: Value, problem: &Value, chosen: Value) -> Value {
    let clash = &problem["clashes"][0];
    request["choices"] =
        json!([{"field": clash["field"], "revision": clash["revision"], "use": chosen}]);
    request
}

#[tokio::test]
async fn a_clash_saves_nothing_until_the_newest_value_is_answered() {
    let server = start_server().await;
    let root = server.root().await;
    let save = async |request| root.patch("/templates/rust", request).await;
    for (chosen, expected) in
        [(json!("mine"), "2g"), (json!("theirs"), "4g"), (json!({"value": "1g"}), "1g")]
    {
        let heads = root.apply(&file("memory: 1g")).await.ok()["template"]["heads"].take();
        let mine = json!({"file": file("memory: 2g\ncpus: 2"), "heads": heads});
        root.apply(&file("memory: 3g")).await.ok();
        let first = save(mine.clone()).await.problem("clash");
        let shown = ["mine", "theirs", "author"].map(|part| first["clashes"][0][part].clone());
        assert_eq!(shown, ["2g", "3g", "root"]);
        assert_eq!(root.get("/templates/rust").await.ok()["cpus"], Value::Null);

        root.apply(&file("memory: 4g")).await.ok();
        let second = save(choosing(mine.clone(), &first, json!("mine"))).await.problem("clash");
        for (typed, code) in [("lots", "invalid_value"), ("1k", "invalid_template")] {
            save(choosing(mine.clone(), &second, json!({"value": typed}))).await.problem(code);
        }
        let request = choosing(mine, &second, chosen);
        let saved = save(request.clone()).await.ok()["template"]["file"].take();
        assert_eq!((&saved["memory"], &saved["cpus"]), (&json!(expected), &json!(2)));
        assert_eq!(save(request).await.ok()["outcome"], "unchanged");
    }
}

#[tokio::test]
async fn an_old_file_restores_neither_access_nor_a_password() {
    let server = start_server().await;
    let root = server.root().await;
    let with = |password: &str, rest: &str| {
        file(&format!("registry: {{user: a, password: {password}}}\n{rest}"))
    };
    let old = root.apply(&with("first", "")).await.ok()["template"].take();
    let new =
        root.apply(&with("second", "groups: []\nvolumes: {a: /x}")).await.ok()["template"].take();
    let save = async |file| {
        root.patch("/templates/rust", json!({"file": file, "heads": old["heads"]})).await
    };

    let saved = save(with("sealed", "icon: go")).await.ok()["template"].take();
    assert_eq!((&saved["icon"], &saved["everybody"]), (&json!("go"), &json!(false)));
    assert_eq!(saved["config_hash"], new["config_hash"]);
    let clash = save(with("third", "")).await.problem("clash")["clashes"][0].take();
    assert_eq!([&clash["mine"], &clash["theirs"]], ["sealed"; 2]);
    // Each file is valid, but not both together.
    save(with("sealed", "volumes: {b: /x}")).await.problem("invalid_template");
}

#[tokio::test]
async fn edits_of_a_space_merge_or_clash() {
    let server = start_server().await;
    let root = server.root().await;
    root.apply(&file("parameters: {size: {type: number}}")).await.ok();
    for name in ["web", "db", "cache"] {
        root.create_space(name, "rust").await;
    }
    let heads = root.get("/spaces/web").await.ok()["heads"].take();
    root.patch("/spaces/web", json!({"note": "theirs", "depends_on": ["db"]})).await.ok();
    let stale = json!({"heads": heads, "note": "", "depends_on": ["cache"]});
    let merged = root.patch("/spaces/web", stale).await.ok();
    assert_eq!(merged["note"], "theirs");
    assert_eq!(merged["depends_on"].as_array().unwrap().len(), 2);
    root.patch("/spaces/web", json!({"heads": ["x"]})).await.problem("malformed_request");

    let set = async |request| root.put("/spaces/web/parameters", request).await;
    set(json!({"parameters": {"size": "1"}})).await.ok();
    let mine = json!({"heads": heads, "parameters": {"size": "2"}});
    let clash = set(mine.clone()).await.problem("clash");
    set(choosing(mine.clone(), &clash, json!({"value": "x"}))).await.problem("invalid_parameter");
    let saved = set(choosing(mine, &clash, json!({"value": "3"}))).await.ok();
    assert_eq!(saved["parameters"]["size"], "3");
}

#[tokio::test]
async fn conflicts_are_resolved_one_by_one_and_only_once() {
    let mut cluster = Cluster::start().await;
    let admins = cluster.admins().await;
    let [root, _] = &admins;
    root.apply(&file("")).await.ok();
    let space = format!("/spaces/{}", root.create_space("web", "rust").await);
    root.create_space("taken", "rust").await;
    cluster.partition().await;
    for (admin, n) in admins.iter().zip(1..) {
        let rest =
            format!("command: sleep {n}\ncpus: {n}\nidle_timeout: {n}h\nports: {{web: {n}/http}}");
        admin.apply(&file(&rest)).await.ok();
        admin.patch(&space, json!({"name": format!("web{n}"), "note": n.to_string()})).await.ok();
    }
    cluster.heal().await;
    let resolve = async |path: &str, field: &str, value: &str| {
        root.post(&format!("{path}/resolve"), json!({"field": field, "value": value})).await
    };
    let template = "/templates/rust";
    resolve(template, "ports/web", "many").await.problem("invalid_value");
    for (field, value) in
        [("command", "sleep 3"), ("millicpus", "0.5"), ("idle_timeout", "2h"), ("ports/web", "")]
    {
        resolve(template, field, value).await.ok();
    }
    resolve(template, "millicpus", "1").await.problem("not_found");
    let expected = file("command:\n- sleep\n- \"3\"\ncpus: 0.5\nidle_timeout: 2h");
    assert_eq!(root.apply(&expected).await.ok()["outcome"], "unchanged");

    resolve(&space, "name", "taken").await.problem("name_taken");
    resolve(&space, "name", "web1").await.ok();
    let resolved = resolve(&space, "note", "2").await.ok();
    assert_eq!([&resolved["name"], &resolved["note"]], ["web1", "2"]);
    assert_eq!(resolved["conflicts"], json!([]));
}

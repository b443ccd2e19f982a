//! Forms that carry rights: they replace nothing, and save only what their user has changed.

use serde_json::json;

use crate::{
    api::fixture::{PASSWORD, start_server},
    e2e::browser::Browser,
};

const REFUSED: &str =
    "document.querySelector('[data-refusal]')?.innerText.includes('already exists')";

async fn saved(browser: &mut Browser, message: &str) {
    browser.until(&format!("document.body.innerText.includes('{message}')")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, often"]
async fn a_form_undoes_no_change_of_another_admin() {
    let server = start_server().await;
    let Some(mut browser) = Browser::start().await else { return };
    let root = server.root().await;
    server.create_user_with("dora", &["user", "operator"]).await;
    root.put("/roles/support", json!({"permissions": ["see-spaces", "users"]})).await.ok();
    root.put("/variables/TOKEN", json!({"value": "plain"})).await.ok();
    browser.sign_in_as(&server.url("/"), "root", PASSWORD).await;

    browser.open(&server.url("/users/dora")).await;
    browser.loaded("[value=auditor]").await;
    browser.click("[value=auditor]").await;
    root.patch("/users/dora", json!({"roles": ["user"]})).await.ok();
    browser.click("#general button").await;
    saved(&mut browser, "User saved.").await;
    assert_eq!(root.get("/users/dora").await.ok()["roles"], json!(["auditor", "user"]));

    browser.open(&server.url("/roles")).await;
    browser.loaded("#role-support").await;
    browser.click("#role-support summary").await;
    browser.click("#role-support [value=activity]").await;
    root.put("/roles/support", json!({"permissions": ["see-spaces"], "description": "Helps"}))
        .await
        .ok();
    browser.click("#role-support .actions button").await;
    saved(&mut browser, "Role saved.").await;
    browser.click(".heading .primary").await;
    browser.fill("#name", "support").await;
    browser.press_enter().await;
    browser.until(REFUSED).await;
    let roles = root.get("/roles").await.ok()["roles"].take();
    let role = roles.as_array().unwrap().iter().find(|role| role["name"] == "support").unwrap();
    assert_eq!(
        (&role["description"], &role["permissions"]),
        (&json!("Helps"), &json!(["activity", "see-spaces"]))
    );

    browser.open(&server.url("/variables")).await;
    browser.loaded("td button").await;
    browser.click("td button").await;
    browser.fill("td [name=description]", "Ours").await;
    root.put("/variables/TOKEN", json!({"value": "hidden", "secret": true})).await.ok();
    browser.click("td .primary").await;
    saved(&mut browser, "Variable saved.").await;
    browser.open(&server.url("/variables")).await;
    browser.loaded("td button").await;
    browser.click(".heading .primary").await;
    browser.fill("#name", "TOKEN").await;
    browser.press_enter().await;
    browser.until(REFUSED).await;
    let variable = root.get("/variables").await.ok()["variables"][0].take();
    assert_eq!((&variable["secret"], &variable["description"]), (&json!(true), &json!("Ours")));
}

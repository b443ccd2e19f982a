//! The SCIM client of an identity provider.

use reqwest::{Method, header};
use serde_json::{Value, json};

use crate::api::fixture::{Client, HttpResponse, fetch};

/// A client with a SCIM token of the provider `acme`.
pub(crate) struct Directory(pub(crate) Client);

impl Directory {
    /// Adds the provider, and connects to the admin's server.
    pub(crate) async fn add(admin: &Client) -> Self {
        admin.post("/providers", json!({"name": "acme"})).await.ok();
        Self::connect(admin).await
    }

    /// Creates a token for the existing provider.
    pub(crate) async fn connect(admin: &Client) -> Self {
        let added = admin.post("/providers/acme/tokens", json!({"label": "sync"})).await.ok();
        Self(Client { token: added["secret"].as_str().map(str::to_owned), ..admin.clone() })
    }

    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> HttpResponse {
        let Client { base, http, token, .. } = &self.0;
        let request = http
            .request(method, format!("{base}/scim/v2/{path}"))
            .bearer_auth(token.as_ref().unwrap())
            .header(header::CONTENT_TYPE, "application/scim+json; charset=utf-8");
        fetch(request.body(body.map(|body| body.to_string()).unwrap_or_default())).await
    }

    pub(crate) async fn get(&self, path: &str) -> HttpResponse {
        self.send(Method::GET, path, None).await
    }

    pub(crate) async fn delete(&self, path: &str) -> HttpResponse {
        self.send(Method::DELETE, path, None).await
    }

    pub(crate) async fn patch(&self, path: &str, operations: Value) -> HttpResponse {
        let schemas = ["urn:ietf:params:scim:api:messages:2.0:PatchOp"];
        self.send(Method::PATCH, path, Some(json!({"schemas": schemas, "Operations": operations})))
            .await
    }

    /// Creates a resource, and returns its id.
    pub(crate) async fn create(&self, path: &str, resource: Value) -> String {
        let created = self.send(Method::POST, path, Some(resource)).await;
        assert_eq!(created.status, 201, "{}", created.text);
        created.json()["id"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn create_user(&self, name: &str) -> String {
        self.create("Users", json!({"externalId": name, "userName": format!("{name}@example.org")}))
            .await
    }

    pub(crate) async fn create_group(&self, name: &str, members: &[&str]) -> String {
        let members: Vec<_> = members.iter().map(|id| json!({"value": id})).collect();
        self.create("Groups", json!({"displayName": name, "members": members})).await
    }

    pub(crate) async fn set_active(&self, user: &str, active: bool) {
        let operations = json!([{"op": "replace", "value": {"active": active}}]);
        self.patch(&format!("Users/{user}"), operations).await.ok();
    }
}

//! Tests of accounts: who may do what, on every server, and after any partition.
//!
//! If a test's comment begins with a name such as `last-admins`, the test plays the failure
//! schedule of that name. A and B are two servers; what each does in a schedule happens during a
//! partition between them.

mod authenticator;
mod command;
mod connections;
mod erasure;
mod grants;
mod groups;
mod leavers;
mod links;
mod offers;
mod openid;
mod pairs;
mod passkeys;
mod quota;
mod resets;
pub(crate) mod routes;
pub(crate) mod scim;
pub(crate) mod second_factor;
mod sessions;
mod tokens;
mod users;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::api::fixture::{HttpResponse, Server};

/// An SSH key.
pub(crate) const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFG9GJA5ZIS1UXnJFjlmaDKRrRvJEEKjlpXYVSOeVw2x laptop";

/// Signs in with a password, without asking for an API token.
async fn sign_in(server: &Server, user: &str, password: &str) -> HttpResponse {
    server.anonymous().post("/sign-in", json!({"user": user, "password": password})).await
}

/// Chooses a password with a password link.
async fn choose_password(server: &Server, link: &Value, password: &str) -> HttpResponse {
    server.anonymous().choose_password(link, password, &Uuid::new_v4().to_string()).await
}

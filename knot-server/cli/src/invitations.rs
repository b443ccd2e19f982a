//! `knot server invitations` and `knot server revoke`.

use knot_api::routes::{self, ServerInvitation, ServerInvitations};
use serde_json::json;

use super::{
    client::ApiResponse,
    context::Context,
    failure::Failure,
    text::{Cell, clean, table},
};

/// Lists the invitations of servers.
pub(crate) async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<ServerInvitations> =
        context.client()?.get(&routes::LIST_SERVER_INVITATIONS.at([])).await?;
    context.output.show(&response.raw, |_| invitation_table(&response.value.invitations))
}

/// Revokes an invitation.
pub(crate) async fn revoke(context: &Context, key: String) -> Result<(), Failure> {
    context.client()?.delete(&routes::REVOKE_SERVER_INVITATION.at([&key])).await?;
    let result = json!({ "invitation": key, "state": "gone" });
    context.output.show(&result, |_| format!("Revoked the invitation {}\n", clean(&key)))
}

/// Formats the invitations of servers for users.
pub fn invitation_table(invitations: &[ServerInvitation]) -> String {
    if invitations.is_empty() {
        return "There are no unused invitations; `knot-server token` creates one\n".to_owned();
    }
    let row = |one: &ServerInvitation| {
        let state = one.state.as_str().to_owned();
        [one.id.clone(), one.name.clone(), state, one.inviter(), one.expires.clone()]
            .map(Cell::from)
    };
    let heading = ["ID", "NAME", "STATE", "INVITED BY", "EXPIRES"];
    table(heading, invitations.iter().map(row).collect(), false)
}

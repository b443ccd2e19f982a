//! `knot password`: changes the password of the signed-in user.

use super::client::{ApiResponse, Body};
use super::context::{Context, variable};
use super::failure::Failure;
use super::login;
use super::prompt::secret;
use super::text::clean;
use knot_api::{ChangePassword, User, routes};

/// Asks for the current and the new password, changes it, and signs in again.
pub(crate) async fn change(context: &Context) -> Result<(), Failure> {
    let address = context.address()?;
    login::warn_if_exposed(&address);
    let client = context.client()?;
    let user: ApiResponse<User> = client.get(&routes::GET_ACCOUNT.at([])).await?;
    let name = clean(&user.value.name);
    let current = secret(&format!("Current password of {name} at {address}: ")).await?;
    let new = secret("New password: ").await?;
    if secret("New password again: ").await? != new {
        return Err(Failure::usage("the new passwords differ, so nothing was changed: try again"));
    }
    let request = ChangePassword { current, new };
    client.execute(&routes::CHANGE_PASSWORD.at([]), Body::Json(&request)).await?;
    // This has voided all API tokens, including the client's own. The client still has the causality
    // token of the change, without which another server might not know the new password yet.
    let signed_in = login::request_token(&client, user.value.name, request.new, None).await;
    let (_, token) = signed_in.inspect_err(|_| {
        eprintln!("knot: the password was changed, but this program is no longer signed in");
    })?;
    login::store(context, context.config.clone(), &address, token, false).await?;
    if variable("KNOT_TOKEN").is_some() {
        eprintln!("knot: note: the token in KNOT_TOKEN is void: unset it to use the new one");
    }
    context.output.show(&user.raw, |_| {
        format!(
            "Changed the password of {name}. All other sessions and API tokens have ended; the SSH \
             keys that you have added yourself stay valid\n"
        )
    })
}

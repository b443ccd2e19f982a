//! The rules for inviting and removing servers.

use knot_api::{Invitation, Invite};
use knot_core::{
    id::{Id, ServerId},
    model::Server,
    secrets,
};
use knot_server_state::{
    access::{
        Caller,
        lookup::{find_server, server_names},
        permissions::{self, Action},
    },
    app::{App, left_on_drained},
    host::Host,
    names,
    problem::{Code, Problem},
};

/// Invites a server under this name, and returns how it joins.
pub async fn invite(
    app: &App,
    caller: &Caller,
    Invite { name, host }: Invite,
) -> Result<Invitation, Problem> {
    permissions::check(caller, Action::InviteServer)?;
    names::check(&name)?;
    if let Some(Err(error)) = host.as_deref().map(str::parse::<Host>) {
        return Err(Problem::new(Code::InvalidValue, error.to_string()).of_field("host"));
    }
    let _guard = app.names.lock().await;
    if server_names(app).is_taken(&(), &name) {
        return Err(Problem::new(
            Code::NameTaken,
            format!("a server or an invitation named {name} already exists: choose another name"),
        ));
    }
    let token = app.cluster.join_token(name.clone(), caller.author()).await.map_err(|error| {
        tracing::error!(%error, "creating a join token failed");
        Problem::internal()
    })?;
    Ok(Invitation { command: app.cluster.join_line(&token, &name, host.as_deref()), token })
}

/// Removes a server or an invitation. With `abandon`, a drained server may still have spaces and volumes.
pub async fn remove(
    app: &App,
    caller: &Caller,
    key: &str,
    abandon: bool,
) -> Result<Id<Server>, Problem> {
    permissions::check(caller, Action::DeleteServer)?;
    let server = find_server(app, key)?;
    names::check_certain("server", key)?;
    if ServerId(server.id().uuid()) == app.replica.me() {
        return Err(Problem::new(
            Code::CannotRemoveSelf,
            "a server cannot remove itself: send the request to another server",
        ));
    }
    if let Some(left) = left_on_drained(&app.replica, &server).filter(|_| !abandon) {
        return Err(Problem::new(
            Code::ServerInUse,
            format!("{left}, or give them up with `abandon=true`"),
        ));
    }
    // The removed server could still open secrets. So this also creates a new data key for later
    // ones.
    secrets::remove_server(app.keys.sessions(), server.id(), false, caller.author()).await?;
    tracing::warn!(server = %server.id(), name = server.name, user = %caller.user, "server removed");
    Ok(server.id())
}

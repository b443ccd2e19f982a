//! Addresses from before a space was renamed or given away.
//!
//! They only redirect. A page that was served there could read what browsers have stored for the former owner.
//!
//! Only signed-in users learn a new name this way. If another space takes the old name, its users
//! get that space. Nothing redirects from the old name of a renamed account, or from a name that an
//! operator has reverted. `curl -L` keeps a token in `Knot-Authorization`, but not in
//! `Authorization`.
//!
//! If an old address does not redirect, a restart gives the space its current addresses.

use axum::{http::StatusCode, response::Response};
use knot_server_rules::spaces::former_names;
use knot_server_state::{
    access::{Caller, Lookup, lookup::user_name},
    app::{
        App,
        ports::address::{Address, PortName},
    },
};

use super::{
    request::{PortRequest, ResolvedPort, redirect, resolve_in},
    resolve::{find, may_open},
};

/// A port that had an address.
pub(super) struct Moved {
    pub(super) port: ResolvedPort,
    /// Whether the space no longer has the name in that address.
    is_renamed: bool,
}

/// Returns the ports that had the address of a request.
pub(super) async fn ports(app: &App, target: &PortRequest) -> Vec<Moved> {
    let (owner, name, port) = match &target.address {
        Some(Address::Named { port, space, owner }) => (owner, space, Some(port)),
        Some(Address::Alternative { name, owner }) => (owner, name, None),
        Some(Address::ById { .. }) | None => return Vec::new(),
    };
    let mut found = Vec::new();
    for space in former_names::find(&app.replica, owner, name) {
        let is_renamed = port.is_some() && space.name != *name;
        let alternative = space.alt_names.get(name).and_then(|port| u16::try_from(*port).ok());
        if let Some(port) = port.cloned().or(alternative.map(PortName::Number))
            && let Ok(port) = resolve_in(app, target, space, port).await
        {
            found.push(Moved { port, is_renamed });
        }
    }
    found
}

/// Redirects a request to the present address of its port, if the caller may open that. `path` includes the query.
pub(super) async fn redirection(
    app: &App,
    caller: Option<&Caller>,
    target: &PortRequest,
    path: &str,
) -> Option<Response> {
    let is_vacant = find(app, target.address.as_ref()?).is_none();
    let is_meant = |Moved { port, is_renamed }: &Moved| {
        let may_learn = match caller {
            // The former owner may have used the name again.
            Some(caller) => is_vacant || caller.user == port.space.owner(),
            // A new name may be meant to hide a public port.
            None => is_vacant && !is_renamed,
        };
        may_learn && may_open(app, caller, &port.space, port.port.number)
    };
    let ResolvedPort { space, port } = ports(app, target).await.into_iter().find(is_meant)?.port;
    let (name, owner) = (Lookup::new(app).space_name(&space), user_name(app, space.owner()));
    let mut base = app.ports()?.port_url(port.number, space.id(), &name, &owner)?;
    if let Some(Address::Alternative { name: alternative, .. }) = &target.address {
        let label = format!("{alternative}--{owner}");
        if Address::parse(&label).is_some() {
            base = base.replacen(&format!("{}--{name}--{owner}", port.number), &label, 1);
        }
    }
    let path = target.inner(path);
    let mut response = redirect(&format!("{base}{}", path.strip_prefix('/').unwrap_or(path)));
    // With this status, clients keep the method and the body.
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    Some(response)
}

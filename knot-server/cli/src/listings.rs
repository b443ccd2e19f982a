//! `knot whoami`, `knot time-zone` and `knot server ls`.

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::failure::Failure;
use super::text::{Cell, Colour, clean, table};
use knot_api::{EditMe, ServerState, Servers, User, routes};

/// `knot whoami`: prints the signed-in user and the server.
pub(crate) async fn whoami(context: &Context) -> Result<(), Failure> {
    let client = context.client()?;
    let response: ApiResponse<User> = client.get(&routes::GET_ACCOUNT.at([])).await?;
    context.output.show(&response.raw, |_| {
        let User { name, roles, .. } = &response.value;
        let roles = match roles.as_slice() {
            [] => String::new(),
            roles => format!(" ({})", roles.join(", ")),
        };
        format!("{} on {}\n", clean(&format!("{name}{roles}")), client.address())
    })
}

/// `knot time-zone`: sets the time zone of spaces and their schedules.
pub(crate) async fn time_zone(context: &Context, zone: String) -> Result<(), Failure> {
    let body = EditMe { time_zone: Some(zone), ..EditMe::default() };
    let client = context.client()?;
    let response: ApiResponse<User> =
        client.send(&routes::CHANGE_ACCOUNT.at([]), Body::Json(&body)).await?;
    context.output.show(&response.raw, |_| {
        format!("Time zone for your spaces' schedules: {}\n", clean(&response.value.time_zone))
    })?;
    if context.shows_progress() {
        eprintln!("Note: your spaces use it too, from their next start");
    }
    Ok(())
}

/// `knot server ls`: lists the servers, and marks the one that responded with `*`.
pub(crate) async fn servers(context: &Context) -> Result<(), Failure> {
    let client = context.client()?;
    let response: ApiResponse<Servers> = client.get(&routes::LIST_SERVERS.at([])).await?;
    client.store_servers(&response.value);
    context.output.show(&response.raw, |colour| {
        let rows = response.value.servers.into_iter().map(|server| {
            let clock = server.clock_warning();
            let clock = if clock.is_empty() { clock } else { format!(", {clock}") };
            let stall = if server.is_stalled { ", not ready: stalled" } else { "" };
            let colour = match server.state {
                ServerState::Live if server.is_stalled => Colour::Busy,
                ServerState::Live => Colour::Good,
                ServerState::Unreachable => Colour::Bad,
            };
            let mark = if server.is_self { " *" } else { "" };
            [
                format!("{}{mark}", server.name).into(),
                Cell::coloured(format!("{}{stall}{clock}", server.state), Some(colour)),
                server.zone.unwrap_or_default().into(),
                server.platforms.join(", ").into(),
                server.http.unwrap_or_default().into(),
                server.quic.unwrap_or_default().into(),
                server.ssh.unwrap_or_default().into(),
            ]
        });
        table(["NAME", "STATE", "ZONE", "PLATFORMS", "HTTP", "QUIC", "SSH"], rows.collect(), colour)
    })
}

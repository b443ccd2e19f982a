//! The rules for channels and the banner. All of them require the permission `servers`, because a
//! channel lets servers send requests to any address.

use futures_util::future::join_all;
use knot_api::{Deliveries, SetChannel};
use knot_core::{model::Notifications, replica::CausalityToken, schema::Edit};
use knot_server_monitoring::notifications::{Channel, Message};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    names,
    problem::{Code, Problem},
};

/// Maximum number of channels.
const MAX_CHANNELS: usize = 16;
/// Maximum length of the banner, in characters.
const MAX_BANNER_LEN: usize = 500;

/// Adds a channel, or replaces its settings.
pub async fn set(
    app: &App,
    caller: &Caller,
    name: String,
    settings: SetChannel,
) -> Result<(Channel, CausalityToken), Problem> {
    if all(app, caller)?.iter().filter(|other| other.name != name).count() >= MAX_CHANNELS {
        let detail = format!("the cluster has {MAX_CHANNELS} channels: delete one first");
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    names::check(&name)?;
    let channel = Channel::new(name.clone(), settings)
        .map_err(|error| Problem::new(Code::InvalidValue, error.to_string()).of_field("target"))?;
    let sealed = channel
        .seal(app.keys.keyring())
        .map_err(|error| Problem::new(Code::Busy, error.to_string()))?;
    let token =
        write(app, caller, move |edit| edit.put(Notifications::channels, &name, sealed)).await?;
    Ok((channel, token))
}

/// Deletes a channel.
pub async fn delete(app: &App, caller: &Caller, name: String) -> Result<CausalityToken, Problem> {
    find(app, caller, &name)?;

    write(app, caller, move |edit| edit.remove_entry(Notifications::channels, &name)).await
}

/// Sends a test message from this server to a channel.
pub async fn test(app: &App, caller: &Caller, name: &str) -> Result<Deliveries, Problem> {
    let channel = find(app, caller, name)?;
    let message = Message::plain(&app.name, &format!("{} tests the channel {name}.", caller.name));
    let deliveries = vec![channel.send(&app.replica, &message).await];
    Ok(Deliveries { deliveries })
}

/// Shows a line on every page, and sends it to all channels.
pub async fn announce(
    app: &App,
    caller: &Caller,
    line: String,
) -> Result<(Deliveries, CausalityToken), Problem> {
    let mut channels = all(app, caller)?;
    channels.retain(|channel| !channel.is_heartbeat());
    if !(1..=MAX_BANNER_LEN).contains(&line.chars().count()) || line.contains(char::is_control) {
        let detail =
            format!("invalid message: expected one line of 1 to {MAX_BANNER_LEN} characters");
        return Err(Problem::new(Code::InvalidValue, detail).of_field("message"));
    }
    let message = Message::plain(&app.name, &line);
    let token = write(app, caller, |edit| edit.set(Notifications::banner, line)).await?;
    let deliveries =
        join_all(channels.iter().map(|channel| channel.send(&app.replica, &message))).await;
    Ok((Deliveries { deliveries }, token))
}

/// Removes the line from all pages.
pub async fn clear_banner(app: &App, caller: &Caller) -> Result<CausalityToken, Problem> {
    permissions::check(caller, Action::Notifications)?;
    write(app, caller, |edit| edit.set(Notifications::banner, String::new())).await
}

/// Returns all channels, if the caller may use them.
pub fn all(app: &App, caller: &Caller) -> Result<Vec<Channel>, Problem> {
    permissions::check(caller, Action::Notifications)?;
    Ok(Channel::all(app.keys.keyring()))
}

fn find(app: &App, caller: &Caller, name: &str) -> Result<Channel, Problem> {
    let found = all(app, caller)?.into_iter().find(|channel| channel.name == name);
    found.ok_or_else(|| Problem::not_found("channel", name))
}

async fn write(
    app: &App,
    caller: &Caller,
    apply: impl FnOnce(&mut Edit<'_, Notifications>) + Send + 'static,
) -> Result<CausalityToken, Problem> {
    let put = app.replica.put(Notifications::id(), caller.author(), |edit| {
        apply(edit);
        Ok(())
    });
    Ok(put.await?.token())
}

//! The time zone that the client of a new space names.

use jiff::tz::TimeZone;
use knot_core::{
    model::{Space, User},
    replica::{Batch, Doc},
};
use knot_facts::indexes::Among;
use knot_server_state::{
    access::{Caller, lookup::own_account},
    app::App,
};

/// Gives a caller who has chosen no time zone that of the client, unless this would move the hours of a schedule.
pub(super) fn adopt(app: &App, caller: &Caller, zone: &str, batch: &mut Batch) {
    let zone = TimeZone::get(zone).ok();
    // UTC is the default, and some browsers name it to hide their zone.
    let name = zone.as_ref().and_then(TimeZone::iana_name).filter(|name| *name != "UTC");
    let Some(name) = name.map(str::to_owned) else { return };
    let has_schedule = |space: &Doc<Space>| {
        app.replica.get(space.template).is_some_and(|template| !template.schedule.is_empty())
    };
    if caller.is_confined()
        || !own_account(app, caller).is_ok_and(|user| user.time_zone.is_empty())
        || Among::Owner(caller.user).list(&app.replica).iter().any(has_schedule)
    {
        return;
    }
    batch.edit::<User, _>(caller.user, move |edit| {
        if edit.time_zone.is_empty() {
            edit.set(User::time_zone, name);
        }
        Ok(())
    });
}

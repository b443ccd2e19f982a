//! The shares, offers and shared ports of a space that do not count now. They may count again, so its owner must see them.

use knot_core::model::{Grant, PortGuest, Space};
use knot_facts::guests::is_former_guest;
use knot_server_state::{
    access::{grants_hold, is_upheld, lookup::user_name},
    app::App,
};

/// Returns a sentence for each one.
pub(super) fn of(app: &App, space: &Space) -> Vec<String> {
    let rests =
        |grant: &Grant| !is_upheld(&app.replica, space, *grant) && grants_hold(&app.replica, space);
    let sentence = |grant| match grant {
        _ if rests(&grant) => Some(describe(app, space, grant)),
        Grant::Share(guest) if space.has_missed_restore(guest) => Some(format!(
            "the share with {} does not count, because the space got earlier files at the same time; check its files, \
             and then repeat the share, or end it",
            user_name(app, guest)
        )),
        Grant::Share(guest)
            if grants_hold(&app.replica, space) && is_former_guest(&app.replica, space, guest) =>
        {
            Some(format!(
                "the share with {} does not count while that user has no access; end it before you consent",
                user_name(app, guest)
            ))
        }
        _ => None,
    };
    space.grants().into_iter().filter_map(sentence).collect()
}

fn describe(app: &App, space: &Space, grant: Grant) -> String {
    let name = |user| user_name(app, user);
    let what = match grant {
        Grant::Share(guest) => format!("the share with {}", name(guest)),
        Grant::Offer(recipient) => format!("the offer to {}", name(recipient)),
        Grant::PortGuest(PortGuest { port, user }) => {
            format!("the access of {} to port {port}", name(user))
        }
        Grant::SignedIn(port) => format!("the access of all users to port {port}"),
        Grant::Public(port) => format!("the public access to port {port}"),
    };
    let mut makers = Vec::from_iter(space.makers(grant).map(|(maker, _)| name(maker)));
    makers.extend(makers.is_empty().then(|| name(space.owner())));
    format!(
        "{what} does not count while {} may not grant it; repeat it, or end it",
        makers.join(" and ")
    )
}

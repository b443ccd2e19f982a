//! The names that a caller may give to a new space.
//!
//! A name is an address. Scripts use it for `ssh`, and browsers store data for the hosts of its ports. So a confined
//! token cannot take a name that its owner uses or used for a space that is not confined.

use std::collections::BTreeSet;

use knot_core::model::Space;
use knot_facts::indexes::Among;
use knot_input::repository::Url;
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
    problem::{Code, Problem},
};

use super::{former_names, repository::base_name};

/// The highest number that is added to the name of a repository.
const MAX_NUMBER: usize = 9_999;

/// Returns an error if the caller may not give this name to a new space.
pub(super) fn check(app: &App, caller: &Caller, name: &str) -> Result<(), Problem> {
    if is_free(app, caller)(name) {
        return Ok(());
    }
    let detail = match caller.is_confined() {
        // The token does not learn whose name it is, nor whether it is still in use.
        true => format!("the name {name} is not available to your token: choose another name"),
        false => format!("you already have a space named {name}: choose another name"),
    };
    Err(Problem::new(Code::NameTaken, detail).of_field("name"))
}

/// Returns a free name for a space of a repository.
pub fn for_repository(app: &App, caller: &Caller, url: &Url) -> String {
    let (base, is_free) = (base_name(url), is_free(app, caller));
    let numbered = (2..=MAX_NUMBER).map(|n| format!("{base}-{n}"));
    let free = std::iter::once(base.clone()).chain(numbered).find(|name| is_free(name));
    free.unwrap_or(base)
}

fn is_free<'a>(app: &'a App, caller: &'a Caller) -> impl Fn(&str) -> bool + 'a {
    let reserved = if caller.is_confined() { reserved(app, caller) } else { BTreeSet::new() };
    move |name| !reserved.contains(name) && !Lookup::new(app).is_taken(caller.user, name, None)
}

/// Returns the present and former names of the spaces that the token's user has, had, or shares. A deleted space counts
/// for as long as it can be undeleted.
fn reserved(app: &App, caller: &Caller) -> BTreeSet<String> {
    let (replica, user) = (&app.replica, caller.user);
    // In this order, a concurrent transfer or deletion hides no space.
    let mut spaces = Among::Owner(user).list(replica);
    spaces.extend(Among::SharedWith(user).list(replica));
    spaces.extend(former_names::once_of(replica, user));
    spaces.extend(replica.all_deleted::<Space>());
    let mut names = BTreeSet::new();
    for space in spaces.iter().filter(|space| space.confined_to.is_none()) {
        if space.owner() == user || space.is_shared_with(user) {
            names.extend(space.alt_names.keys().chain([&space.name]).cloned());
            names.extend(former_names::under(space, space.owner()).map(str::to_owned));
        }
        names.extend(former_names::under(space, user).map(str::to_owned));
    }
    names
}

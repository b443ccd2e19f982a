//! What a user's spaces use, and how much they may.

use knot_api::UserLimits;
use knot_core::{model::User, replica::Doc};
use knot_server_rules::{accounts::limits::show, spaces::quota::Quota};
use knot_server_state::app::App;

/// Returns what a user's spaces use, and how much they may.
pub fn of(app: &App, user: &Doc<User>) -> UserLimits {
    UserLimits { own: show(&user.limits), usage: Quota::of(app, user.id()).usage() }
}

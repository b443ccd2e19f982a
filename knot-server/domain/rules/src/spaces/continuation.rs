//! Puts the offer to continue a space into words, for the API, the pages, ports and SSH.

use knot_api::Continuation;
use knot_core::{clock::Timestamp, model::Space, replica::Doc};
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::user_name,
        permissions::{self, SpaceAction},
    },
    app::{App, Reachability, cluster::server_name},
};

use super::recover;

/// Returns the offer as a caller may see it. Users who may only enter the space see that of its owner.
///
/// A confined token never gets the offer.
pub fn show(app: &App, caller: &Caller, space: &Doc<Space>) -> Option<Continuation> {
    if caller.is_confined() || app.reachability(space.placement.server) == Reachability::Reachable {
        return None;
    }
    let allowed = permissions::may(caller, space, SpaceAction::Relocate);
    let offer = if allowed {
        recover::offer(app, caller, space)?
    } else if permissions::may(caller, space, SpaceAction::Enter) {
        recover::offer_to_owner(app, space)?
    } else {
        return None;
    };
    let mut shown = Continuation::default();
    (shown.allowed, shown.server) = (allowed, server_name(app, offer.to));
    (shown.term, shown.snapshot) = (offer.term, offer.snapshot);
    (shown.never_started, shown.warnings) = (offer.never_started, offer.warnings);
    shown.files_time = offer.files_time.map(|time| time.to_string());
    shown.age = offer.files_time.map(|time| age(time, Timestamp::now()));
    // To another user, the name may mean another space.
    let key = match caller.user == space.owner() {
        true => Lookup::new(app).space_name(space),
        false => space.id().to_string(),
    };
    let (home, owner) = (server_name(app, offer.from), user_name(app, space.owner()));
    shown.message = sentence(&shown, &home, &key, &owner);
    Some(shown)
}

/// Returns the words between "continue" and the time of the files, which pages show in the browser's zone.
pub fn terms(offer: &Continuation) -> String {
    let files = if offer.files_time.is_some() { " with the files of" } else { "" };
    format!("on {}{files}", offer.server)
}

fn sentence(offer: &Continuation, home: &str, key: &str, owner: &str) -> String {
    let time_of_day = offer.files_time.as_deref().and_then(|time| time.split(['T', '.']).nth(1));
    let terms = match time_of_day.zip(offer.age.as_deref()) {
        Some((time, age)) => format!("{} {time} UTC ({age} old)", terms(offer)),
        None if offer.never_started => {
            format!("{} as a new space, since it was never seen to start", terms(offer))
        }
        None => format!("{} with the files that survive a stop", terms(offer)),
    };
    let advice = match offer.allowed {
        true => format!("continue {terms}: run `knot space continue {key}`"),
        false => format!("ask {owner} to continue {terms}"),
    };
    match offer.warnings.is_empty() {
        true => format!("{home} does not answer; {advice}"),
        false => {
            format!("{home} does not answer; {advice}. Warning: {}", offer.warnings.join("; "))
        }
    }
}

/// Returns the age of files, such as `18 s`. Their time is from another server's clock.
pub fn age(time: Timestamp, now: Timestamp) -> String {
    match now.0.saturating_sub(time.0).max(0) / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_names_the_command_or_the_owner() {
        let say = |offer: &Continuation| sentence(offer, "knot-1", "api", "anna");
        let mut offer = Continuation::default();
        offer.server.push_str("knot-2");
        assert_eq!(
            say(&offer),
            "knot-1 does not answer; ask anna to continue on knot-2 with the files that survive a stop"
        );
        (offer.allowed, offer.age) = (true, Some("18 s".to_owned()));
        offer.files_time = Some(Timestamp(50_530_123).to_string());
        assert_eq!(
            say(&offer),
            "knot-1 does not answer; continue on knot-2 with the files of 14:02:10 UTC (18 s old): \
             run `knot space continue api`"
        );
        offer.warnings = vec!["one".to_owned(), "two".to_owned()];
        assert!(say(&offer).ends_with("run `knot space continue api`. Warning: one; two"));
    }

    #[test]
    fn ages_have_one_unit_and_are_never_negative() {
        let ages = [-5, 119, 120, 7_200, 172_800].map(|s| age(Timestamp(0), Timestamp(s * 1_000)));
        assert_eq!(ages, ["0 s", "119 s", "2 min", "2 h", "2 days"]);
    }
}

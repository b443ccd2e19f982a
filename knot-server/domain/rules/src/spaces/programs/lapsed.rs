//! Ends the programs of former guests, and of confined tokens that are no longer valid. Each home does that for its own
//! spaces.
//!
//! Unlike the deletion of a token, this stops no space whose agent does not confirm the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use knot_core::{
    id::Id,
    model::{Group, Role, Space, Token, User},
    replica::{Changed, Doc, Replica},
    schema::Entity as _,
};
use knot_rights::{is_former_guest, principal::Standing};
use knot_server_state::app::App;
use tokio::time::{Instant, timeout_at};

use super::{Starter, end_in};

/// How often to look for expired tokens, and to ask again. Any other end is noticed at once.
const INTERVAL: Duration = Duration::from_secs(30);
/// How often to ask the agent of one space. It may never confirm.
const MAX_ATTEMPTS: u32 = 20;

/// Checks the spaces of this server for as long as the future is polled.
pub async fn follow(app: App) {
    let (replica, kinds) =
        (&app.replica, [User::KIND, Token::KIND, Group::KIND, Role::KIND, Space::KIND]);
    let mut changes = replica.watch_where(
        move |changed| matches!(changed, Changed::Document(doc) if kinds.contains(&doc.kind)),
    );
    let mut attempts = BTreeMap::<(Id<Space>, Starter), u32>::new();
    let mut next_round = Instant::now();
    loop {
        timeout_at(next_round, changes.next()).await.ok();
        let is_round = next_round <= Instant::now();
        // One pass covers all changes so far.
        while changes.try_next().is_some() {}
        let before = std::mem::take(&mut attempts);
        let mut due = Vec::new();
        // A share without a number leaves no trace in its space when it ends.
        for key @ (id, starter) in
            current(replica).chain(before.keys().copied()).collect::<BTreeSet<_>>()
        {
            let space = replica.get(id).filter(|space| space.placement.server == replica.me());
            let Some(space) = space else { continue };
            let last = before.get(&key).copied().unwrap_or(0);
            let mut attempt = 0;
            if has_lapsed(replica, &space, starter) {
                let is_due = last < MAX_ATTEMPTS && (last == 0 || is_round);
                attempt = last + u32::from(is_due);
                due.extend(is_due.then_some((space, starter, attempt)));
            }
            attempts.insert(key, attempt);
        }
        let answers = due.iter().map(|(space, starter, _)| end_in(&app, space, *starter));
        let confirmed = join_all(Vec::from_iter(answers)).await;
        for ((space, starter, attempt), is_confirmed) in due.into_iter().zip(confirmed) {
            if is_confirmed {
                attempts.insert((space.id(), starter), MAX_ATTEMPTS);
            } else if attempt == MAX_ATTEMPTS {
                tracing::warn!(space = %space.id(), ?starter, "programs may have outlived their right: restart the space");
            }
        }
        if is_round {
            next_round = Instant::now() + INTERVAL;
        }
    }
}

/// Returns all who may have started programs in the spaces of this server, besides their owners.
fn current(replica: &Replica) -> impl Iterator<Item = (Id<Space>, Starter)> + use<> {
    let by_home = replica
        .shared_index(|space: &Doc<Space>| starters(space).next().map(|_| space.placement.server));
    let spaces = by_home.key(replica.me()).take(usize::MAX).docs;
    spaces
        .into_iter()
        .flat_map(|space| Vec::from_iter(starters(&space).map(|one| (space.id(), one))))
}

fn starters(space: &Space) -> impl Iterator<Item = Starter> {
    let guests = space.shares.keys().chain(space.share_numbers.keys());
    guests.copied().map(Starter::Guest).chain(space.confined_to.map(|_| Starter::Token))
}

fn has_lapsed(replica: &Replica, space: &Space, starter: Starter) -> bool {
    match starter {
        Starter::Token => matches!(Standing::of(replica, space), Some(Standing::Ended)),
        Starter::Guest(user) => is_former_guest(replica, space, user),
    }
}

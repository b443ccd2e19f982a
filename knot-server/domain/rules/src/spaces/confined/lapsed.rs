//! Ends the commands of confined tokens that are no longer valid. Each home does that for its own spaces.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use knot_core::{id::Id, model::Space, replica::Replica};
use knot_reconciler::indexes::Among;
use knot_server_state::app::App;
use tokio::time::sleep;

use super::end_in;

/// How often to check the tokens.
const INTERVAL: Duration = Duration::from_secs(30);
/// How often to ask the agent of one space. An older agent never confirms.
const MAX_ATTEMPTS: u32 = 20;

/// Checks the spaces of this server for as long as the future is polled.
pub async fn follow(app: App) {
    let mut attempts = BTreeMap::<Id<Space>, u32>::new();
    loop {
        let mut spaces = Among::Home(app.replica.me()).list(&app.replica);
        spaces.retain(|space| has_lapsed(&app.replica, space));
        let before = std::mem::take(&mut attempts);
        let (mut asked, mut answers) = (Vec::new(), Vec::new());
        for space in &spaces {
            let attempt = before.get(&space.id()).map_or(1, |last| last.saturating_add(1));
            attempts.insert(space.id(), attempt);
            if attempt <= MAX_ATTEMPTS {
                asked.push((space.id(), attempt));
                answers.push(end_in(&app, space));
            }
        }
        let confirmed = join_all(answers).await;
        for ((space, attempt), is_confirmed) in asked.into_iter().zip(confirmed) {
            if is_confirmed {
                attempts.insert(space, MAX_ATTEMPTS);
            } else if attempt == MAX_ATTEMPTS {
                tracing::warn!(%space, "the commands of an invalid token may still run: stop the space");
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Returns whether the token of a space is known to be invalid. A missing document may still be on its way.
fn has_lapsed(replica: &Replica, space: &Space) -> bool {
    let Some(id) = space.confined_to else { return false };
    let Some(token) = replica.get(id) else { return replica.tombstone(id).is_some() };
    let user = replica.get(token.user);
    user.is_some_and(|user| !user.disabled.is_empty() || user.basis() != token.basis)
        || token.expires.is_some_and(|at| replica.has_passed(at, Duration::ZERO))
}

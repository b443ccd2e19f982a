//! Chooses the home of a new space by reserved memory. Apart from [`roll_call`], these are pure functions.
//!
//! Reports of load would be stale in a burst of requests. The spaces' documents are not: each one is
//! its own reservation.

pub mod roll_call;

use knot_core::{id::ServerId, model::Template};
use uuid::Uuid;

use crate::rendezvous;

/// The memory that a space reserves if its template sets no limit, in bytes.
const DEFAULT_RESERVATION: u64 = 512 << 20;

/// A server that could run the space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The server.
    pub server: ServerId,
    /// The memory that it offers, in bytes.
    pub capacity: u64,
    /// The memory that its spaces reserve, in bytes.
    pub reserved: u64,
}

/// Returns the memory that a space of this template reserves, in bytes.
pub fn reservation(template: Option<&Template>) -> u64 {
    template.and_then(|template| template.memory).unwrap_or(DEFAULT_RESERVATION)
}

/// Orders candidates by the space's id and their capacities. All servers get the same order.
pub fn rank(space: Uuid, candidates: &mut [Candidate]) {
    rendezvous::rank(space, candidates, |one| (one.server, one.capacity));
}

/// Returns whichever would be least full of `me` and two drawn candidates; `me` in a tie. If all
/// servers took the emptiest one, concurrent requests would crowd it.
pub fn choose(
    space: Uuid,
    wanted: u64,
    me: ServerId,
    mut candidates: Vec<Candidate>,
) -> Option<ServerId> {
    rank(space, &mut candidates);
    let own = candidates.iter().filter(|one| one.server == me);
    emptiest(own.chain(candidates.iter().take(2)), wanted)
}

/// Returns whichever would be least full of two drawn candidates. Servers that see the same
/// candidates get the same result, whichever of them receives a repeated request.
pub fn choose_by_key(space: Uuid, wanted: u64, mut candidates: Vec<Candidate>) -> Option<ServerId> {
    rank(space, &mut candidates);
    emptiest(candidates.iter().take(2), wanted)
}

fn emptiest<'a>(drawn: impl Iterator<Item = &'a Candidate>, wanted: u64) -> Option<ServerId> {
    let fill =
        |one: &Candidate| one.reserved.saturating_add(wanted) as f64 / one.capacity.max(1) as f64;
    drawn.min_by(|a, b| fill(a).total_cmp(&fill(b))).map(|one| one.server)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITIES: [u64; 3] = [64, 96, 128];

    fn candidates(homes: &[ServerId]) -> Vec<Candidate> {
        let candidate = |capacity: u64| {
            let server = ServerId(Uuid::from_u128(capacity.into()));
            let reserved = homes.iter().filter(|home| **home == server).count() as u64;
            Candidate { server, capacity, reserved }
        };
        CAPACITIES.map(candidate).into()
    }

    /// Returns how much fuller the fullest server is than the average.
    fn imbalance(homes: &[ServerId]) -> f64 {
        let fills =
            candidates(homes).into_iter().map(|one| one.reserved as f64 / one.capacity as f64);
        fills.fold(0.0, f64::max) * CAPACITIES.iter().sum::<u64>() as f64 / homes.len() as f64
    }

    /// Three servers take turns, and none knows the last space of each other one. The draws are
    /// random, so a few bursts end less even.
    #[test]
    fn burst() {
        let burst = |seed| {
            let mut homes = Vec::new();
            for n in 0..100 {
                let known = candidates(&homes[..homes.len().saturating_sub(2)]);
                homes.extend(choose(
                    Uuid::from_u64_pair(seed, n),
                    1,
                    known[n as usize % 3].server,
                    known,
                ));
            }
            imbalance(&homes)
        };
        let uneven: Vec<_> = (0..100).map(burst).filter(|imbalance| *imbalance > 1.1).collect();
        assert!(uneven.len() <= 10 && uneven.iter().all(|one| *one < 1.25), "{uneven:?}");
    }

    #[test]
    fn servers_rank_first_in_proportion_to_their_capacity() {
        let first = |n| {
            let mut all = candidates(&[]);
            rank(Uuid::from_u128(n), &mut all);
            all[0].server
        };
        assert!(imbalance(&(0..3_000).map(first).collect::<Vec<_>>()) < 1.1);
    }
}

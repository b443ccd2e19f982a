//! Rendezvous hashing: picks one of several servers for a task. Each server computes the result
//! alone, and servers that reach each other get the same one.

use knot_core::id::{Id, ServerId};
use uuid::Uuid;

/// Returns the server that acts for `subject`: the one with the largest hash of both ids.
///
/// When a server joins or leaves, only the subjects that it acts for change hands.
pub fn choose(subject: Uuid, servers: impl IntoIterator<Item = ServerId>) -> Option<ServerId> {
    servers.into_iter().max_by_key(|server| hash(subject, *server))
}

/// Orders servers by their preference for `subject`. Each server is first for a share of all subjects
/// that is proportional to its weight.
pub fn rank<T>(subject: Uuid, servers: &mut [T], id_and_weight: impl Fn(&T) -> (ServerId, u64)) {
    let score = |server: &T| {
        let (id, weight) = id_and_weight(server);
        let uniform = (f64::from(hash(subject, id).as_fields().0) + 0.5) / 2_f64.powi(32);
        -uniform.ln() / weight.max(1) as f64
    };
    servers.sort_by(|a, b| score(a).total_cmp(&score(b)));
}

fn hash(subject: Uuid, server: ServerId) -> Uuid {
    Id::<()>::from_natural_key(&[subject.as_bytes(), server.0.as_bytes()]).uuid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaving_server_hands_over_only_its_own_subjects() {
        let servers: Vec<_> = (1..=5).map(|n| ServerId(Uuid::from_u128(n))).collect();
        let mut acted = [0; 5];
        for subject in (0..200).map(Uuid::from_u128) {
            let winner = choose(subject, servers.iter().rev().copied()).unwrap();
            assert_eq!(choose(subject, servers.clone()), Some(winner), "the order does not matter");
            let index = servers.iter().position(|server| *server == winner).unwrap();
            acted[index] += 1;
            for gone in servers.iter().filter(|server| **server != winner) {
                let remaining = servers.iter().filter(|server| *server != gone).copied();
                assert_eq!(choose(subject, remaining), Some(winner));
            }
        }
        assert!(acted.iter().all(|n| *n > 20), "{acted:?}");
        assert_eq!(choose(Uuid::nil(), []), None);
    }
}

//! Decides what a start may do, given what is already on the engine. All drivers use this check.

use knot_engine::{Instance, Labels, StartError, State};

/// Checks a start against everything that any server of the cluster has created for the space on
/// this engine.
///
/// Returns the instance that the start must use or complete, if there is one. Instances of other
/// servers are ignored unless they run.
pub(super) fn check(
    wanted: &Labels,
    present: Vec<Instance>,
) -> Result<Option<Instance>, StartError> {
    let (own, others): (Vec<_>, Vec<_>) =
        present.into_iter().partition(|found| found.labels.owner == wanted.owner);
    if let Some(found) = others.into_iter().find(|found| found.state == State::Running) {
        return Err(in_the_way(wanted, found));
    }
    // The newest instance decides: if it is newer than the start, older ones do not matter.
    let latest = own.into_iter().max_by_key(|found| found.labels.generation);
    let Some(found) = latest else { return Ok(None) };
    if found.labels.generation > wanted.generation {
        return Err(StartError::Newer(Box::new(found)));
    }
    if found.labels.generation < wanted.generation {
        return Err(StartError::Older(Box::new(found)));
    }
    if found.labels.config_hash != wanted.config_hash {
        return Err(StartError::ConfigHash {
            wanted: wanted.config_hash.clone(),
            found: found.labels.config_hash,
        });
    }
    match found.state {
        State::Ended(ended) => Err(StartError::Ended { ended }),
        State::Created | State::Running => Ok(Some(found)),
    }
}

/// Checks a start again after it has created its instance, and before that runs. Of two servers that
/// start a space at the same time, at least one then sees the other's instance, and the later term wins.
pub(super) fn check_rivals(wanted: &Labels, present: Vec<Instance>) -> Result<(), StartError> {
    let is_rival = |found: &Instance| match found.state {
        _ if found.labels.owner == wanted.owner => false,
        State::Running => true,
        // In the same term, neither server may remove the other's instance.
        State::Created => found.labels.generation.term != wanted.generation.term,
        State::Ended(_) => false,
    };
    present.into_iter().find(is_rival).map_or(Ok(()), |found| Err(in_the_way(wanted, found)))
}

/// Returns the error for an instance of another server.
fn in_the_way(wanted: &Labels, found: Instance) -> StartError {
    if found.labels.generation > wanted.generation {
        StartError::Newer(Box::new(found))
    } else {
        StartError::Elsewhere(Box::new(found))
    }
}

#[cfg(test)]
mod tests {
    use knot_core::generation::Generation;
    use knot_engine::{Ended, InstanceId, Owner};
    use uuid::Uuid;

    use super::*;

    fn labels(home: u128, term: u64, n: u64) -> Labels {
        Labels {
            owner: Owner { cluster: Uuid::from_u128(1), home: Uuid::from_u128(home) },
            space: Uuid::from_u128(2),
            generation: Generation { term, n },
            config_hash: "r".to_owned(),
        }
    }

    fn instance(labels: Labels, state: State) -> Instance {
        Instance { id: InstanceId("x".to_owned()), labels, state }
    }

    fn code(present: Vec<Instance>) -> &'static str {
        match check(&labels(1, 2, 5), present) {
            Ok(None) => "free",
            Ok(Some(_)) => "adopt",
            Err(error) => error.code(),
        }
    }

    #[test]
    fn a_start_uses_its_own_generation_and_leaves_others_alone() {
        let ended = || State::Ended(Ended::default());
        assert_eq!(code(vec![]), "free");
        for state in [State::Running, State::Created] {
            assert_eq!(code(vec![instance(labels(1, 2, 5), state.clone())]), "adopt");
            assert_eq!(code(vec![instance(labels(1, 2, 4), state.clone())]), "older-generation");
            assert_eq!(code(vec![instance(labels(1, 1, 9), state.clone())]), "older-generation");
            assert_eq!(code(vec![instance(labels(1, 3, 1), state)]), "newer-generation");
        }
        assert_eq!(code(vec![instance(labels(1, 2, 5), ended())]), "ended");
        assert_eq!(code(vec![instance(labels(1, 2, 4), ended())]), "older-generation");
        let other = Labels { config_hash: "s".to_owned(), ..labels(1, 2, 5) };
        assert_eq!(code(vec![instance(other, State::Running)]), "config-hash");
    }

    #[test]
    fn a_space_that_another_server_runs_is_not_started_again() {
        assert_eq!(code(vec![instance(labels(9, 1, 5), State::Running)]), "runs-elsewhere");
        assert_eq!(code(vec![instance(labels(9, 3, 1), State::Running)]), "newer-generation");
        assert_eq!(code(vec![instance(labels(9, 1, 5), State::Ended(Ended::default()))]), "free");
        assert_eq!(code(vec![instance(labels(9, 1, 5), State::Created)]), "free");
    }

    #[test]
    fn of_two_starts_at_the_same_time_the_later_term_wins() {
        let code = |found, state| {
            let checked = check_rivals(&labels(1, 2, 5), vec![instance(found, state)]);
            checked.map_or_else(|error| error.code(), |()| "free")
        };
        assert_eq!(code(labels(9, 1, 6), State::Created), "runs-elsewhere");
        assert_eq!(code(labels(9, 3, 1), State::Created), "newer-generation");
        assert_eq!(code(labels(9, 2, 1), State::Running), "runs-elsewhere");
        assert_eq!(code(labels(9, 2, 1), State::Created), "free");
        assert_eq!(code(labels(9, 3, 1), State::Ended(Ended::default())), "free");
        assert_eq!(code(labels(1, 2, 5), State::Created), "free");
    }
}

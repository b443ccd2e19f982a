//! One round of attempts: the order in which an observer tries the members, and what their answers add up to.
//!
//! A member that is cut off waits until the others have been tried. Its edits would make them all look behind.

use super::status::Status;
use crate::net::observers::Refusal;

/// The place of an address in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Turn {
    /// The member has just said that it is in touch with its cluster.
    Found,
    Member,
    /// The observer follows this member even if it is cut off.
    Fallback,
    /// The observer has just lost this member.
    Lost,
    /// Only the ticket names this address.
    Former,
}

#[derive(Debug, Default)]
pub(super) struct Round {
    open: Vec<(Turn, String)>,
    /// The members that are behind the observer, each with the number of items that it lacks.
    behind: Vec<(u64, String)>,
    status: Option<Status>,
    /// Whether a member that is in touch has served the observer, although it is behind.
    is_served: bool,
    /// Whether such a member has welcomed the observer, and then refused it.
    pub(super) is_turned_away: bool,
}

/// How far the comparison with one member has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    None,
    Welcomed,
    /// The member lacks this number of items.
    Compared(u64),
}

impl Round {
    /// Addresses with the same turn keep their order. `special` gives one of them another turn.
    pub(super) fn new(mut open: Vec<(Turn, String)>, special: Option<(Turn, String)>) -> Self {
        if let Some((turn, address)) = special {
            open.iter_mut().filter(|(_, other)| *other == address).for_each(|one| one.0 = turn);
        }
        Self { open, ..Self::default() }
    }

    /// Returns the next address. A member that is in touch but behind is better than one that is cut off, unless the
    /// observer `would_go_back` to older data after this round.
    pub(super) fn next(&mut self, would_go_back: bool) -> Option<(Turn, String)> {
        if self.is_served && !would_go_back {
            self.open.retain(|(turn, _)| *turn != Turn::Fallback);
        }
        let (first, _) = self.open.iter().enumerate().min_by_key(|(_, (turn, _))| *turn)?;
        Some(self.open.remove(first))
    }

    /// Notes that the member at an address is cut off.
    pub(super) fn defer(&mut self, address: String) {
        self.open.push((Turn::Fallback, address));
    }

    /// Notes the end of an attempt that has not caught up.
    pub(super) fn note(&mut self, turn: Turn, address: &str, progress: Progress, refusal: Refusal) {
        let is_in_touch = turn != Turn::Fallback;
        match (progress, &refusal) {
            (Progress::Compared(_), Refusal::Behind) => self.is_served |= is_in_touch,
            (Progress::Welcomed, Refusal::Behind | Refusal::Denied(_)) => {
                self.is_turned_away |= is_in_touch;
            }
            _ => {}
        }
        if refusal == Refusal::Behind {
            let awaited = if let Progress::Compared(count) = progress { count } else { u64::MAX };
            self.behind.push((awaited, address.to_owned()));
        }
        let all = self.status.take().into_iter().chain([status_after(address, refusal)]);
        self.status = all.max_by_key(|status| match status {
            Status::ClusterBehind => 2,
            Status::Refused(_) => 1,
            _ => 0,
        });
    }

    /// Returns the status after the round, and the member that is least behind, if any is.
    pub(super) fn end(self) -> (Option<Status>, Option<String>) {
        (self.status, self.behind.into_iter().min().map(|(_, address)| address))
    }
}

/// Returns the status of an observer that the member at an address has refused.
pub(super) fn status_after(address: &str, refusal: Refusal) -> Status {
    match refusal {
        Refusal::Revoked => Status::Revoked,
        Refusal::Behind => Status::ClusterBehind,
        Refusal::Denied(_) => Status::Refused(format!("{address}: {refusal}")),
        Refusal::Unavailable(_) | Refusal::Stopping => {
            Status::Disconnected(format!("{address}: {refusal}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a round in which `a` is cut off, and `b` has answered like this.
    fn after(progress: Progress, refusal: Refusal) -> Round {
        let open = ["lost", "a", "b"].map(|address| (Turn::Member, address.to_owned()));
        let mut round = Round::new(open.into(), Some((Turn::Lost, "lost".to_owned())));
        let (_, a) = round.next(false).unwrap();
        round.defer(a);
        let (turn, b) = round.next(false).unwrap();
        round.note(turn, &b, progress, refusal);
        round
    }

    fn rest(round: &mut Round, would_go_back: bool) -> Vec<String> {
        std::iter::from_fn(|| round.next(would_go_back)).map(|(_, address)| address).collect()
    }

    #[test]
    fn a_member_that_is_cut_off_serves_only_if_no_other_does_or_to_keep_data() {
        assert_eq!(rest(&mut after(Progress::None, Refusal::broken()), false), ["a", "lost"]);
        let behind = || after(Progress::Compared(1), Refusal::Behind);
        assert_eq!(rest(&mut behind(), false), ["lost"]);
        assert_eq!(rest(&mut behind(), true), ["a", "lost"]);
        assert_eq!(behind().end(), (Some(Status::ClusterBehind), Some("b".to_owned())));

        let mut far_behind = after(Progress::Welcomed, Refusal::Behind);
        assert_eq!(rest(&mut far_behind, false), ["a", "lost"]);
        assert!(far_behind.is_turned_away && !behind().is_turned_away);
    }
}

//! Chooses the steps of a history. Most of them are allowed, and many concern the space of the step before.
//!
//! Only one side of a partition gives, deletes or undeletes a space, or names users of its port. The model does not say which
//! side would win.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::{
    deeds::{Deed, Groups, Step, Subject, Trouble, Verb, Via, Visitors, Who},
    model::Model,
    past::Mood,
    things::Things,
};

const FIRST_SPACES: usize = 2;
const MAX_SPACES: usize = 4;
/// The number of backups, after which a history requests no more.
pub(super) const MAX_BACKUPS: usize = 4;

pub(super) struct Generator {
    rng: StdRng,
    has_peer: bool,
    has_sets: bool,
    /// The space of the last deed.
    space: usize,
    /// What the owner of that space does next.
    plan: Option<Verb>,
    /// The space and the recipient of the last offer, which may have ended.
    offer: Option<(usize, Who)>,
}

impl Generator {
    pub(super) fn new(seed: u64, has_peer: bool, has_sets: bool) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        Self { rng, has_peer, has_sets, space: 0, plan: None, offer: None }
    }

    pub(super) fn next(&mut self, things: &Things) -> Step {
        loop {
            if let Some(step) = self.attempt(things) {
                return step;
            }
        }
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        all.choose(&mut self.rng).copied()
    }

    /// Returns `None` if the chosen step makes no sense now.
    fn attempt(&mut self, things: &Things) -> Option<Step> {
        let via = if self.has_peer && self.rng.random() { Via::Peer } else { Via::Home };
        let (model, is_split) = (things.model(via, Mood::May), things.past.partition.is_some());
        let (new, user) = (Subject::Space(things.spaces.len()), self.pick(&Who::USERS)?);
        let roll = match self.plan {
            _ if things.spaces.len() < FIRST_SPACES => 0,
            Some(_) => 99,
            None => self.rng.random_range(0..100),
        };
        let space = self.space;
        let has_trusted_guest =
            |user| !model.shares(space, user).is_empty() && model.has_consent(space);
        let (mut who, subject, verb) = match roll {
            0..4 => {
                let creators = [Who::Anna, Who::Anna, Who::Anna, Who::Bert, Who::Carl, Who::Token];
                (self.pick(&creators)?, new, Verb::Create)
            }
            4..12 => {
                let other = if model.has_template(Who::Carl) { Groups::Team } else { Groups::All };
                (Who::Admin, Subject::Template, Verb::Apply(self.pick(&[other, Groups::Unsaid])?))
            }
            12..22 if model.is_active(user) && has_trusted_guest(user) => {
                (Who::Admin, Subject::User(user), Verb::Disable)
            }
            12..15 if model.is_active(user) => (Who::Admin, Subject::User(user), Verb::Disable),
            12..28 if !model.is_active(user) => (Who::Admin, Subject::User(user), Verb::Enable),
            12..28 => return None,
            28..42 if !self.has_peer => return None,
            28..41 if !is_split => return Some(Step::Trouble(Trouble::Partition)),
            28..38 => return Some(Step::Trouble(Trouble::Heal)),
            38..41 => return None,
            41 => return Some(Step::Trouble(Trouble::Restart(via))),
            42..54 if let Some((space, to)) = self.offer => {
                let withdrawal = (model.owner(space), Verb::Retract(to));
                let (who, verb) =
                    self.pick(&[(to, Verb::Accept), (to, Verb::Accept), withdrawal])?;
                (who, Subject::Space(space), verb)
            }
            _ => {
                let verb = self.for_space(&model, user)?;
                let is_new = matches!(verb, Verb::Copy(_) | Verb::RestoreAs(_));
                let who = match verb {
                    Verb::RestoreAs(_) => user,
                    _ => model.owner(self.space),
                };
                (who, if is_new { new } else { Subject::Space(self.space) }, verb)
            }
        };
        if matches!(verb, Verb::BackUp | Verb::Empty) {
            who = Who::Admin;
        } else if self.rng.random_ratio(1, 8) {
            who = self.pick(&Who::ALL)?;
        }
        if let (Subject::Space(space), Verb::Offer(to)) = (subject, verb) {
            self.offer = Some((space, to));
        }
        let deed = Deed { who, via, subject, verb };
        fits(things, deed).then_some(Step::Deed(deed))
    }

    /// Chooses a space, and what happens to it. `user` is the other party.
    fn for_space(&mut self, model: &Model<'_>, user: Who) -> Option<Verb> {
        let (things, plan) = (model.things, self.plan.take());
        if plan.is_none() && self.rng.random_ratio(2, 5) {
            self.space = self.rng.random_range(0..things.spaces.len());
        }
        let (space, subject) = (self.space, Subject::Space(self.space));
        if !model.exists(space) {
            return model.known.has(subject, |verb| verb == Verb::Delete).then_some(Verb::Undelete);
        }
        let is_requested = |number: &usize| {
            let backup = &things.backups[*number];
            backup.space == space && backup.event.deed.verb == Verb::BackUp
        };
        let backups = Vec::from_iter((0..things.backups.len()).filter(is_requested));
        let (is_guest, runs) =
            (!model.shares(space, user).is_empty(), things.spaces[space].run.is_some());
        let sets = (0..things.sets.len()).filter(|number| things.sets[*number].space == space);
        let sets = Vec::from_iter(sets);
        let verb = match (plan, self.rng.random_range(0..100)) {
            (Some(verb), _) => verb,
            _ if self.has_sets && runs && self.rng.random_ratio(1, 7) => {
                let set = self.pick(&sets).filter(|_| self.rng.random());
                set.map_or(Verb::Empty, Verb::TakeBack)
            }
            (_, 0..22) if !is_guest => Verb::Share(user),
            (_, 0..25) => Verb::Unshare(user),
            (_, 25..34) => Verb::Consent,
            (_, 34..37) => Verb::Withdraw,
            (_, 37..48) => Verb::SharePort(self.pick(&[
                Visitors::Public,
                Visitors::SignedIn,
                Visitors::Named(user),
            ])?),
            (_, 48..51) => Verb::UnsharePort,
            (_, 51..55) if runs => {
                self.plan = Some(Verb::Give(user));
                return Some(Verb::Stop);
            }
            (_, 51..56) => Verb::Give(user),
            (_, 56..59) => Verb::Offer(user),
            (_, 59..71) if runs && things.backups.len() < MAX_BACKUPS => Verb::BackUp,
            (_, 71..73) if runs => {
                self.plan = Some(Verb::Restore(self.pick(&backups)?));
                return Some(Verb::Stop);
            }
            (_, 71..76) => Verb::Restore(self.pick(&backups)?),
            (_, 76..84) => Verb::RestoreAs(self.pick(&backups)?),
            (_, 84..87) => Verb::Copy(space),
            (_, 87..93) => Verb::Delete,
            (_, 93..95) => Verb::Stop,
            _ => self.pick(&[Verb::Restart, Verb::Offer(user), Verb::Offer(user)])?,
        };
        if matches!(verb, Verb::Share(_) | Verb::Consent | Verb::Give(_)) && self.rng.random() {
            self.plan = Some(Verb::Restart);
        }
        if matches!(verb, Verb::Share(_)) && self.rng.random_ratio(1, 4) {
            self.plan = Some(Verb::Consent);
        }
        if verb == Verb::Empty {
            self.plan = self.pick(&[Verb::Share(user), Verb::TakeBack(things.sets.len())]);
        }
        if matches!(verb, Verb::Share(_)) && !sets.is_empty() && self.rng.random_ratio(3, 4) {
            self.plan = self.pick(&sets).map(Verb::TakeBack);
        }
        if matches!(verb, Verb::Restore(_)) && !runs {
            self.plan = self.pick(&[Verb::Share(user), Verb::Give(user), Verb::Delete]);
        }
        let owner = model.owner(space);
        let for_owner = [
            Verb::Share(owner),
            Verb::Give(owner),
            Verb::Offer(owner),
            Verb::SharePort(Visitors::Named(owner)),
        ];
        // The request of a stopped space waits for its next start.
        let lacks_set = matches!(verb, Verb::TakeBack(set) if !(runs && sets.contains(&set)));
        Some(verb).filter(|verb| !for_owner.contains(verb) && !lacks_set)
    }
}

/// Returns whether the model has a verdict for a deed. It knows no request that waits for its home, no space of the admin,
/// and no files that the admin hands to a user.
fn fits(things: &Things, Deed { who, via, subject, verb }: Deed) -> bool {
    let is_new = matches!(verb, Verb::Create | Verb::Copy(_) | Verb::RestoreAs(_));
    let changes_hands =
        |verb| matches!(verb, Verb::Give(_) | Verb::Accept | Verb::Delete | Verb::Undelete);
    let names_user = |verb| matches!(verb, Verb::SharePort(Visitors::Named(_)));
    let restores = matches!(verb, Verb::Restore(_) | Verb::TakeBack(_));
    let needs_home = is_new
        || restores
        || matches!(verb, Verb::BackUp | Verb::Empty | Verb::Restart | Verb::Stop);
    let is_owner = || matches!(subject, Subject::Space(space) if things.model(via, Mood::May).owner(space) == who);
    let is_unknown = [
        // It may count as a repeated request.
        verb == Verb::Accept && is_owner(),
        is_new && things.spaces.len() == MAX_SPACES,
        needs_home && via == Via::Peer && things.past.partition.is_some(),
        changes_hands(verb) && things.past.known_to(via).misses(subject, changes_hands),
        // The backup of the deletion would have other files than the model has noted.
        matches!(verb, Verb::TakeBack(_))
            && things.past.known_to(via).misses(subject, |verb| verb == Verb::Delete),
        names_user(verb) && things.past.known_to(via).misses(subject, names_user),
        who == Who::Admin && (is_new || restores || verb == Verb::Undelete),
    ];
    !is_unknown.contains(&true)
}

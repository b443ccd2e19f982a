//! The deeds that have succeeded, and which of them each server knows.

use super::deeds::{Deed, Groups, Subject, Verb, Via, Who};

/// The two questions to the model. They differ where knot may choose, such as between concurrent edits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mood {
    May,
    Must,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub(super) deed: Deed,
    number: usize,
    /// The partition during which it happened.
    pub(super) partition: Option<usize>,
    /// How often its space had been undeleted, as far as its server knew.
    pub(super) life: usize,
}

impl Event {
    pub(super) fn is_concurrent(&self, other: &Self) -> bool {
        self.shares_partition(other) && self.deed.via != other.deed.via
    }

    pub(super) fn shares_partition(&self, other: &Self) -> bool {
        self.partition.is_some() && self.partition == other.partition
    }

    pub(super) fn precedes(&self, other: &Self) -> bool {
        self.number < other.number && !self.is_concurrent(other)
    }
}

pub(super) struct Past {
    events: Vec<Event>,
    /// The number of the step with which the present partition began.
    pub(super) partition: Option<usize>,
}

impl Past {
    /// Returns a past in which all users are enabled, and may use the template.
    pub(super) fn new() -> Self {
        let mut past = Self { events: Vec::new(), partition: None };
        let users = Who::USERS.map(|user| (Subject::User(user), Verb::Enable));
        for (subject, verb) in
            [(Subject::Template, Verb::Apply(Groups::All))].into_iter().chain(users)
        {
            past.add(Deed { who: Who::Admin, via: Via::Home, subject, verb });
        }
        past
    }

    pub(super) fn add(&mut self, deed: Deed) -> Event {
        let life = self.known_to(deed.via).life(deed.subject);
        let event = Event { deed, number: self.events.len(), partition: self.partition, life };
        self.events.push(event);
        event
    }

    pub(super) fn known_to(&self, via: Via) -> Known {
        let is_known = |event: &Event| {
            self.partition.is_none() || event.partition != self.partition || event.deed.via == via
        };
        let (events, missed) = self.events.iter().copied().partition(is_known);
        Known { events, missed }
    }
}

/// The past as one server knows it.
pub(super) struct Known {
    events: Vec<Event>,
    missed: Vec<Event>,
}

impl Known {
    pub(super) fn of(&self, subject: Subject) -> impl DoubleEndedIterator<Item = &Event> {
        self.events.iter().filter(move |event| event.deed.subject == subject)
    }

    pub(super) fn has(&self, subject: Subject, is_meant: impl Fn(Verb) -> bool) -> bool {
        self.of(subject).any(|event| is_meant(event.deed.verb))
    }

    pub(super) fn misses(&self, subject: Subject, is_meant: impl Fn(Verb) -> bool) -> bool {
        self.missed.iter().any(|event| event.deed.subject == subject && is_meant(event.deed.verb))
    }

    pub(super) fn life(&self, subject: Subject) -> usize {
        self.of(subject).filter(|event| event.deed.verb == Verb::Undelete).count()
    }

    /// Returns the grants that nothing has ended. An end beats a concurrent grant, unless its own side has granted the same
    /// again, or the grant is for a later life or owner of the space. Only a grant without any concurrent deed must work.
    pub(super) fn grants(
        &self,
        mood: Mood,
        subject: Subject,
        grants: impl Fn(Verb) -> bool,
        ends: impl Fn(&Event, &Event) -> bool,
    ) -> Vec<Event> {
        let all = Vec::from_iter(self.of(subject).filter(|event| grants(event.deed.verb)).copied());
        let stands = |grant: &Event, other: &Event| match other.is_concurrent(grant) {
            true if mood == Mood::Must => false,
            true => {
                !ends(other, grant)
                    || other.life < grant.life
                    || self.of(subject).any(|gift| {
                        matches!(gift.deed.verb, Verb::Give(_))
                            && gift.is_concurrent(other)
                            && gift.precedes(grant)
                    })
                    || all.iter().any(|again| {
                        again.deed.via == other.deed.via
                            && again.partition == other.partition
                            && other.precedes(again)
                    })
            }
            false => other.number <= grant.number || !ends(other, grant),
        };
        all.iter()
            .copied()
            .filter(|grant| self.of(subject).all(|other| stands(grant, other)))
            .collect()
    }
}

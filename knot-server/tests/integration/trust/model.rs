//! Who may see a marker, and who must, according to the manual. A server judges by the deeds that it knows.

use super::{
    deeds::{
        Groups, Kind, Marker, Sights,
        Subject::{self, Space},
        Verb::{self, *},
        Visitors, Way, Who,
    },
    past::{Event, Known, Mood},
    things::{Backup, Things},
};

pub(super) struct Model<'a> {
    pub(super) things: &'a Things,
    pub(super) known: Known,
    pub(super) mood: Mood,
}

impl Model<'_> {
    fn is_must(&self) -> bool {
        self.mood == Mood::Must
    }

    fn grants(
        &self,
        of: Subject,
        by: impl Fn(Verb) -> bool,
        ends: impl Fn(Verb) -> bool,
    ) -> Vec<Event> {
        self.known.grants(self.mood, of, by, |other, _| ends(other.deed.verb))
    }

    pub(super) fn is_active(&self, who: Who) -> bool {
        let user = Subject::User(who.user());
        who == Who::Admin || !self.grants(user, |by| by == Enable, |end| end == Disable).is_empty()
    }

    /// Only a word opens or limits the template.
    pub(super) fn has_template(&self, who: Who) -> bool {
        let is_member = Who::TEAM.contains(&who.user());
        let admits = |by| by == Apply(Groups::All) || (is_member && by == Apply(Groups::Team));
        (is_member && !self.is_must())
            || !self.grants(Subject::Template, admits, |end| end == Apply(Groups::Team)).is_empty()
    }

    pub(super) fn is_barred(&self, guest: Who) -> bool {
        !self.is_active(guest) || !self.has_template(guest)
    }

    pub(super) fn exists(&self, space: usize) -> bool {
        let last = self.known.of(Space(space)).rev().find_map(|event| match event.deed.verb {
            Create | Copy(_) | RestoreAs(_) | Undelete => Some(true),
            Delete => Some(false),
            _ => None,
        });
        last == Some(true)
    }

    pub(super) fn owner(&self, space: usize) -> Who {
        let gift = self.known.of(Space(space)).rev().find_map(|event| match event.deed.verb {
            Give(to) => Some(to),
            _ => None,
        });
        gift.unwrap_or(self.things.spaces[space].creator)
    }

    pub(super) fn shares(&self, space: usize, guest: Who) -> Vec<Event> {
        let ends = |end| end == Unshare(guest) || matches!(end, Give(_) | Delete);
        let mut shares = self.grants(Space(space), |by| by == Share(guest), ends);
        shares.retain(|_| !self.may_rest(space, guest));
        shares
    }

    /// Returns the restores that were made without knowing of a share, and the other way round.
    fn missed_restores(&self, share: &Event) -> Vec<Event> {
        let restores = |event: &&Event| matches!(event.deed.verb, Restore(_) | TakeBack(_));
        let all = self.known.of(share.deed.subject).filter(restores);
        all.filter(|restore| restore.is_concurrent(share)).copied().collect()
    }

    /// A share that has missed a restore need not count. It may have been repeated before the home has restored the files.
    fn may_rest(&self, space: usize, guest: Who) -> bool {
        let mut shares = self.known.of(Space(space)).filter(|one| one.deed.verb == Share(guest));
        self.is_must() && shares.any(|share| !self.missed_restores(share).is_empty())
    }

    /// A share that has missed a restore was made for other files. A former owner may have those of that time.
    fn is_for_present_files(&self, share: &Event, guest: Who) -> bool {
        let is_harmless = |one: &Event| one.life != share.life || one.deed.who.user() == guest;
        self.missed_restores(share).iter().all(is_harmless)
    }

    /// An offer rests while its maker is disabled. A restore ends those that it knows.
    pub(super) fn is_offered(&self, space: usize, to: Who) -> bool {
        let ends = |end: &Event, offer: &Event| match end.deed.verb {
            Restore(_) | TakeBack(_) => offer.precedes(end),
            end => end == Retract(to) || matches!(end, Give(_) | Delete),
        };
        let offers = self.known.grants(self.mood, Space(space), |by| by == Offer(to), ends);
        self.exists(space) && offers.iter().any(|offer| self.is_active(offer.deed.who))
    }

    pub(super) fn has_consent(&self, space: usize) -> bool {
        let ends = |end: &Event, consent: &Event| match end.deed.verb {
            Share(guest) => self.is_must() || !self.names(space, guest, consent),
            Unshare(_) => self.is_must(),
            end => matches!(end, Withdraw | Give(_) | Delete),
        };
        let consents =
            self.known.grants(self.mood, Space(space), |by| matches!(by, Create | Consent), ends);
        let holds = |consent: &Event| {
            !Who::USERS.into_iter().any(|guest| self.ends_consent(space, guest, consent))
        };
        consents.iter().any(holds) && !self.things.spaces[space].is_confined
    }

    fn names(&self, space: usize, guest: Who, consent: &Event) -> bool {
        self.shares(space, guest).iter().any(|share| share.precedes(consent))
    }

    /// A guest who has lost his right may have left a program behind. So the consent that has named him ends permanently.
    fn ends_consent(&self, space: usize, guest: Who, consent: &Event) -> bool {
        let was_guest = match self.mood {
            Mood::May => self.names(space, guest, consent),
            Mood::Must => self.known.has(Space(space), |verb| verb == Share(guest)),
        };
        let of_template = self.known.of(Subject::Template).filter(|_| !Who::TEAM.contains(&guest));
        let mut deeds = self.known.of(Subject::User(guest)).chain(of_template);
        let ends = |event: &Event| match self.mood {
            Mood::May => {
                let bars = matches!(event.deed.verb, Disable | Apply(Groups::Team));
                bars && consent.precedes(event)
            }
            // A server can learn of the consent before it learns that the guest is back.
            Mood::Must => !event.precedes(consent) || event.shares_partition(consent),
        };
        was_guest && (deeds.any(ends) || self.is_barred(guest) || self.may_rest(space, guest))
    }

    /// Returns whether a space is still shared with somebody who has lost his right.
    pub(super) fn has_former_guest(&self, space: usize, guests: &Self) -> bool {
        Who::USERS.into_iter().any(|one| {
            (self.is_barred(one) || self.may_rest(space, one))
                && !guests.shares(space, one).is_empty()
        })
    }

    /// Returns whether a start gives a space its secret parameter, and the network of its owner's other spaces.
    pub(super) fn is_trusted(&self, space: usize) -> bool {
        // A server that undeletes it during a partition cannot rule out a share.
        let is_blind = |event: &Event| event.deed.verb == Undelete && event.partition.is_some();
        let distrusts = |event: &Event| {
            matches!(event.deed.verb, Share(_) | Give(_)) || (self.is_must() && is_blind(event))
        };
        self.has_consent(space)
            || (self.things.spaces[space].began_trusted[self.mood as usize]
                && !self.known.of(Space(space)).any(distrusts))
    }

    /// Returns whether somebody may start and stop a space. Only a user of the template can be a guest.
    pub(super) fn uses(&self, who: Who, space: usize) -> bool {
        let is_its_token = who == Who::Token && self.things.spaces[space].is_confined;
        let is_user = is_its_token || who == Who::Admin || who == self.owner(space);
        self.exists(space)
            && self.is_active(who)
            && (is_user || (!self.shares(space, who).is_empty() && self.has_template(who)))
    }

    /// A run that has more than is due to somebody need not let that one in.
    pub(super) fn enters(&self, who: Who, space: usize) -> bool {
        let (owner, run) = (self.owner(space), self.things.spaces[space].run.as_ref());
        let is_guest = who != Who::Admin && who.user() != owner;
        let may_wait = run.is_some_and(|run| {
            let has_more =
                is_guest && run.is_trusted[Mood::May as usize] && !self.has_consent(space);
            has_more || run.owner != owner || run.life != self.known.life(Space(space))
        });
        // The home also restarts a space whose guest has lost his right.
        let is_behind = || {
            let users = Who::USERS.map(Subject::User).into_iter();
            let mut subjects = users.chain([Space(space), Subject::Template]);
            subjects.any(|subject| self.known.misses(subject, |_| true))
        };
        let has_files =
            || self.shares(space, who).iter().any(|one| self.is_for_present_files(one, who));
        self.uses(who, space)
            && (!is_guest || who == Who::Token || has_files())
            && !(self.is_must() && (may_wait || is_behind()))
    }

    fn visits(&self, who: Who, space: usize) -> bool {
        let admits = |by| match by {
            SharePort(Visitors::Public) => true,
            SharePort(Visitors::SignedIn) => who != Who::Token && self.is_active(who),
            by => by == SharePort(Visitors::Named(who)) && self.is_active(who),
        };
        let ends = |end: &Event, grant: &Event| match (end.deed.verb, grant.deed.verb) {
            (SharePort(Visitors::Named(_)), SharePort(Visitors::Named(_))) => false,
            (choice @ SharePort(_), _) => grant.precedes(end) || !admits(choice),
            (end, _) => matches!(end, UnsharePort | Give(_) | Delete),
        };
        !self.known.grants(self.mood, Space(space), admits, ends).is_empty()
            && self.is_active(self.owner(space))
            && self.enters(Who::Admin, space)
    }

    /// Returns whether somebody who enters a space reads one of its backups.
    pub(super) fn reads(&self, who: Who, backup: &Backup) -> bool {
        let is_of_owner = backup.owner == self.owner(backup.space);
        let follows_share = !backup.barred[self.mood as usize].contains(&who)
            && self.shares(backup.space, who).iter().any(|one| one.precedes(&backup.event));
        who == Who::Admin
            || (is_of_owner && (who == backup.owner || follows_share))
            || (who.user() == backup.owner && !self.is_must())
    }

    /// Returns whether somebody who enters a space can use one of its sets. An undelete may leave them behind.
    pub(super) fn has_set(&self, who: Who, set: &Backup) -> bool {
        (who == Who::Admin || who.user() == self.owner(set.space))
            && self.reads(who, set)
            && (!self.is_must() || set.event.life == self.known.life(Space(set.space)))
    }

    pub(super) fn sights(&self, who: Who, space: usize) -> Sights {
        let (thing, owner, mood) = (&self.things.spaces[space], self.owner(space), self.mood);
        let (enters, mut sights) = (self.enters(who, space), Sights::new());
        if thing.run.is_some() && (enters || self.visits(who, space)) {
            sights.push((Way::Port, Marker(Kind::Port, space)));
        }
        if !enters {
            return sights;
        }
        let backups =
            self.things.backups.iter().filter(|one| one.space == space && self.reads(who, one));
        sights.extend(
            backups.flat_map(|one| &one.files[mood as usize]).map(|one| (Way::Backup, *one)),
        );
        let sets =
            self.things.sets.iter().filter(|one| one.space == space && self.has_set(who, one));
        sights.extend(sets.flat_map(|one| &one.files[mood as usize]).map(|one| (Way::Set, *one)));
        let mut inside =
            Vec::from_iter(thing.files(mood).filter(|_| thing.run.is_some() || !self.is_must()));
        if let Some(run) = &thing.run {
            let has_consent = self.has_consent(space);
            // A server that has missed a gift goes on admitting the former users.
            let is_same_owner = run.owner == owner
                || self.known.misses(Space(space), |verb| matches!(verb, Give(_)));
            if who == Who::Admin || (is_same_owner && (who.user() == owner || has_consent)) {
                inside.extend(&run.secrets[mood as usize]);
                inside.extend(self.things.neighbours(space, mood));
            }
            let lends = self.is_active(owner);
            inside.extend((lends && has_consent).then_some(Marker(Kind::Key, owner as usize)));
            inside
                .extend((who == owner && has_consent).then_some(Marker(Kind::Agent, who as usize)));
            inside
                .extend((lends && self.has_template(owner)).then_some(Marker(Kind::DeployKey, 0)));
        }
        sights.extend(inside.into_iter().map(|one| (Way::Command, one)));
        sights
    }
}

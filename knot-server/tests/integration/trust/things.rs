//! The bookkeeping of the model: which deeds are allowed, and where they carry the markers. Pairs have a value for each mood.

use super::{
    deeds::{Deed, Groups, Kind, Marker, Markers, Subject, Verb, Via, Who},
    model::Model,
    past::{Event, Mood, Past},
};

const MOODS: [Mood; 2] = [Mood::May, Mood::Must];

pub(super) struct Things {
    pub(super) past: Past,
    pub(super) spaces: Vec<Space>,
    pub(super) backups: Vec<Backup>,
    /// The files that were set aside.
    pub(super) sets: Vec<Backup>,
}

pub(super) struct Space {
    pub(super) creator: Who,
    pub(super) is_confined: bool,
    /// Whether its first files are free of what guests have left.
    pub(super) began_trusted: [bool; 2],
    pub(super) run: Option<Run>,
    parameter: Option<Marker>,
    files: [Markers; 2],
    /// All files that it may have, if it was undeleted before its home had backed it up.
    unsure_files: Option<Markers>,
    /// Whether it has not started since a restore, so that its owner has not seen its files.
    is_unchecked: bool,
}

/// What a space has got at its start.
pub(super) struct Run {
    /// Tells it from other runs.
    name: String,
    pub(super) life: usize,
    pub(super) owner: Who,
    pub(super) is_trusted: [bool; 2],
    pub(super) secrets: [Markers; 2],
}

pub(super) struct Backup {
    pub(super) space: usize,
    pub(super) owner: Who,
    pub(super) event: Event,
    pub(super) files: [Markers; 2],
    /// The users whose shares gave no access when the home wrote it.
    pub(super) barred: [Vec<Who>; 2],
}

impl Space {
    pub(super) fn files(&self, mood: Mood) -> impl Iterator<Item = Marker> {
        let all = self.files[mood as usize].iter().chain(self.unsure_files.iter().flatten());
        all.copied().filter(move |_| mood == Mood::May || self.unsure_files.is_none())
    }
}

fn is_gift(verb: Verb) -> bool {
    matches!(verb, Verb::Give(_))
}

impl Things {
    pub(super) fn new() -> Self {
        Self { past: Past::new(), spaces: Vec::new(), backups: Vec::new(), sets: Vec::new() }
    }

    pub(super) fn model(&self, via: Via, mood: Mood) -> Model<'_> {
        Model { things: self, known: self.past.known_to(via), mood }
    }

    /// Returns the ports of the other spaces on the network of a space.
    pub(super) fn neighbours(&self, space: usize, mood: Mood) -> impl Iterator<Item = Marker> {
        let network = move |number: usize| {
            let Space { run, is_confined, .. } = &self.spaces[number];
            let run = run.as_ref().filter(|run| run.is_trusted[mood as usize])?;
            Some(if *is_confined { Who::Token } else { run.owner })
        };
        let others = (0..self.spaces.len()).filter(move |other| *other != space);
        let others = others
            .filter(move |other| network(space).is_some() && network(*other) == network(space));
        others.map(|other| Marker(Kind::Port, other))
    }

    /// Returns whether a deed may or must succeed.
    pub(super) fn allows(&self, Deed { who, via, subject, verb }: Deed, mood: Mood) -> bool {
        let (model, may) = (self.model(via, mood), mood == Mood::May);
        let other = self.model(via, if may { Mood::Must } else { Mood::May });
        let Subject::Space(space) = subject else {
            let would_open = verb == Verb::Apply(Groups::Unsaid) && !model.has_template(Who::Carl);
            return who == Who::Admin && (may || !would_open);
        };
        let creates = model.is_active(who) && model.has_template(who);
        let owns = |space| who.user() == model.owner(space) && model.enters(who, space);
        let reads = |backup: usize| {
            let backup = &self.backups[backup];
            who != Who::Token && model.enters(who, backup.space) && model.reads(who, backup)
        };
        // Its guests would get the files.
        let suits_guests = |files: &Backup| {
            let is_due = |one: Who| other.shares(space, one).is_empty() || model.reads(one, files);
            Who::USERS.into_iter().all(is_due)
        };
        let manages = || model.uses(who, space) && (who == Who::Admin || who == model.owner(space));
        let hands_out = || manages() && !self.spaces[space].is_confined;
        let is_stopped = || self.spaces[space].run.is_none() && model.enters(Who::Admin, space);
        let is_tidy = || {
            let thing = &self.spaces[space];
            // The peer may have missed the restore, or the start after it.
            let is_blind = via == Via::Peer && self.past.partition.is_some();
            let was_restored = model.known.has(subject, |verb| matches!(verb, Verb::Restore(_)));
            // An undelete with an outdated backup counts as a restore.
            let is_outdated = thing.unsure_files.is_some() && (is_blind || thing.run.is_none());
            match may {
                true => !thing.is_unchecked || is_blind || thing.unsure_files.is_some(),
                false => !(thing.is_unchecked || is_outdated || (is_blind && was_restored)),
            }
        };
        match verb {
            Verb::Create => creates,
            Verb::Copy(from) => creates && owns(from) && (may || self.spaces[from].run.is_some()),
            Verb::RestoreAs(backup) => creates && reads(backup),
            Verb::Restore(backup) => {
                owns(space) && reads(backup) && suits_guests(&self.backups[backup])
            }
            Verb::TakeBack(set) => {
                let set = &self.sets[set];
                who != Who::Token && owns(space) && model.has_set(who, set) && suits_guests(set)
            }
            Verb::Share(guest) => {
                let is_guest = !model.shares(space, guest).is_empty();
                let fits = model.is_active(guest) && model.has_template(guest);
                hands_out() && fits && (is_guest || is_tidy())
            }
            Verb::Consent => {
                hands_out() && who != Who::Admin && !model.has_former_guest(space, &other)
            }
            Verb::Give(to) => {
                hands_out() && model.is_active(to) && is_tidy() && (may || is_stopped())
            }
            Verb::Offer(_) => hands_out() && is_tidy() && (may || is_stopped()),
            Verb::Accept => {
                model.is_offered(space, who)
                    && model.is_active(who)
                    && is_tidy()
                    && (may || is_stopped())
            }
            Verb::Unshare(_)
            | Verb::Retract(_)
            | Verb::Withdraw
            | Verb::SharePort(_)
            | Verb::UnsharePort => manages(),
            Verb::Restart => model.uses(who, space) && model.is_active(model.owner(space)),
            Verb::Stop | Verb::BackUp | Verb::Empty => model.uses(who, space),
            Verb::Delete => manages() || (who == Who::Token && model.uses(who, space)),
            // The last backup may be that of a former owner.
            Verb::Undelete => {
                creates && who == model.owner(space) && (may || !model.known.has(subject, is_gift))
            }
            Verb::Apply(_) | Verb::Disable | Verb::Enable => false,
        }
    }

    /// Records a deed that has succeeded.
    pub(super) fn record(&mut self, mut deed: Deed) {
        if deed.verb == Verb::Accept {
            deed.verb = Verb::Give(deed.who);
        }
        let event = self.past.add(deed);
        let Subject::Space(space) = deed.subject else { return };
        match deed.verb {
            Verb::Create => self.create(deed, None, Default::default()),
            Verb::Copy(from) => self.create(deed, Some(from), self.files_of(from)),
            Verb::RestoreAs(backup) => {
                let Backup { space, files, .. } = &self.backups[backup];
                self.create(deed, Some(*space), files.clone());
            }
            Verb::Restore(backup) => {
                self.spaces[space].files = self.backups[backup].files.clone();
                self.spaces[space].is_unchecked = true;
            }
            Verb::BackUp => {
                let marker = Marker(Kind::Backup, self.backups.len());
                self.backups.push(self.save(space, event, Some(marker)));
            }
            Verb::Delete => {
                // The home writes this backup later.
                let mut last =
                    Backup { barred: Default::default(), ..self.save(space, event, None) };
                last.files[Mood::Must as usize].clear();
                self.backups.push(last);
            }
            Verb::Empty => {
                let marker = Marker(Kind::Set, self.sets.len());
                self.sets.push(self.save(space, event, Some(marker)));
                self.spaces[space].files =
                    MOODS.map(|_| Markers::from([Marker(Kind::File, space)]));
            }
            Verb::TakeBack(set) => {
                let replaced = self.save(space, event, None);
                self.spaces[space].files = std::mem::replace(&mut self.sets[set], replaced).files;
            }
            Verb::Undelete
                if self
                    .past
                    .known_to(Via::Home)
                    .misses(deed.subject, |verb| verb == Verb::Delete) =>
            {
                let own =
                    self.backups.iter().filter(|one| (one.space, one.owner) == (space, deed.who));
                let files = own.flat_map(|one| one.files[Mood::May as usize].clone()).collect();
                self.spaces[space].unsure_files = Some(files);
            }
            _ => {}
        }
    }

    /// Returns the present files of a space as a backup or a set, with a further `marker`.
    fn save(&self, space: usize, event: Event, marker: Option<Marker>) -> Backup {
        let mut files = self.files_of(space);
        files.iter_mut().for_each(|all| all.extend(marker));
        let owner = self.model(event.deed.via, Mood::May).owner(space);
        let barred = MOODS.map(|mood| {
            let home = self.model(Via::Home, mood);
            let rests = mood == Mood::Must && !home.is_active(owner);
            Who::USERS.into_iter().filter(|who| rests || home.is_barred(*who)).collect()
        });
        Backup { space, owner, event, files, barred }
    }

    fn files_of(&self, space: usize) -> [Markers; 2] {
        MOODS.map(|mood| self.spaces[space].files(mood).collect())
    }

    /// Adds a space, which gets a file of its own. Distrust follows the files of its `origin`.
    fn create(&mut self, deed: Deed, origin: Option<usize>, mut files: [Markers; 2]) {
        let (number, creator) = (self.spaces.len(), deed.who.user());
        files.iter_mut().for_each(|all| all.extend([Marker(Kind::File, number)]));
        let mut space = Space {
            creator,
            is_confined: deed.who == Who::Token,
            began_trusted: [true; 2],
            run: None,
            parameter: Some(Marker(Kind::Parameter, number)),
            files,
            unsure_files: None,
            is_unchecked: false,
        };
        if let Some(origin) = origin {
            let is_own = self.model(deed.via, Mood::May).owner(origin) == creator;
            space.is_confined = self.spaces[origin].is_confined;
            let [may, must] = MOODS.map(|mood| self.model(deed.via, mood));
            let has_guest = |model: &Model<'_>| {
                Who::USERS.into_iter().any(|one| !model.shares(origin, one).is_empty())
            };
            space.began_trusted = [(&may, &must), (&must, &may)]
                .map(|(model, other)| is_own && model.is_trusted(origin) && !has_guest(other));
            space.parameter = self.parameter(deed.via, origin).filter(|_| is_own);
        }
        self.spaces.push(space);
    }

    fn parameter(&self, via: Via, space: usize) -> Option<Marker> {
        let was_given = self.past.known_to(via).has(Subject::Space(space), is_gift);
        self.spaces[space].parameter.filter(|_| !was_given)
    }

    /// Notes the run that a space has now. Only its home decides when one begins or ends.
    pub(super) fn observe(&mut self, space: usize, name: Option<&String>) {
        if self.spaces[space].run.as_ref().map(|run| &run.name) == name {
            return;
        }
        let models = MOODS.map(|mood| self.model(Via::Home, mood));
        let (owner, life) = (models[0].owner(space), models[0].known.life(Subject::Space(space)));
        let is_trusted = models.each_ref().map(|model| model.is_trusted(space));
        let secrets = models.each_ref().map(|model| {
            let variable = Some(Marker(Kind::Variable, owner as usize));
            let variable = variable.filter(|_| model.has_consent(space) && model.is_active(owner));
            let parameter = self.parameter(Via::Home, space).filter(|_| model.is_trusted(space));
            variable.into_iter().chain(parameter).collect()
        });
        self.spaces[space].is_unchecked &= name.is_none();
        self.spaces[space].run =
            name.cloned().map(|name| Run { name, life, owner, is_trusted, secrets });
    }
}

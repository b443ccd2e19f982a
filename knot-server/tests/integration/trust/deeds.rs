//! The words of a history: who does what, and who sees which marker. Spaces, backups and sets have numbers.

use std::{collections::BTreeSet, fmt};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Who {
    Anna,
    Bert,
    Carl,
    Admin,
    /// A confined token of Anna, which lists none of her secrets.
    Token,
    /// A visitor without credentials.
    Nobody,
}

impl Who {
    pub(super) const USERS: [Self; 3] = [Self::Anna, Self::Bert, Self::Carl];
    /// The members of the group `team`.
    pub(super) const TEAM: [Self; 2] = [Self::Anna, Self::Bert];
    pub(super) const ALL: [Self; 6] =
        [Self::Anna, Self::Bert, Self::Carl, Self::Admin, Self::Token, Self::Nobody];

    /// Returns the user for whom this one acts.
    pub(super) fn user(self) -> Self {
        if self == Self::Token { Self::Anna } else { self }
    }

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Via {
    /// The home of all spaces.
    Home,
    Peer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Space(usize),
    /// The only one. It has a deploy key and a secret parameter.
    Template,
    User(Who),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visitors {
    Public,
    SignedIn,
    Named(Who),
}

/// The field `groups` in a template's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Groups {
    Unsaid,
    Team,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Create,
    /// Create it as a copy of this space.
    Copy(usize),
    /// Create it from this backup.
    RestoreAs(usize),
    Share(Who),
    Unshare(Who),
    Consent,
    Withdraw,
    SharePort(Visitors),
    UnsharePort,
    /// Offer it to this user, who accepts.
    Give(Who),
    Offer(Who),
    /// Withdraw the offer to this user.
    Retract(Who),
    /// The past has it as a gift.
    Accept,
    /// Write a file with a new marker, back the space up, and delete the file.
    BackUp,
    Restore(usize),
    /// Write a file with a new marker, and empty the volume, whose files become a set. Write the space's own file again.
    Empty,
    /// Restore this set. The replaced files become the set with this number.
    TakeBack(usize),
    Restart,
    Stop,
    Delete,
    Undelete,
    Apply(Groups),
    Disable,
    Enable,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Deed {
    pub(super) who: Who,
    pub(super) via: Via,
    pub(super) subject: Subject,
    pub(super) verb: Verb,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    Partition,
    Heal,
    Restart(Via),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Deed(Deed),
    Trouble(Trouble),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    /// All that a program in the space gets: files, variables, SSH keys, and the ports of other spaces on its network.
    Command,
    /// The address of the space's port.
    Port,
    Backup,
    /// The files that were set aside, as far as the list of backups offers them.
    Set,
}

/// What carries a marker. The number is that of a space, a backup, a set or a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    File,
    Backup,
    Set,
    Port,
    Parameter,
    Variable,
    /// An SSH key that knot stores.
    Key,
    DeployKey,
    /// The SSH agent on a user's computer.
    Agent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Marker(pub(super) Kind, pub(super) usize);

pub(super) type Markers = BTreeSet<Marker>;
/// What one identity sees through one space.
pub(super) type Sights = Vec<(Way, Marker)>;

const KINDS: [(Kind, &str); 9] = [
    (Kind::File, "file"),
    (Kind::Backup, "backup"),
    (Kind::Set, "set"),
    (Kind::Port, "port"),
    (Kind::Parameter, "parameter"),
    (Kind::Variable, "variable"),
    (Kind::Key, "key"),
    (Kind::DeployKey, "deploy"),
    (Kind::Agent, "agent"),
];

impl Marker {
    pub(super) fn all_in(text: &str) -> impl Iterator<Item = Self> {
        text.split("marker-").skip(1).map(|rest| {
            let (word, rest) = rest.split_once('-').unwrap();
            let (kind, _) = KINDS.iter().find(|(_, known)| *known == word).unwrap();
            let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap();
            Self(*kind, digits.parse().unwrap())
        })
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, word) = KINDS.iter().find(|(kind, _)| *kind == self.0).unwrap();
        write!(f, "marker-{word}-{}", self.1)
    }
}

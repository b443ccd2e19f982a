//! The document of a space: the state that users ask for, and where it runs.

mod consent;
mod files;
mod grants;
mod guests;
mod recoveries;
mod repository;
mod restores;
mod run;
mod services;
mod systems;
mod takeover;
mod twins;
mod volume;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::{
    consent::Consent,
    files::{Fill, Source, Tree},
    grants::{Grant, MadeGrant},
    guests::PortGuest,
    repository::Repository,
    run::Run,
    services::ServiceRestart,
    systems::SystemVolume,
    twins::RestoredCopy,
    volume::{Reattach, Volume},
};
use super::{Server, SnapshotRef, Template, Token, User, string_enum};
use crate::{
    clock::Timestamp,
    generation::Generation,
    id::{Id, ServerId},
    schema::{Field, by_text},
};

string_enum! {
    /// The state that users asked for. A deleted space has no such state, but a tombstone.
    pub enum DesiredState {
        /// The space has no running instance.
        #[default]
        Stopped = "stopped",
        /// The space has a running instance.
        Running = "running",
    }
}

string_enum! {
    /// The visitors who may open a port of a space over HTTP.
    pub enum PortAccess {
        /// Users of the space.
        #[default]
        Owner = "owner",
        /// Users of the space, and the [guests of the port](Space::guests_of_port).
        Named = "named",
        /// All users of the cluster.
        SignedIn = "signed-in",
        /// Everyone, without signing in.
        Public = "public",
    }
}

/// A port of another space. The field `forwards` stores it as `<id of the space>/<port>`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forward {
    /// The other space.
    pub space: Id<Space>,
    /// The port in that space.
    pub port: u16,
}

impl fmt::Display for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.space, self.port)
    }
}

impl FromStr for Forward {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (space, port) = text.split_once('/').ok_or(())?;
        let port = port.parse().ok().filter(|port| *port > 0).ok_or(())?;
        Ok(Self { space: space.parse().map_err(|_| ())?, port })
    }
}

by_text!([] Forward);

string_enum! {
    /// The state of a space as its home last saw it.
    pub enum ObservedState {
        /// The space has never been started.
        #[default]
        Created = "created",
        /// The home prepares volumes and the image.
        Provisioning = "provisioning",
        /// The instance is running, but its agent has not connected yet.
        Starting = "starting",
        /// The agent is connected, or has been.
        Running = "running",
        /// The home stops the instance.
        Stopping = "stopping",
        /// The instance is gone; the volumes remain.
        Stopped = "stopped",
        /// The last operation failed. The status has the cause.
        Failed = "failed",
        /// The space was deleted, and the home removes its instance.
        Deleting = "deleting",
        /// The space was deleted, and at most volumes within their retention are left.
        Gone = "gone",
        /// A newer version has recorded a state that this one does not know.
        #[serde(other)]
        Unknown = "unknown",
    }
}

/// The server that runs a space, and the term. Of concurrent placements, the larger one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Placement {
    /// The term. Only a move, a recovery or a restore raises it.
    pub term: u64,
    /// The home of the space.
    pub server: ServerId,
}

/// A placement on no server, smaller than all others.
impl Default for Placement {
    fn default() -> Self {
        Self { term: 0, server: ServerId(Uuid::nil()) }
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}/{}", self.term, self.server)
    }
}

impl FromStr for Placement {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (term, server) = text.split_once('/').ok_or(())?;
        Ok(Self {
            term: term.parse().map_err(|_| ())?,
            server: ServerId(server.parse().map_err(|_| ())?),
        })
    }
}

by_text!([] Placement);

/// The owner of a space. An accepted transfer raises the term, and so does a takeover of the owner's
/// account. Of concurrent ownerships, the larger one wins.
///
/// Shares and public ports name the ownership under which they were granted. So a transfer also ends
/// those that are granted at the same time on another server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ownership {
    /// The term.
    pub term: u64,
    /// The owner.
    pub user: Id<User>,
}

impl fmt::Display for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}/{}", self.term, self.user)
    }
}

impl FromStr for Ownership {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (term, user) = text.split_once('/').ok_or(())?;
        Ok(Self { term: term.parse().map_err(|_| ())?, user: user.parse().map_err(|_| ())? })
    }
}

by_text!([] Ownership);

/// Who may open a port, and the ownership under which that was granted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortGrant {
    /// The visitors.
    pub access: PortAccess,
    /// The ownership of the space at that time.
    pub ownership: Ownership,
}

impl fmt::Display for PortGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.access, self.ownership)
    }
}

impl FromStr for PortGrant {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (access, ownership) = text.split_once(' ').ok_or(())?;
        let access = PortAccess::from_name(access).ok_or(())?;
        Ok(Self { access, ownership: ownership.parse()? })
    }
}

by_text!([] PortGrant);

/// A requested move. The current home carries it out after it has stopped the space. Of concurrent
/// moves, the one with the larger placement wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Move {
    /// The new placement.
    pub placement: Placement,
    /// The volumes that the space has there.
    pub volumes: MovedVolumes,
}

/// The volumes of a space after a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MovedVolumes {
    /// The same ones, because both servers use one engine.
    #[default]
    Shared,
    /// New, empty ones. The user was told which volumes stay behind.
    Empty,
    /// New ones, with a copy of all files.
    Copied,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = match self.volumes {
            MovedVolumes::Shared => "",
            MovedVolumes::Empty => "/empty",
            MovedVolumes::Copied => "/files",
        };
        write!(f, "{}{suffix}", self.placement)
    }
}

impl FromStr for Move {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (placement, volumes) = match text.rsplit_once('/') {
            Some((placement, "empty")) => (placement, MovedVolumes::Empty),
            Some((placement, "files")) => (placement, MovedVolumes::Copied),
            _ => (text, MovedVolumes::Shared),
        };
        Ok(Self { placement: placement.parse()?, volumes })
    }
}

by_text!([] Move);

crate::entity! {
    /// A development environment of one user.
    pub struct Space("space", 27) {
        /// The name, unique among the owner's spaces unless two partitions created the same one.
        name: Field<String>,
        /// A description for users.
        description: Field<String>,
        /// A note that the space's users leave for each other.
        note: Field<String>,
        /// The owner.
        ownership: Field<Ownership> [LargestWins],
        /// Other users who may use the space, each with the ownership under which it was shared.
        shares: Map<Id<User>, Ownership> [RemovalWins],
        /// Users who may accept the space as their own, each with the ownership that made the offer.
        offers: Map<Id<User>, Ownership> [RemovalWins],
        /// The template from which the space was created.
        template: Field<Id<Template>>,
        /// Values of the template's parameters, by name.
        parameters: Map<String, String>,
        /// Alternative names of the space, and the port that each one opens.
        alt_names: Map<String, u64>,
        /// The visitors who may open a port over HTTP, by port number. Other ports are only for
        /// users of the space.
        port_access: Map<String, PortGrant> [RemovalWins],
        /// Ports of other spaces that programs in this space can connect to, by local port number.
        forwards: Map<String, Forward> [RemovalWins],
        /// Spaces that must run before this one starts.
        depends_on: Set<Id<Space>>,
        /// The server that runs the space.
        placement: Field<Placement> [LargestWins],
        /// The next placement, which the home still has to carry out. The move is done once its
        /// term is not above that of `placement`.
        moving: Field<Move> [LargestWins],
        /// The last move that the home has carried out or given up.
        move_ended: Field<Placement> [LargestWins],
        /// The placement with which the template's volumes were last replaced by new ones. If they
        /// never were, it is the first placement or the default one.
        /// A volume's id on an engine depends on it, so a space that returns there does not find its older data.
        volumes_reset_at: Field<Placement> [LargestWins],
        /// The files for the new volumes. Unless it names `volumes_reset_at`, they begin empty.
        fill: Field<Fill> [LargestWins],
        /// The placement of the last `fill` that a home has completed.
        filled: Field<Placement> [LargestWins],
        /// The state that users asked for.
        desired: Field<DesiredState>,
        /// A request for a state whose sender had seen changes that its server lacked: the state,
        /// then the heads of these changes. The home resolves a conflict of `desired` with it.
        desired_after: Field<Vec<String>>,
        /// The newest generation to restart. If two servers accept the same request, both name the
        /// same generation, and the space restarts once. The home lowers it to refuse a request.
        restart: Field<Generation> [LargestWins],
        /// Heads of the template, in hexadecimal, as held by the server that accepted the last
        /// start or restart. The home waits for them before it starts the space.
        template_heads: Field<Vec<String>>,
        /// The state of the template's variables that this server held, as the text of a
        /// [`CausalityToken`](crate::replica::CausalityToken). The home waits for it too.
        variables_seen: Field<String>,
        /// The creation time, by the clock of the server that accepted the request.
        created: Field<Timestamp>,
        /// The number of the last request to back up the space's files.
        backup_request: Field<u64> [LargestWins],
        /// The placement that each copy's volumes are named after, by the server that has them. There
        /// are several if the space was created on both sides of a partition.
        copies: Map<Id<Server>, Placement> [LargestWins],
        /// The last request to continue with the files of another copy.
        restored_copy: Field<RestoredCopy> [LargestWins],
        /// The repository that the space is a checkout of.
        repository: Field<Option<Repository>>,
        /// The newest generation whose image must not be used again. A request also sets `restart`.
        /// The home sets it back to `rebuilt` if it refuses the request, or if the reset does not happen.
        rebuild: Field<Generation> [LargestWins],
        /// The owner's consent that the space may use the owner's secrets. See [`Space::valid_consent`].
        consent: Field<Option<Consent>> [RemovalWins],
        /// The number of each user's [takeovers](struct@User) when that user became the owner or a guest.
        takeovers_seen: Map<Id<User>, u64> [LargestWins],
        /// The generation after which users have allowed one start to replace missing volumes by empty ones.
        empty_after: Field<Generation> [LargestWins],
        /// The last value of `rebuild` that a home has carried out. Releases up to 0.3 write it only if they reset systems.
        rebuilt: Field<Generation> [LargestWins],
        /// The space whose files this one began with. See [`Space::awaited_original`].
        original: Field<Option<Id<Space>>>,
        /// The time to which a user has postponed a stop by the schedule or the maximum uptime.
        postponed_to: Field<Timestamp> [LargestWins],
        /// The confined token that has created the space, until its owner takes it over.
        confined_to: Field<Option<Id<Token>>> [RemovalWins],
        /// The time to live in seconds. Read it with [`Space::time_to_live`].
        ttl: Field<u64> [LargestWins],
        /// The files that each recovery has chosen, by the placements of the volumes that it has replaced and
        /// created. [`Source::Copy`] stands for all files that no backup has. See [`Space::recovery_after`].
        recoveries: Map<String, Fill> [LargestWins],
        /// The copies whose newer work users have fetched or dismissed, by their placements or the ids of their backups.
        settled_copies: Set<String>,
        /// The users who have given the space away, by the time of that. Releases up to 0.2 record none.
        former_owners: Map<Timestamp, Id<User>> [LargestWins],
        /// The names that the space had before it was renamed or given away, each as `<owner's id>/<name>`.
        former_names: Set<String>,
        /// The last request to restart each service, by the name of the service.
        service_restarts: Map<String, ServiceRestart> [LargestWins],
        /// The `SERVICE:PORT` that each shared port led to when it was shared, by port number.
        port_services: Map<String, String>,
        /// The space whose backup this one began with. Releases up to 0.3 record none.
        restored_from: Field<Option<Id<Space>>>,
        /// How often the space has been shared with each user. It tells a share from an earlier one.
        share_numbers: Map<Id<User>, u64> [LargestWins],
        /// The users who may open one port, each with the ownership under which it was shared. They count only while
        /// `port_access` says so.
        port_guests: Map<PortGuest, Ownership> [RemovalWins],
        /// The address that the repository had when an owner last consented in so many words; empty for none.
        trusted_repository: Field<String>,
        /// Whether the space, or the one that its files come from, has been shared. Read it with [`Space::is_apart`].
        had_guests: Field<bool> [LargestWins],
        /// The last term in which the space has got earlier files, or will get them; 0 if there is none.
        restore_term: Field<u64> [LargestWins],
        /// The volumes that an undelete has given to the space. Their documents can arrive after this one.
        given_volumes: Set<Id<Volume>>,
        /// The makers of shares, offers and shared ports, each with the number of takeovers that the maker's account had had.
        granted_by: Map<MadeGrant, u64> [RemovalWins],
        /// The last `backup_request` that a restore has made, so that users can undo it.
        undo_request: Field<u64> [LargestWins],
        /// The volumes that get the files of a backup at the next start, by name.
        volume_restores: Map<String, SnapshotRef>,
        /// The random marks of the last restores, each with the first generation that has its files. There are several
        /// only if they were concurrent. See [`Space::mark_restore`].
        restores: Map<Uuid, Generation> [LargestWins],
        /// The number of each share that a restore has checked, or that has followed it, by `<mark>/<id of the guest>`.
        checked_shares: Map<String, u64> [LargestWins],
    }
}

impl Space {
    /// The fields that only people read. Nothing that runs a space depends on them.
    pub const REMARKS: [Field<Self, String>; 2] = [Self::description, Self::note];

    /// The value of `ttl` that removes a time to live. It wins over every extension.
    pub const FOR_EVER: u64 = i64::MAX.unsigned_abs();

    /// Returns the number of seconds after which the home deletes the space, if there is one.
    pub fn time_to_live(&self) -> Option<u64> {
        (1..Self::FOR_EVER).contains(&self.ttl).then_some(self.ttl)
    }

    /// Returns the owner.
    pub fn owner(&self) -> Id<User> {
        self.ownership.user
    }

    /// Returns the other users who may use the space.
    pub fn shared_with(&self) -> impl Iterator<Item = Id<User>> {
        let current = self.ownership;
        self.shares.iter().filter(move |(_, granted)| **granted == current).map(|(user, _)| *user)
    }

    /// Returns whether the owner has shared the space with a user.
    pub fn is_shared_with(&self, user: Id<User>) -> bool {
        self.shares.get(&user) == Some(&self.ownership)
    }

    /// Returns whether a user may accept the space as their own.
    pub fn is_offered_to(&self, user: Id<User>) -> bool {
        self.offers.get(&user) == Some(&self.ownership)
    }

    /// Returns the visitors who may open a port over HTTP.
    pub fn access_to_port(&self, port: &str) -> PortAccess {
        let granted = self.port_access.get(port).filter(|grant| grant.ownership == self.ownership);
        match granted.map(|grant| grant.access).unwrap_or_default() {
            PortAccess::Named if self.named_for_port(port).next().is_none() => PortAccess::Owner,
            access => access,
        }
    }

    /// Returns the requested move, unless it was carried out or ended.
    pub fn moving_to(&self) -> Option<Move> {
        let requested = self.moving.placement;
        (requested.term > self.placement.term && requested > self.move_ended).then_some(self.moving)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::FieldValue as _;

    #[test]
    fn a_transfer_ends_shares_and_public_ports() {
        let user = |n| Id::from_uuid(Uuid::from_u128(n));
        let before = Ownership { term: 1, user: user(1) };
        let grant = PortGrant { access: PortAccess::Public, ownership: before };
        assert_eq!(PortGrant::from_scalar(&grant.to_scalar()), Some(grant));
        let mut space = Space {
            ownership: before,
            shares: [(user(2), before)].into(),
            offers: [(user(3), before)].into(),
            port_access: [("80".to_owned(), grant)].into(),
            ..Space::default()
        };
        assert!(space.is_shared_with(user(2)) && space.is_offered_to(user(3)));
        assert_eq!(space.access_to_port("80"), PortAccess::Public);
        space.ownership = Ownership { term: 2, user: user(3) };
        assert!(!space.is_shared_with(user(2)) && !space.is_offered_to(user(3)));
        assert_eq!(space.shared_with().count(), 0);
        assert_eq!(space.access_to_port("80"), PortAccess::Owner);
    }
}

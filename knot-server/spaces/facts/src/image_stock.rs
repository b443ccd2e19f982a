//! The records about the images of a space: those that its home has run it on, and those that its keeper holds.
//!
//! They contain no name of an image, since a name may contain a secret.

use knot_core::{
    agent::workspace::digest,
    clock::Timestamp,
    generation::Generation,
    id::{DocId, Id, Kind, ServerId},
    model::Space,
    replica::Replica,
};
use knot_engine::Cargo;
use serde::{Deserialize, Serialize};

/// The beginning of the short names under which a keeper holds images.
pub const KEPT: &str = "kept-";

/// The reason why a space needs an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// The template names the image. The key is [that of the name](crate::systems::key_of).
    Named,
    /// A system is based on the image. The key is the hash of its layers.
    Base,
    /// The home has built or fetched the image for the space's repository. The key is its short name.
    Built,
}

/// An image that a space needs in order to continue on another engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Why the space needs the image.
    pub role: Role,
    /// Tells the images of one role apart, in all their versions: the name of the service, or the short name.
    pub slot: String,
    /// A start finds the image by this value; see [`Role`].
    pub key: String,
    /// The id on the home's engine.
    pub id: String,
    /// The size in bytes.
    pub size: u64,
}

impl Item {
    /// Returns the end of [`Self::short`], which is the same for all spaces that need this image.
    pub fn tag(&self) -> String {
        format!(":{}", digest(format!("{} {}", self.key, self.id).as_bytes()))
    }

    /// Returns the short name under which a keeper holds the image for a space.
    pub fn short(&self, space: Id<Space>) -> String {
        format!("{KEPT}{}{}", space.uuid().simple(), self.tag())
    }

    /// Returns how to request the image from a keeper of the space.
    pub fn on_keeper(&self, space: Id<Space>) -> Cargo {
        Cargo::Own { short: self.short(space) }
    }

    /// Returns how to request the image from the home of the space.
    pub fn on_home(&self) -> Cargo {
        Cargo::Exact { id: self.id.clone() }
    }
}

/// A home's record of the images that a space needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Needed {
    /// The start that has used the images.
    pub generation: Generation,
    /// Whether that start had yet to save the image of the repository.
    pub unsaved: bool,
    /// The images that the space needs.
    pub images: Vec<Item>,
}

impl Needed {
    /// The kind of the subjects of these records.
    pub const KIND: Kind = Kind::new("needed-images");

    /// Returns the subject of the records about a space.
    pub fn subject(space: Id<Space>) -> DocId {
        DocId { kind: Self::KIND, uuid: space.uuid() }
    }

    /// Returns the record of the last home that has started a space. It is empty if there is none.
    pub fn of(replica: &Replica, space: Id<Space>) -> Self {
        let all = replica.all_records::<Self>(Self::subject(space)).into_iter();
        all.map(|(_, one)| one).max_by_key(|one| one.generation).unwrap_or_default()
    }
}

/// A keeper's record of the images that it holds for a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Held {
    /// The images that the keeper holds.
    pub images: Vec<Item>,
    /// Why the keeper lacks an image that the space needs.
    pub failure: Option<String>,
    /// When the keeper began to fetch the images that it lacks, by its clock.
    pub fetching_since: Option<Timestamp>,
}

impl Held {
    /// The kind of the subjects of these records.
    pub const KIND: Kind = Kind::new("kept-images");

    /// Returns the subject of the records about a space.
    pub fn subject(space: Id<Space>) -> DocId {
        DocId { kind: Self::KIND, uuid: space.uuid() }
    }

    /// Returns the record of a keeper. It is empty if there is none.
    pub fn of(replica: &Replica, space: Id<Space>, keeper: ServerId) -> Self {
        replica.record(Self::subject(space), keeper).unwrap_or_default()
    }

    /// Returns whether the keeper holds all needed images.
    pub fn covers(&self, needed: &Needed) -> bool {
        needed.images.iter().all(|item| self.images.contains(item))
    }
}

/// Returns the images that servers hold for a space: current versions first, and among them those of this server.
pub fn all_held(replica: &Replica, space: Id<Space>) -> Vec<(ServerId, Item)> {
    let (needed, mut all) = (Needed::of(replica, space), Vec::new());
    for (server, held) in replica.all_records::<Held>(Held::subject(space)) {
        all.extend(held.images.into_iter().map(|item| (server, item)));
    }
    all.sort_by_key(|(server, item)| (!needed.images.contains(item), *server != replica.me()));
    all
}

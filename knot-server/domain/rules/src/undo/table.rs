//! The table of the deleted spaces, templates and users that nobody has undeleted.

use knot_api::Deleted;
use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind},
    model::{Space, Template, User},
    replica::{Changed, Replica},
    schema::Entity,
};
use knot_facts::stale::Stale;
use knot_server_state::{
    app::App,
    names::deletions::Deletions,
    table::{Followed, Listed, Row, Table},
};

const OWNER_ID: &str = "owner-id";

/// A deleted document.
pub struct DeletedRow {
    pub(super) doc: DocId,
    /// Everything except the files of a space.
    pub(super) shown: Deleted,
    owner_id: Option<String>,
}

impl DeletedRow {
    /// Returns the spaces that a user owned when they were deleted.
    pub(super) fn of_owner(table: &Table<Self>, owner: Id<User>) -> impl Iterator<Item = &Self> {
        table.rows_with(OWNER_ID, &owner.to_string())
    }

    /// Returns the row of a document, and when its content is purged.
    fn new<E: Entity>(
        replica: &Replica,
        doc: DocId,
        owner: fn(&E) -> Option<Id<User>>,
    ) -> Option<(Self, Timestamp)> {
        let id = Id::<E>::from_uuid(doc.uuid);
        let owner = owner(&*replica.deleted(id)?);
        if Deletions::read(replica, |deletions| deletions.is_undeleted(replica, id)) {
            return None;
        }
        let shown = Deleted {
            kind: doc.kind.to_string(),
            id: id.to_string(),
            name: replica.name_of(doc).unwrap_or_default(),
            deleted: replica.tombstone(id)?.deleted_at.to_string(),
            owner: owner.and_then(|owner| replica.name_of(owner.into())),
            files: None,
        };
        let owner_id = owner.map(|owner| owner.to_string());
        Some((Self { doc, shown, owner_id }, replica.purge_time(id)?))
    }
}

impl Listed for DeletedRow {
    const FILTERS: &[&str] = &["kind", "owner"];

    fn texts(&self) -> Vec<&str> {
        vec![&self.shown.name]
    }

    fn values(&self, filter: &str) -> Vec<&str> {
        match filter {
            "kind" => vec![&self.shown.kind],
            OWNER_ID => Vec::from_iter(self.owner_id.as_deref()),
            _ => Vec::from_iter(self.shown.owner.as_deref()),
        }
    }
}

impl Row for DeletedRow {
    const HIDDEN_FILTERS: &[&str] = &[OWNER_ID];

    fn order(&self) -> Vec<&str> {
        vec![&self.shown.deleted, &self.shown.id]
    }
}

impl Followed for DeletedRow {
    const KINDS: &[Kind] = &[Space::KIND, Template::KIND, User::KIND];

    fn documents(app: &App) -> Vec<DocId> {
        let tombstones = Self::KINDS.iter().flat_map(|kind| app.replica.tombstones(*kind));
        tombstones.map(|tombstone| tombstone.doc).collect()
    }

    fn build(app: &App, doc: DocId) -> (Vec<Self>, Option<Timestamp>) {
        let built = match doc.kind {
            Space::KIND => Self::new(&app.replica, doc, |space: &Space| Some(space.owner())),
            Template::KIND => Self::new(&app.replica, doc, |_: &Template| None),
            _ => Self::new(&app.replica, doc, |_: &User| None),
        };
        built.map(|(row, purge)| (vec![row], Some(purge))).unwrap_or_default()
    }

    fn affected(app: &App, table: &Table<Self>, changed: Changed) -> Stale {
        let Changed::Document(doc) = changed else { return Stale::NONE };
        let undeleted = match doc.kind {
            Space::KIND => predecessor::<Space>(&app.replica, doc),
            Template::KIND => predecessor::<Template>(&app.replica, doc),
            _ => predecessor::<User>(&app.replica, doc),
        };
        let owned =
            (doc.kind == User::KIND).then(|| Self::of_owner(table, Id::from_uuid(doc.uuid)));
        Stale::of(owned.into_iter().flatten().map(|row| row.doc).chain(undeleted).chain([doc]))
    }
}

/// Returns the deleted original of an undeleted document.
fn predecessor<E: Entity>(replica: &Replica, doc: DocId) -> Option<DocId> {
    let id = Id::<E>::from_uuid(doc.uuid);
    Some(replica.get(id).or_else(|| replica.deleted(id))?.predecessor()?.into())
}

//! Keeps a variable, group, role or provider that an admin has created on a server which did not know the deleted one with
//! that name.
//!
//! Both have the same id, and so the same tombstone. So a server copies the unseen one to the next id of its name. If a user
//! has created that one too, the two merge. No reference follows to the copy, since it may be one to the deleted document.
//!
//! An SSH authority, or a provider's user or group, is the same thing under one id. Its deleter has seen it.

use std::{collections::BTreeSet, time::Duration};

use knot_core::{
    doc::history::History,
    id::{Author, ChangeHash, Id, ServerId},
    model::{Group, Provider, Role, Server, Variable},
    replica::{Doc, EditError},
    schema::{Edit, Entity, FieldValue as _},
    secrets::{Sealed, SecretLocation},
};
use knot_server_monitoring::health::keepers::leaving::is_online;
use knot_server_state::{app::App, names};

/// How long to wait for the last changes of a deleted document.
const PATIENCE: Duration = Duration::from_secs(10);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A type whose ids derive from the names that admins choose.
pub trait NamedByAdmin: Entity + Default {
    /// Returns the name.
    fn name(&self) -> &str;
    /// Returns the id of this name after a number of deletions.
    fn id_after(&self, deletions: u32) -> Id<Self>;
}

macro_rules! named_by_admin {
    ($($type:ident $(by $more:ident)?),+) => {$(
        impl NamedByAdmin for $type {
            fn name(&self) -> &str {
                &self.name
            }

            fn id_after(&self, deletions: u32) -> Id<Self> {
                Self::id_of(&self.name, $(&self.$more,)? deletions)
            }
        }
    )+};
}

named_by_admin!(Variable by zones, Group, Role, Provider);

/// Keeps such documents, until the future is dropped.
pub async fn follow(app: App) {
    tokio::join!(
        follow_kind::<Variable>(&app),
        follow_kind::<Group>(&app),
        follow_kind::<Role>(&app),
        follow_kind::<Provider>(&app),
    );
}

async fn follow_kind<E: NamedByAdmin>(app: &App) {
    let replica = &app.replica;
    let mut changes = replica.watch(&[E::KIND]);
    let mut deleted = replica.all_deleted::<E>();
    loop {
        for one in deleted {
            replica.wait_for_last_state(one.id().into(), PATIENCE).await.ok();
            // Each server would seal a secret differently.
            let mut members =
                replica.list::<Server>().into_iter().map(|one| ServerId(one.id().uuid()));
            let is_first = !members.any(|other| other < replica.me() && is_online(replica, other));
            if is_first && let Err(error) = keep(app, &one).await {
                tracing::warn!(%error, kind = %E::KIND, name = one.name(), "cannot keep what its deleter had not seen: create it again");
            }
        }
        deleted =
            Vec::from_iter(replica.deleted(Id::from_uuid(changes.next().await.subject().uuid)));
    }
}

/// Copies what the deleters of a document have not seen, unless a server has done so.
///
/// # Errors
/// The history or a secret cannot be read, or the copy cannot be written.
pub async fn keep<E: NamedByAdmin>(app: &App, deleted: &Doc<E>) -> Result<(), Failure> {
    let (replica, id) = (&app.replica, deleted.id());
    let heads = unseen_heads(&replica.history(id).await?, replica.seen_by_deleters(id))?;
    if heads.is_empty() {
        return Ok(());
    }
    let next = names::next_id(id, |deletions| deleted.id_after(deletions));
    let Some(next) = next.filter(|next| replica.tombstone(*next).is_none()) else { return Ok(()) };
    let exists = replica.get(next).is_some();
    if exists && has_copy(&replica.history(next).await?)? {
        return Ok(());
    }
    let (keyring, mut fields) =
        (app.keys.keyring(), replica.view_at(id.into(), &heads).await?.fields);
    for (field, value) in &mut fields {
        if let Some(sealed) = Sealed::from_scalar(value).filter(|sealed| !sealed.is_empty()) {
            let location = |id: Id<E>| SecretLocation { doc: id.into(), field };
            let secret = keyring.open(location(id), &sealed)?;
            *value = keyring.seal(location(next), secret.expose())?.to_scalar();
        }
    }
    let write = move |edit: &mut Edit<'_, E>| {
        fields.into_iter().for_each(|(key, value)| edit.set_key(key, value));
        Ok::<_, EditError>(())
    };
    let author = Author::Server(replica.me());
    match exists {
        true => replica.edit_at(next, &[], author, write).await?,
        false => replica.put(next, author, write).await?,
    };
    Ok(())
}

/// Returns the heads of the changes by users that share no ancestor with the `seen` ones.
fn unseen_heads(history: &History, seen: Vec<ChangeHash>) -> Result<Vec<ChangeHash>, Failure> {
    if seen.is_empty() || seen.iter().any(|head| history.change(head).is_none()) {
        return Ok(Vec::new());
    }
    let (changes, mut seen) = (history.page(None, usize::MAX)?, BTreeSet::from_iter(seen));
    for change in &changes {
        if seen.contains(&change.hash) {
            seen.extend(&change.parents);
        }
    }
    let (mut unseen, mut heads) = (BTreeSet::new(), BTreeSet::new());
    for change in changes.iter().rev().filter(|change| !seen.contains(&change.hash)) {
        // A late copy must not undo the deletion of an earlier one.
        let is_by_user = matches!(change.author, Some(Author::User(_)));
        if is_by_user && change.parents.iter().all(|parent| unseen.contains(parent)) {
            heads.retain(|head| !change.parents.contains(head));
            heads.insert(change.hash);
            unseen.insert(change.hash);
        }
    }
    Ok(Vec::from_iter(heads))
}

fn has_copy(history: &History) -> Result<bool, Failure> {
    let changes = history.page(None, usize::MAX)?;
    Ok(changes.iter().any(|change| matches!(change.author, Some(Author::Server(_)))))
}

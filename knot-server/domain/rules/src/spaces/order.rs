//! Puts a user's starts and stops in order, if they went to different sides of a partition.
//!
//! Such requests are concurrent edits, so either could win. But the later one was sent with a
//! causality token of the earlier one, and notes this in `desired_after`. Once the space's home holds
//! both, it resolves the conflict in favour of the later one.

use knot_core::{
    id::{Author, ChangeHash, Id},
    model::{DesiredState, Space},
    replica::{Changed, Doc, Replica},
    schema::{Edit, Entity as _, FieldValue, Scalar, View},
};
use knot_server_state::lag;

/// Returns a function that requests a state of a space, after all that the client has seen.
pub(super) fn request(
    space: Id<Space>,
    desired: DesiredState,
) -> impl FnOnce(&mut Edit<'_, Space>) + Send + 'static {
    let after = lag::awaited_heads(space);
    move |edit| {
        edit.set(Space::desired, desired);
        if !after.is_empty() {
            let after = after.iter().map(ChangeHash::to_string);
            edit.set(
                Space::desired_after,
                [desired.to_string()].into_iter().chain(after).collect(),
            );
            edit.force();
        }
    }
}

/// A request for a state, as `desired_after` stores it.
struct Request {
    stored: Scalar,
    desired: DesiredState,
    /// The heads that its sender had seen on other servers.
    after: Vec<ChangeHash>,
}

impl Request {
    fn parse(stored: &Scalar) -> Option<Self> {
        let words = Vec::<String>::from_scalar(stored)?;
        let (desired, after) = words.split_first()?;
        Some(Self {
            stored: stored.clone(),
            desired: DesiredState::from_name(desired)?,
            after: after.iter().map(|head| head.parse().ok()).collect::<Option<_>>()?,
        })
    }
}

/// Resolves the conflicts of this server's spaces, until the future is dropped.
pub async fn follow(replica: Replica) {
    let is_space = |changed| matches!(changed, Changed::Document(doc) if doc.kind == Space::KIND);
    let mut changes = replica.watch_where(is_space).ignoring(&Space::REMARKS).relaxed();
    for space in replica.list() {
        resolve(&replica, &space).await;
    }
    loop {
        if let Some(space) = replica.get(Id::from_uuid(changes.next().await.subject().uuid)) {
            resolve(&replica, &space).await;
        }
    }
}

/// Writes the state of the latest request, and removes the notes. Does nothing until all changes that
/// they name have arrived.
async fn resolve(replica: &Replica, space: &Doc<Space>) -> Option<()> {
    if space.placement.server != replica.me() {
        return None;
    }
    let key = Space::desired_after.key();
    let requests: Vec<_> = match space.conflicts().find(|(field, _)| *field == key) {
        Some((_, values)) => values.iter().filter_map(|one| Request::parse(&one.value)).collect(),
        None => vec![Request::parse(&space.desired_after.to_scalar())?],
    };
    let mut earlier = Vec::new();
    for request in &requests {
        if !replica.holds(space.id(), &request.after).await.ok()? {
            return None;
        }
        earlier.extend(notes(replica.view_at(space.id().into(), &request.after).await.ok()?));
    }
    let latest = requests.iter().find(|request| !earlier.contains(&request.stored));
    let desired = latest.map(|request| request.desired);
    let conflict = space.conflicts().find(|(field, _)| *field == Space::desired.key());
    let mut values = conflict.into_iter().flat_map(|(_, values)| values);
    let chosen = values.find(|one| Some(&one.value) == desired.map(|to| to.to_scalar()).as_ref());
    let author = chosen.and_then(|one| one.author).unwrap_or(Author::Server(replica.me()));
    let read = space.desired_after.clone();
    let edit = replica.edit(space.id(), author, move |edit| {
        // Otherwise another request has arrived, and this function runs again.
        if edit.desired_after == read {
            edit.set(Space::desired_after, Vec::new());
            if let Some(desired) = desired.filter(|_| edit.has_conflict(Space::desired)) {
                edit.set(Space::desired, desired);
            }
        }
        Ok(())
    });
    let failed = |error: &_| tracing::warn!(space = %space.id(), %error, "cannot order requests");
    edit.await.inspect_err(failed).ok().map(drop)
}

/// Returns all values of `desired_after` in a state of a space.
fn notes(mut view: View) -> impl Iterator<Item = Scalar> {
    let key = Space::desired_after.key();
    let concurrent = view.conflicts.remove(key).into_iter().flatten().map(|one| one.value);
    view.fields.remove(key).into_iter().chain(concurrent)
}

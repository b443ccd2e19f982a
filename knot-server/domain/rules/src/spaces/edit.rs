//! Edits and shares spaces.

mod correction;

use std::{collections::BTreeSet, pin::pin};

use knot_api::EditSpace;
use knot_core::{
    id::Id,
    model::{Grant, Space, User},
    names::Purpose,
    replica::{Committed, Doc},
    schema::Edit,
};
use knot_facts::guests;
use knot_server_monitoring::activity::notes::note_document;
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::{find_user, find_user_id},
        permissions::SpaceAction,
    },
    app::{
        App,
        locks::{Claim, while_holding},
    },
    names,
    problem::{Code, Problem},
};

use super::{
    base_of, before_share, change, change_since, confined, former_names, owners, to_change,
};
use crate::{
    grants::{self, Maker},
    merge::Base,
    secrets::consent,
};

/// Maximum length of a description or note, in bytes.
const MAX_TEXT_LEN: usize = 8 << 10;
/// Maximum number of alternative names, and of dependencies.
const MAX_ENTRIES: usize = 64;

/// Changes a space, and merges the edit with those since its basis.
pub async fn edit(
    app: &App,
    caller: &Caller,
    key: &str,
    mut wanted: EditSpace,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Edit)?;
    let base = base_of(app, &space, &wanted.basis).await?;
    for (field, value) in base.iter().flat_map(Base::typed) {
        set_field(&mut wanted, field, value)?;
    }
    let claims = app.names.claim(|| {
        let owner = app.replica.get(space.id()).map_or(space.owner(), |now| now.owner());
        claims(space.id(), owner, &wanted, base.is_some())
    });
    let claims = claims.await;
    let space = to_change(app, caller, &space.id().to_string(), SpaceAction::Edit)?;
    check(app, &space, &wanted)?;
    let corrected = correction::check(app, caller, &space, &wanted)?.map(Box::new);
    let depends_on = wanted.depends_on.as_ref();
    let depends_on = depends_on.map(|keys| dependencies(app, caller, &space, keys)).transpose()?;
    // Boxed, because each future on the way to the replica would hold a copy of it.
    let apply = Box::new(move |edit: &mut Edit<'_, Space>| {
        if let Some(name) = wanted.name {
            let former = edit.name.clone();
            if former != name {
                former_names::record(edit, &former);
            }
            edit.set(Space::name, name);
        }
        if let Some(description) = wanted.description {
            edit.set(Space::description, description);
        }
        if let Some(repository) = corrected {
            consent::narrow_at_correction(edit, repository.reference.as_deref());
            edit.set(Space::repository, Some(*repository));
        }
        if let Some(note) = wanted.note {
            edit.set(Space::note, note);
        }
        for (name, port) in wanted.alt_names.unwrap_or_default() {
            match port {
                Some(port) => edit.put(Space::alt_names, &name, u64::from(port)),
                None => {
                    if edit.alt_names.contains_key(&name) {
                        former_names::record(edit, &name);
                    }
                    edit.remove_entry(Space::alt_names, &name);
                }
            }
        }
        if let Some(depends_on) = depends_on {
            let before = edit.depends_on.clone();
            for id in before.difference(&depends_on) {
                edit.remove(Space::depends_on, id);
            }
            for id in depends_on.difference(&before) {
                edit.insert(Space::depends_on, id);
            }
        }
    });
    let write = pin!(change_since(app, caller, &space, base, apply));
    while_holding(&app.replica, claims, write).await
}

/// Returns what the checks of an edit depend on. A plain edit of texts depends on nothing.
fn claims(
    space: Id<Space>,
    owner: Id<User>,
    wanted: &EditSpace,
    has_base: bool,
) -> BTreeSet<Claim> {
    let names = new_names(wanted).map(|name| Claim::SpaceName(owner, name.clone()));
    let mut claims: BTreeSet<_> = names.collect();
    claims.extend(wanted.depends_on.as_ref().map(|_| Claim::Dependencies));
    claims.extend((has_base || !claims.is_empty()).then_some(Claim::Space(space)));
    claims
}

/// Adds a value that a user has typed for a key of the space's document to an edit.
pub(super) fn set_field(edit: &mut EditSpace, key: &str, value: &str) -> Result<(), Problem> {
    match key.split_once('/').unwrap_or((key, "")) {
        ("name", "") => edit.name = Some(value.to_owned()),
        ("description", "") => edit.description = Some(value.to_owned()),
        ("note", "") => edit.note = Some(value.to_owned()),
        ("alt_names", name) => {
            // `check` rejects port 0.
            let port = (!value.is_empty()).then(|| value.trim().parse().unwrap_or(0));
            edit.alt_names.get_or_insert_default().insert(name.to_owned(), port);
        }
        _ => return Err(invalid("invalid value for this field: choose one of those shown")),
    }
    Ok(())
}

/// Returns the name and the alternative names that an edit sets.
fn new_names(wanted: &EditSpace) -> impl Iterator<Item = &String> {
    let alternatives = wanted.alt_names.iter().flatten();
    wanted.name.iter().chain(alternatives.filter(|(_, port)| port.is_some()).map(|(name, _)| name))
}

fn check(app: &App, space: &Doc<Space>, wanted: &EditSpace) -> Result<(), Problem> {
    let lookup = Lookup::new(app);
    for name in new_names(wanted) {
        let field = match wanted.name.as_ref() == Some(name) {
            true => "name",
            false => "alt_names",
        };
        names::check(name).map_err(|problem| problem.of_field(field))?;
        if lookup.is_taken(space.owner(), name, Some(space.id())) {
            return Err(Problem::new(
                Code::NameTaken,
                format!("another space of the owner has the name {name}: choose another one"),
            )
            .of_field(field));
        }
    }
    if wanted.alt_names.iter().flatten().any(|(_, port)| *port == Some(0)) {
        return Err(invalid("invalid port: expected 1 to 65535").of_field("alt_names"));
    }
    let mut texts = wanted.description.iter().chain(&wanted.note);
    if texts.any(|text| text.len() > MAX_TEXT_LEN) {
        return Err(invalid(&format!(
            "the description or note is too long: send at most {MAX_TEXT_LEN} bytes"
        )));
    }
    // Concurrent edits can exceed the limit. Requests that remove entries must still succeed then.
    let depends_on = wanted.depends_on.as_ref().map_or(0, Vec::len);
    if alt_names_after(space, wanted) > space.alt_names.len().max(MAX_ENTRIES)
        || depends_on > space.depends_on.len().max(MAX_ENTRIES)
    {
        return Err(invalid(&format!(
            "too many alternative names or dependencies: send at most {MAX_ENTRIES}"
        )));
    }
    Ok(())
}

/// Returns the number of alternative names that a space has after an edit.
fn alt_names_after(space: &Space, wanted: &EditSpace) -> usize {
    let mut names: BTreeSet<_> = space.alt_names.keys().collect();
    for (name, port) in wanted.alt_names.iter().flatten() {
        match port {
            Some(_) => names.insert(name),
            None => names.remove(name),
        };
    }
    names.len()
}

fn invalid(why: &str) -> Problem {
    Problem::new(Code::InvalidValue, why)
}

/// Returns the spaces that a space should depend on, or an error if that creates a cycle.
fn dependencies(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    keys: &[String],
) -> Result<BTreeSet<Id<Space>>, Problem> {
    let lookup = Lookup::new(app);
    let mut wanted = BTreeSet::new();
    for key in keys {
        let other = lookup.find(caller, key, Purpose::Using)?;
        // The token would learn of the other space, or could keep it from starting.
        [space, &other]
            .into_iter()
            .try_for_each(|one| confined::check_free(app, one, "add a dependency"))?;
        wanted.insert(other.id());
    }
    let (mut seen, mut next) = (BTreeSet::new(), wanted.iter().copied().collect::<Vec<_>>());
    while let Some(id) = next.pop() {
        if id == space.id() {
            return Err(invalid(&format!(
                "{} would depend on itself through these dependencies: remove one",
                lookup.space_name(space)
            ))
            .of_field("depends_on"));
        }
        if seen.insert(id) {
            next.extend(app.replica.get(id).into_iter().flat_map(|space| space.depends_on.clone()));
        }
    }
    Ok(wanted)
}

/// Shares a space with a user.
pub async fn share(
    app: &App,
    caller: &Caller,
    key: &str,
    user: &str,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Share)?;
    confined::check_free(app, &space, "share it")?;
    let user = find_user(app, user)?;
    if user.id() == space.owner() {
        return Err(invalid(&format!("{} owns the space: choose another user", user.name)));
    }
    if let Some(why) = guests::why_no_guest(&app.replica, &user) {
        return Err(invalid(&format!("{} {why}", user.name)));
    }
    check_template(app, &space, &user).await?;
    let id = user.id();
    if !space.is_shared_with(id) || space.has_missed_restore(id) {
        before_share::check_restored(app, &space, &user.name)?;
        before_share::check_attached(app, &space, &user.name)?;
    }
    note_document(&app.replica, "recipient", id);
    let (maker, takeovers) = (Maker::of(app, caller)?, user.takeover_count());
    let seen = space.restore_marks();
    let insert = move |edit: &mut Edit<'_, Space>| {
        if edit.share_predates(id, takeovers) {
            Space::end_share(edit, id);
        }
        let ownership = edit.ownership;
        maker.sign(edit, Grant::Share(id));
        edit.put(Space::takeovers_seen, &id, takeovers);
        if !edit.is_shared_with(id) {
            edit.set(Space::consent, None);
            // The owner may be consenting on another server, without knowing of this share.
            edit.force();
        }
        edit.set(Space::had_guests, true);
        Space::number_share(edit, id, &seen);
        edit.put(Space::shares, &id, ownership);
    };
    let committed = change(app, caller, &space, insert).await?;
    tracing::info!(space = %space.id(), with = %id, by = %caller.user, "space shared");
    Ok(committed)
}

/// Returns an error if a space has something that is reserved for the users of its template, and a guest is not among them.
async fn check_template(app: &App, space: &Doc<Space>, guest: &Doc<User>) -> Result<(), Problem> {
    owners::check_template(app, space, guest.id(), &guest.name).await?;
    match guests::reserved_against(&app.replica, space, guest.id()) {
        None => Ok(()),
        Some(what) => Err(Problem::new(
            Code::Forbidden,
            format!(
                "{} {what}, and {} may not use that template: ask an admin for one of the template's groups",
                space.name, guest.name
            ),
        )),
    }
}

/// Stops sharing a space with a user.
pub async fn unshare(
    app: &App,
    caller: &Caller,
    key: &str,
    user: &str,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Share)?;
    let id = find_user_id(app, user)?;
    note_document(&app.replica, "recipient", id);
    let remove = move |edit: &mut Edit<'_, Space>| {
        grants::end(edit, Grant::Share(id));
        // The share may exist only on servers that are unreachable.
        edit.force();
    };
    let committed = change(app, caller, &space, remove).await?;
    tracing::info!(space = %space.id(), with = %id, by = %caller.user, "space no longer shared");
    Ok(committed)
}

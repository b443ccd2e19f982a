//! The rules for the consent that a space may use its owner's secrets.

use knot_api::{ConsentState, SpaceConsent};
use knot_core::{
    model::{Consent, Ownership, Secret, Space},
    names::Purpose,
    replica::Doc,
    schema::Edit,
};
use knot_facts::{
    guests,
    secrets::{Reach, awaits_trust, in_scope},
};
use knot_input::repository::{self, Url};
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::App,
    names,
    problem::{Code, Problem},
};

/// Sets the consent in the edit with which a user creates a space. With a pull request or a bare
/// commit, it covers only the clone.
pub(crate) fn give_at_creation(
    edit: &mut Edit<'_, Space>,
    ownership: Ownership,
    reference: Option<&str>,
) {
    let clone_only = reference.is_some_and(repository::is_foreign);
    edit.set(Space::consent, Some(Consent { clone_only, ownership, ..Consent::default() }));
}

/// Narrows the consent in the edit that corrects a repository, which may bring other secrets into scope. If guests or
/// a former owner have had the space, its owner must agree again.
pub(crate) fn narrow_at_correction(edit: &mut Edit<'_, Space>, reference: Option<&str>) {
    let is_private = |one: &Consent| one.shared_with.is_empty() && one.ownership.term == 1;
    let mut consent = edit.valid_consent().cloned().filter(is_private);
    if let Some(consent) = &mut consent {
        consent.clone_only |= reference.is_some_and(repository::is_foreign);
    }
    if consent != *edit.consent {
        edit.set(Space::consent, consent);
    }
}

/// Returns whether a space gets its owner's secrets, and not only for its clone.
pub fn holds(space: &Space) -> bool {
    space.confined_to.is_none() && Reach::of_owner(space) == Reach::Always
}

/// Lets a space of the caller use the caller's secrets, with the guests that it has now. The shares with deleted users end.
pub async fn give(app: &App, caller: &Caller, key: &str) -> Result<Doc<Space>, Problem> {
    let lookup = Lookup::new(app);
    let space = lookup.find(caller, key, Purpose::Writing)?;
    if space.owner() != caller.user {
        let name = lookup.space_name(&space);
        let detail = format!("only the owner of {name} may let it use secrets: ask its owner");
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let space = lookup.find_for(caller, key, SpaceAction::Share)?;
    if space.confined_to.is_some() {
        let name = lookup.space_name(&space);
        let detail = format!(
            "{name} gets only the secrets that its confined token lists: run `knot space take-over {name}` first"
        );
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    names::check_certain("space", key)?;
    let shared_with = guests::present(&app.replica, &space);
    let former = space.shared_with().filter(|guest| !shared_with.contains(guest));
    if let Some(guest) = former.filter_map(|guest| app.replica.get(guest)).next() {
        let (name, guest) = (lookup.space_name(&space), &guest.name);
        let detail = format!(
            "{name} is still shared with {guest}, who has lost access and may have left a program behind: \
             if you trust its files, run `knot space unshare {name} {guest}` first"
        );
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    let consent = Consent { clone_only: false, ownership: space.ownership, shared_with };
    write(app, caller, &space, Some(consent)).await
}

/// Withdraws the consent of a space.
pub async fn withdraw(app: &App, caller: &Caller, key: &str) -> Result<Doc<Space>, Problem> {
    let space = Lookup::new(app).find_for(caller, key, SpaceAction::Edit)?;
    write(app, caller, &space, None).await
}

async fn write(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    consent: Option<Consent>,
) -> Result<Doc<Space>, Problem> {
    let (id, given) = (space.id(), consent.is_some());
    let trusted = space.repository.as_ref().filter(|_| given).map(|one| one.url.clone());
    let is_deleted = |guest: &_| given && app.replica.tombstone(*guest).is_some();
    let deleted = Vec::from_iter(space.shared_with().filter(is_deleted));
    let edit = app.edit(id, caller.author(), move |edit| {
        deleted.into_iter().for_each(|guest| Space::end_share(edit, guest));
        edit.set_sparse(Space::trusted_repository, trusted.unwrap_or_default());
        edit.set(Space::consent, consent);
        if !given {
            // The consent may exist only on servers that are unreachable.
            edit.force();
        }
        Ok(())
    });
    edit.await?;
    tracing::info!(space = %id, given, user = %caller.user, "consent to secrets changed");
    app.replica.get(id).ok_or_else(|| Problem::not_found("space", &space.name))
}

/// Returns the consent of a space that a caller may see.
pub fn show(app: &App, caller: &Caller, space: &Space) -> SpaceConsent {
    if space.confined_to.is_some() {
        return SpaceConsent { state: ConsentState::Missing, secrets: Vec::new() };
    }
    let mut state = match Reach::of_owner(space) {
        Reach::Always => ConsentState::Given,
        Reach::ForClone => ConsentState::CloneOnly,
        Reach::Never => ConsentState::Missing,
    };
    if space.owner() != caller.user {
        return SpaceConsent { state, secrets: Vec::new() };
    }
    let url = space.repository.as_ref().and_then(|one| Url::parse(&one.url).ok());
    let mut secrets = in_scope(&app.replica, space.owner(), space.template, url.as_ref());
    let without = Space { consent: None.into(), ..space.clone() };
    secrets.retain(|secret| Reach::of(&app.replica, &without, secret) != Reach::Always);
    let is_withheld = |secret: &Doc<Secret>| awaits_trust(&app.replica, space, secret);
    if state == ConsentState::Given && secrets.iter().any(is_withheld) {
        state = ConsentState::CloneOnly;
        secrets.retain(is_withheld);
    }
    let mut secrets: Vec<_> = secrets.iter().map(|secret| secret.name.clone()).collect();
    secrets.sort();
    SpaceConsent { state, secrets }
}

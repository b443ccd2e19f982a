//! Creates and deletes spaces.

use std::collections::BTreeMap;

use futures_util::future::{OptionFuture, join};
use knot_api::{CreateSpace, NewRepository};
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{self, DesiredState, ObservedState, Ownership, Space, Template},
    names::Purpose,
    replica::{Batch, Committed, Doc},
};
use knot_facts::{
    expiry,
    first_trees::{self, FirstTrees},
    resolved_template,
};
use knot_input::repository::Url;
use knot_records::SpaceStatus;
use knot_server_monitoring::activity::notes::note_document;
use knot_server_state::{
    access::{
        Caller, Lookup, check_isolation, confinement,
        lookup::find_template_of,
        permissions::{self, Action, SpaceAction},
    },
    app::{
        App, Reachability,
        locks::{Claim, Claims, while_holding},
    },
    names,
    problem::{Code, Problem},
};
use knot_templates::template_file::notation::is_sealed;
use uuid::Uuid;

use super::{
    backup_access, confined, lifetime, new_names, parameters, place,
    quota::{self, Change},
    repository::{self, Source},
    start::template_heads,
    time_zone, to_change, twins,
};
use crate::{repeated, secrets};

/// How often a request chooses a name again, because a concurrent one has taken it.
const MAX_NAME_ATTEMPTS: usize = 32;

/// A space that a request has created.
pub enum Created {
    /// By this attempt.
    Now(Committed<Space>),
    /// By an earlier attempt of the same request.
    Before(Doc<Space>),
}

/// Creates a space, which begins with the files of a snapshot if there is one.
///
/// The idempotency key `key` determines the id. So repeated requests create one space, even through
/// different servers. If these cannot reach each other, the space has several [`twins`].
pub async fn create(
    app: &App,
    caller: &Caller,
    key: Option<&[u8]>,
    mut wanted: CreateSpace,
    files: Option<model::SnapshotRef>,
) -> Result<Created, Problem> {
    let wish = wanted.server.take().map_or(place::Wish::Any, place::Wish::Named);
    let files = files.map(|snapshot| FirstFiles::Snapshot(snapshot, FirstTrees::new()));
    create_with(app, caller, key, wanted, wish, files, None).await
}

/// The files that a new space begins with.
pub(super) enum FirstFiles {
    Snapshot(model::SnapshotRef, FirstTrees),
    /// Those of a space on the same home.
    Original(Id<Space>),
}

impl FirstFiles {
    /// Returns the bytes that they will take, as far as that is known. The size of a snapshot includes holes.
    fn size(&self, app: &App) -> u64 {
        let Self::Original(id) = self else { return 0 };
        app.replica.get(*id).map_or(0, |original| {
            let status = app.replica.record(*id, original.placement.server).unwrap_or_default();
            knot_facts::stored::current(&app.replica, &original, &status)
        })
    }
}

/// Like [`create`], with any files. If those come from an `origin` that is confined, the new space is confined too.
pub(super) async fn create_with(
    app: &App,
    caller: &Caller,
    key: Option<&[u8]>,
    mut wanted: CreateSpace,
    wish: place::Wish,
    files: Option<FirstFiles>,
    origin: Option<&Doc<Space>>,
) -> Result<Created, Problem> {
    permissions::check(caller, Action::CreateSpace)?;
    if let Some(origin) = origin {
        note_document(&app.replica, "original", origin.id());
    }
    let asked = wanted.repository.take();
    let source = asked.as_ref().map(source_of).transpose()?;
    // First files already have a checkout, whose directory follows from its address.
    let source = source.map(|one| if files.is_none() { one.for_gate(caller) } else { one });
    // The repository that gives the space its name, if the user has not.
    let namesake = source.as_ref().map(|source| &source.url).filter(|_| wanted.name.is_empty());
    if namesake.is_none() {
        names::check(&wanted.name).map_err(|problem| problem.of_field("name"))?;
    }
    let confined_to = caller.confinement.as_ref().map(|confinement| confinement.token.id());
    let creator = confined_to.map_or(caller.user.uuid(), Id::uuid);
    let confined_to = confined_to.or(origin.and_then(|origin| *origin.confined_to));
    let key = key.map(|key| Id::from_natural_key(&[b"space", creator.as_bytes(), key]));
    let named =
        asked.as_ref().and_then(|asked| asked.template.as_deref()).unwrap_or(&wanted.template);
    let mut present = Vec::new();
    if key.is_none_or(|id| app.replica.get(id).is_none()) {
        // An earlier attempt may have chosen another home, by the loads of that time.
        let earlier = OptionFuture::from(key.map(|id| app.cluster.fetch_space(id)));
        // The checks below report why a request has no template.
        let homes = Box::pin(async {
            let template = &template_for(app, caller, named, source.as_ref()).ok()?;
            Some(place::NewSpace { app, caller, template, wish: &wish }.ask(key).await)
        });
        present = join(earlier, homes).await.1.unwrap_or_default();
    }
    let claims = claim_name(app, caller, key, namesake, &mut wanted.name).await;
    let caller = &caller.after_wait(app)?;
    permissions::check(caller, Action::CreateSpace)?;
    origin.map_or(Ok(()), |origin| check_origin(app, caller, origin, files.as_ref()))?;
    let takeovers = app.replica.get(caller.user).map_or(0, |user| user.takeover_count());
    if let Some(id) = key
        && let Some(space) = created_before(app, caller, id)?
    {
        let template =
            find_template_of(app, caller, named, Purpose::Using).ok().map(|one| one.id());
        // A stored value can have another spelling than the given one.
        let validated = app.replica.get(space.template).and_then(|template| {
            parameters::validate(app, id, &template, wanted.parameters.clone(), false).ok()
        });
        let values = validated.unwrap_or_default();
        let fits = |space: &Space| {
            (namesake.is_some() || space.name == wanted.name)
                && template.is_none_or(|template| template == space.template)
                && began_with(space, files.as_ref(), source.as_ref(), &values)
        };
        let what = format!("the space {}", space.name);
        Box::pin(repeated::check(app, &space, &what, fits)).await?;
        return Ok(Created::Before(space));
    }
    let template = template_for(app, caller, named, source.as_ref());
    let template = template.map_err(|problem| match origin {
        // The caller has not named the template.
        Some(origin) if problem.code == Code::NotFound => {
            let detail = format!(
                "the template of {} is deleted, or you may not use it: ask an admin",
                origin.name
            );
            Problem::new(Code::NotFound, detail)
        }
        _ => problem,
    })?;
    parameters::check_template(app, &template).await?;
    confined::admit(app, caller, &template)?;
    let ttl = lifetime::of_new_space(caller, &template, wanted.ttl)
        .map_err(|problem| problem.of_field("ttl"))?;
    let id = key.unwrap_or_else(|| Id::from_uuid(Uuid::now_v7()));
    let values = parameters::validate(app, id, &template, wanted.parameters, files.is_some())?;
    let variables = resolved_template::variables_token(&app.replica, &template);
    new_names::check(app, caller, &wanted.name)?;
    let new = place::NewSpace { app, caller, template: &template, wish: &wish };
    let placement = new.place(&present, key)?;
    let server = placement.server;
    let copy = key.and_then(|_| twins::first_placement(app, &template, server));
    let placement = copy.unwrap_or(placement);
    check_isolation(app, caller, template.id(), server)?;
    let bytes = files.as_ref().map(|files| files.size(app));
    let change = Change::Create { template: &template, start: wanted.start, files: bytes };
    let quota = quota::admit(app, Some(caller), caller.user, change).await?;
    let (owner, template_id, heads) = (caller.user, template.id(), template_heads(&template));
    let mut batch = Batch::new(caller.author());
    if let Some((NewRepository { token: Some(token), token_user, .. }, source)) =
        asked.as_ref().zip(source.as_ref())
    {
        if caller.is_confined() {
            return Err(confinement::refusal("add a secret").of_field("repository/token"));
        }
        let user = token_user.as_deref().or(source.url.http_user()).unwrap_or_default();
        secrets::add_token(app, caller, &source.url, user, token, &mut batch)?;
    }
    if let Some(zone) = &wanted.time_zone {
        time_zone::adopt(app, caller, zone, &mut batch);
    }
    // Distrust follows the files. A consent to guests is only for the original.
    let had_guests = origin.is_some_and(|one| one.is_apart() || one.trusts_guests());
    let is_restored = origin.is_some_and(|one| super::before_share::has_unseen_restore(app, one));
    let (repository, origin) = (source.as_ref().map(Source::stored), origin.map(Doc::id));
    batch.put::<Space, _>(id, move |edit| {
        let ownership = Ownership { term: 1, user: owner };
        edit.set(Space::name, wanted.name);
        Space::begin_ownership(edit, ownership, takeovers);
        // Its first files may come from another user, so the owner must agree first.
        if files.is_none() && confined_to.is_none() {
            let reference = repository.as_ref().and_then(|one| one.reference.as_deref());
            secrets::consent::give_at_creation(edit, ownership, reference);
        }
        edit.set_sparse(Space::repository, repository);
        edit.set_sparse(Space::confined_to, confined_to);
        edit.set_sparse(Space::had_guests, had_guests);
        edit.set_sparse(Space::ttl, ttl.unwrap_or(0));
        edit.set(Space::template, template_id);
        edit.set(Space::placement, placement);
        edit.set(Space::created, Timestamp::now());
        for (name, value) in values {
            edit.put(Space::parameters, &name, value);
        }
        if let Some(placement) = copy {
            Space::begin_copy(edit, placement);
        }
        match files {
            Some(FirstFiles::Snapshot(snapshot, trees)) => {
                first_trees::request(edit, &snapshot, &trees);
                edit.set_sparse(Space::restored_from, origin);
                Space::replace_volumes(edit, placement, model::Source::Snapshot(snapshot));
            }
            Some(FirstFiles::Original(original)) => {
                edit.set(Space::original, Some(original));
                edit.set_sparse(Space::restore_term, if is_restored { placement.term } else { 0 });
                Space::replace_volumes(edit, placement, model::Source::Copy);
            }
            None => {}
        }
        if wanted.start {
            edit.set(Space::desired, DesiredState::Running);
            edit.set(Space::template_heads, heads);
            edit.set(Space::variables_seen, variables);
        } else {
            edit.set(Space::desired, DesiredState::Stopped);
        }
        Ok(())
    });
    let writes = while_holding(&app.replica, (claims, quota), app.replica.commit(batch)).await?;
    let committed = writes.get(id).ok_or_else(Problem::internal)?;
    tracing::info!(space = %committed.id, %server, user = %caller.user, "space created");
    Ok(Created::Now(committed))
}

/// Returns an error if the caller may no longer have the files of a space, after the request has waited.
fn check_origin(
    app: &App,
    caller: &Caller,
    origin: &Doc<Space>,
    files: Option<&FirstFiles>,
) -> Result<(), Problem> {
    let now = Lookup::new(app).find_to_enter(caller, &origin.id().to_string())?;
    if now.owner() != origin.owner() {
        let detail = format!("nothing was created: the owner of {} has just changed", origin.name);
        return Err(Problem::new(Code::Forbidden, detail));
    }
    match files {
        Some(FirstFiles::Snapshot(source, _)) => {
            backup_access::confirm_source(app, caller, &now, source)
        }
        Some(FirstFiles::Original(_)) | None => Ok(()),
    }
}

fn source_of(asked: &NewRepository) -> Result<Source, Problem> {
    let [reference, config] =
        [&asked.reference, &asked.config].map(|part| part.as_deref().unwrap_or_default());
    Source::parse(&asked.url, reference, config)
}

/// Claims the idempotency key and the name of a new space. With a `namesake`, first sets `name` to a free
/// one that follows from this repository.
async fn claim_name(
    app: &App,
    caller: &Caller,
    key: Option<Id<Space>>,
    namesake: Option<&Url>,
    name: &mut String,
) -> Claims {
    let mut attempts = 1..MAX_NAME_ATTEMPTS;
    loop {
        if let Some(url) = namesake {
            *name = new_names::for_repository(app, caller, url);
        }
        let claim = Claim::SpaceName(caller.user, name.clone());
        let count =
            caller.confinement.as_ref().map(|confinement| Claim::SpacesOf(confinement.token.id()));
        let claims = app
            .names
            .claim(|| key.map(Claim::Space).into_iter().chain([claim]).chain(count).collect())
            .await;
        let was_overtaken =
            namesake.is_some() && Lookup::new(app).is_taken(caller.user, name, None);
        if !was_overtaken || attempts.next().is_none() {
            return claims;
        }
    }
}

/// Returns the template with this name or id. Without one, chooses a template for the repository.
fn template_for(
    app: &App,
    caller: &Caller,
    key: &str,
    source: Option<&Source>,
) -> Result<Doc<Template>, Problem> {
    match (key, source) {
        ("", None) if let Some(only) = only_template(caller) => {
            find_template_of(app, caller, &only, Purpose::Using)
        }
        ("", None) => Err(Problem::new(
            Code::MalformedRequest,
            "invalid body: missing field `template`; name a template or a repository",
        )),
        ("", Some(Source { url, .. })) => {
            let best = repository::templates(app, caller, url).into_iter().next();
            best.ok_or_else(|| repository::no_template(caller, url))
        }
        _ => {
            let template = find_template_of(app, caller, key, Purpose::Using)?;
            source.map_or(Ok(()), |source| {
                repository::check_allowed(caller, &template, &source.url)
            })?;
            Ok(template)
        }
    }
}

/// Returns the id of the template of a confined token that has only one.
fn only_template(caller: &Caller) -> Option<String> {
    let templates = &caller.confinement.as_ref()?.token.templates;
    templates.first().filter(|_| templates.len() == 1).map(ToString::to_string)
}

/// Returns the space if an earlier request with the same idempotency key has created it.
fn created_before(
    app: &App,
    caller: &Caller,
    id: Id<Space>,
) -> Result<Option<Doc<Space>>, Problem> {
    if app.replica.tombstone(id).is_some() {
        return Err(Problem::new(
            Code::NotFound,
            "the space created with this idempotency key was deleted: use a new key",
        ));
    }
    let lookup = Lookup::new(app);
    let Some(space) = lookup.space(id) else { return Ok(None) };
    if !permissions::may_see(caller, &space) {
        return Err(Problem::new(
            Code::NotFound,
            "the space created with this idempotency key now belongs to another user: use a new \
             key",
        ));
    }
    Ok(Some(space))
}

/// Returns whether a space has the first files of a request, or else its repository and its parameters.
fn began_with(
    space: &Space,
    files: Option<&FirstFiles>,
    source: Option<&Source>,
    values: &BTreeMap<String, String>,
) -> bool {
    let is_restored = matches!(space.fill.source, model::Source::Snapshot(_));
    let has_value = |(name, value): (&String, &String)| {
        space.parameters.get(name).is_none_or(|stored| stored == value || is_sealed(stored))
    };
    match files {
        Some(FirstFiles::Original(original)) => space.original == Some(*original),
        // The latest backup may be another one by now.
        Some(FirstFiles::Snapshot(..)) => is_restored,
        None => {
            space.original.is_none()
                && !is_restored
                && space.repository == source.map(Source::stored)
                && values.iter().all(has_value)
        }
    }
}

/// Deletes a space.
pub async fn delete(app: &App, caller: &Caller, key: &str) -> Result<Id<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Delete)?;
    names::check_certain("space", key)?;
    expiry::delete(&app.replica, &space, caller.author()).await?;
    tracing::info!(space = %space.id(), user = %caller.user, "space deleted");
    Ok(space.id())
}

/// Returns whether the home of a deleted space is reachable, and has not removed the space yet.
pub fn awaits_removal(app: &App, deleted: &Doc<Space>) -> bool {
    let home = deleted.placement.server;
    let status: Option<SpaceStatus> = app.replica.record(deleted.id(), home);
    status.is_some_and(|status| status.state != ObservedState::Gone)
        && app.reachability(home) == Reachability::Reachable
}

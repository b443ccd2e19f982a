//! Requests that spaces start or stop: checks whether they can, and writes their desired state. The space's
//! home acts on it.

use std::time::Duration;

use knot_backups::volumes::{audience::is_of_other_owner, catalogue};
use knot_core::{
    generation::Generation,
    id::{Author, ChangeHash, Id, ServerId},
    model::{DesiredState, ObservedState, Persist, Repository, Space, Template, User, Volume},
    replica::{CausalityToken, Committed, Doc},
};
use knot_engine::Platform;
use knot_facts::{
    current::{NoValidRevision, current},
    indexes::volumes_of,
    resolved_template,
};
use knot_records::{NoticeTopic, SpaceStatus, VolumeStatus};
use knot_server_state::{
    access::{
        Caller, check_isolation, lookup::Lookup, permissions::SpaceAction, starts_on_connect,
    },
    app::{
        App,
        locks::{Held, while_holding},
    },
    problem::{Code, Problem},
};

use super::{
    change, order,
    quota::{self, Change},
    repository, to_change,
};

/// How long a request waits for the home's check of images and room.
const ENGINE_CHECK_TIMEOUT: Duration = Duration::from_secs(15);
use crate::templates::effects::volume_names;

/// Requests that a space starts, if the caller may start it.
pub async fn request(app: &App, caller: &Caller, space: Id<Space>) -> Result<(), Problem> {
    unless_stalled(app, start(app, caller, &space.to_string(), false)).await
}

/// Requests that a space starts for a visitor of one of its ports. The visitor may be anonymous:
/// the caller has checked that the template allows it. The history names this server as the author.
pub async fn request_for_visitor(app: &App, space: &Doc<Space>) -> Result<(), Problem> {
    let written = set_running(app, None, space, failed_status(app, space), Write::IfChanged);
    unless_stalled(app, written).await
}

/// Gives a start through SSH or a port the deadline that the router gives to other requests.
async fn unless_stalled<T>(
    app: &App,
    write: impl Future<Output = Result<T, Problem>>,
) -> Result<(), Problem> {
    if app.health.refuses_writes() {
        let detail =
            "nothing was started, because this server waits for its database: use another server";
        return Err(Problem::new(Code::StorageFailed, detail));
    }
    let written = app.health.unless_stalled(Duration::ZERO, Box::pin(write)).await;
    written.ok_or_else(Problem::stalled)?.map(drop)
}

/// Returns the home's record of a space, or an empty one.
pub fn status_of(app: &App, space: &Doc<Space>) -> SpaceStatus {
    knot_facts::status::of(&app.replica, space.id(), space.placement.server).unwrap_or_default()
}

/// Returns why the home has stopped a space by itself, such as `stopped by its schedule`. The space must not be
/// requested to run.
pub fn why_stopped(status: &SpaceStatus) -> Option<String> {
    let notice = status.notices.iter().find(|notice| notice.topic == NoticeTopic::Automatic)?;
    Some(notice.message.clone())
}

/// Returns the status of a space if its last start failed. The home leaves a failed generation
/// alone until a request ends it.
fn failed_status(app: &App, space: &Doc<Space>) -> Option<SpaceStatus> {
    let status: Option<SpaceStatus> = app.replica.record(space.id(), space.placement.server);
    status.filter(|status| status.state == ObservedState::Failed)
}

/// When a request writes the desired state, and what else it writes.
#[derive(PartialEq, Eq)]
enum Write {
    IfChanged,
    /// Even if the space has this state here. The user may have asked for the opposite on a server
    /// that is unreachable, and that request would win after the partition.
    Always,
    /// Like `IfChanged`, and the ended generation's image must not be used again. Holds the repository
    /// if the user has chosen its configuration.
    Rebuild(Option<Repository>),
    /// Like `Always`, and the start may replace missing volumes by empty ones.
    AllowEmpty,
}

/// Requests that a space runs, and first ends the generation in `ended`. Does not check
/// permissions.
async fn set_running(
    app: &App,
    caller: Option<&Caller>,
    space: &Doc<Space>,
    ended: Option<SpaceStatus>,
    write: Write,
) -> Result<Committed<Space>, Problem> {
    let author = caller.map_or(Author::Server(app.replica.me()), Caller::author);
    let template: Doc<Template> =
        app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    let quota = admit(app, caller, space, &template, ended.is_some()).await?;
    let last = app.replica.record::<SpaceStatus>(space.id(), space.placement.server);
    let heads = template_heads(&template);
    let variables = resolved_template::variables_token(&app.replica, &template);
    let request = order::request(space.id(), DesiredState::Running);
    let edited = app.replica.edit(space.id(), author, move |edit| {
        request(edit);
        if matches!(write, Write::Always | Write::AllowEmpty) {
            edit.force();
        }
        if let Some(last) = last.filter(|_| write == Write::AllowEmpty) {
            edit.set(Space::empty_after, last.generation.max(edit.empty_after));
        }
        edit.set(Space::template_heads, heads);
        edit.set(Space::variables_seen, variables);
        let ended = ended.map(|ended| ended.generation);
        if let Some(ended) = ended {
            edit.set(Space::restart, ended.max(edit.restart));
        }
        if let Write::Rebuild(repository) = write {
            // A copy or a moved space has a recipe before its first start in this term.
            let ended =
                ended.unwrap_or_default().max(Generation { term: edit.placement.term, n: 0 });
            edit.set(Space::restart, ended.max(edit.restart));
            edit.set(Space::rebuild, ended.max(edit.rebuild));
            if repository.is_some() {
                edit.set(Space::repository, repository);
            }
        }
        Ok(())
    });
    Ok(while_holding(&app.replica, quota, edited).await?)
}

/// Checks that a space may start or restart. Returns the lock of its owner's quota.
async fn admit(
    app: &App,
    caller: Option<&Caller>,
    space: &Doc<Space>,
    template: &Doc<Template>,
    is_restart: bool,
) -> Result<Option<Held<Id<User>>>, Problem> {
    check_owner(app, space)?;
    check_dependencies(app, caller, space)?;
    if is_restart {
        check_can_restart(app, space, space.placement.server).await?;
        check_has_volumes(app, space, template)?;
    }
    quota::admit(app, caller, space.owner(), Change::Start { space: space.id(), template }).await
}

/// Makes the checks of [`restart`], for a request that lets the home restart a space. The caller may start the space.
pub(super) async fn check_restart(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
) -> Result<(), Problem> {
    check_isolation(app, caller, space.template, space.placement.server)?;
    let template: Doc<Template> =
        app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    admit(app, Some(caller), space, &template, true).await.map(drop)
}

/// Returns an error if a space works now, and could not start again on a server. A restart, a restore and a move
/// check this before they stop it. A recovery does not: it must get the files back, whatever the template says.
pub(super) async fn check_can_restart(
    app: &App,
    space: &Doc<Space>,
    home: ServerId,
) -> Result<(), Problem> {
    let status = app.replica.record::<SpaceStatus>(space.id(), space.placement.server);
    if !status.is_some_and(|status| status.is_usable()) {
        return Ok(());
    }
    let template = app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    let why = match current(&app.replica, &template).await {
        Ok(now) => resolved_template::obstacle(app.keys.keyring(), space, &now.template, home),
        Err(NoValidRevision::NeverValid(violation)) => Some(violation),
        Err(NoValidRevision::History(_)) => None,
    };
    let Some(why) = why else { return Ok(()) };
    let is_parameter = why.field.starts_with("parameters/");
    let code = if is_parameter { Code::InvalidParameter } else { Code::InvalidTemplate };
    let name = Lookup::new(app).space_name(space);
    Err(Problem::new(
        code,
        format!("{name} keeps running, because it could not start again: {why}"),
    ))
}

/// Returns an error if a space works now, and its home finds that a new container would lack an image, a user or room.
/// The home cannot refuse a new term as it refuses a restart. Without an answer in time, the request continues.
pub(super) async fn check_with_home(app: &App, space: &Doc<Space>) -> Result<(), Problem> {
    let home = space.placement.server;
    let status: SpaceStatus = app.replica.record(space.id(), home).unwrap_or_default();
    let is_due = status.is_usable()
        && matches!(status.driver.parse(), Ok(Platform::Docker | Platform::Podman));
    let Some(template) = app.replica.get(space.template).filter(|_| is_due) else { return Ok(()) };
    let mut seen = CausalityToken::new();
    seen.add(template.id().into(), template.heads());
    let answer = app.reach.obstacle(home, space.id(), seen);
    let Ok(Some(why)) = tokio::time::timeout(ENGINE_CHECK_TIMEOUT, answer).await else {
        return Ok(());
    };
    let name = Lookup::new(app).space_name(space);
    Err(Problem::new(
        Code::InvalidTemplate,
        format!("{name} keeps running, because it could not start again: {why}"),
    ))
}

/// Returns an error if a space works now, and its next start needs a volume that has disappeared without a backup.
pub(super) fn check_has_volumes(
    app: &App,
    space: &Doc<Space>,
    template: &Template,
) -> Result<(), Problem> {
    let (replica, home) = (&app.replica, space.placement.server);
    if !replica.record::<SpaceStatus>(space.id(), home).is_some_and(|status| status.is_usable()) {
        return Ok(());
    }
    let is_gone = |volume: &Doc<Volume>| {
        let (id, root) = (volume.id(), volume.tree(volume.id()).to_string());
        let backups = || {
            catalogue::latest(replica, space.id())
                .into_iter()
                .chain(catalogue::of_space(replica, space.id()))
        };
        replica.record::<VolumeStatus>(id, home).is_some_and(|status| status.lost)
            && !volume.cache
            && (!volume.dropped || volume_names(template).contains(&volume.name))
            && !backups()
                .any(|one| one.roots.contains_key(&root) && !is_of_other_owner(space, &one))
    };
    let Some(volume) = volumes_of(replica, space.id()).into_iter().find(is_gone) else {
        return Ok(());
    };
    let (name, volume) = (Lookup::new(app).space_name(space), &volume.name);
    Err(Problem::new(
        Code::VolumesNotMovable,
        format!(
            "{name} keeps running, because it could not start again: volume {volume} has disappeared from the \
             engine, and no backup has it; stop the space, and start it with `--with-empty-volumes`"
        ),
    ))
}

/// Returns an error if the owner of a space is disabled. A start would run the owner's scripts and programs again.
fn check_owner(app: &App, space: &Doc<Space>) -> Result<(), Problem> {
    if !knot_rights::is_suspended(&app.replica, space) {
        return Ok(());
    }
    let detail = format!(
        "{} cannot start, because its owner is disabled: ask an admin to enable the owner, or to give the space to \
         another user",
        Lookup::new(app).space_name(space)
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Returns an error if a dependency of a space is stopped. A dependency that is starting is enough:
/// the home waits until it runs. Deleted dependencies are ignored, and so are cycles, which
/// concurrent edits can create.
fn check_dependencies(
    app: &App,
    caller: Option<&Caller>,
    space: &Doc<Space>,
) -> Result<(), Problem> {
    let lookup = Lookup::new(app);
    for id in &space.depends_on {
        let Some(other) = app.replica.get(*id) else { continue };
        let stopped = other.desired == DesiredState::Stopped;
        if stopped && !other.depends_on.contains(&space.id()) {
            tracing::debug!(space = %space.id(), dependency = %id, "a dependency is stopped");
            return Err(Problem::new(
                Code::DependencyStopped,
                format!(
                    "{} depends on {}, which is stopped: start it first",
                    lookup.space_name(space),
                    caller.map_or_else(|| id.to_string(), |caller| lookup.name_for(caller, &other))
                ),
            ));
        }
    }
    Ok(())
}

/// Returns the heads of a template as a space's document stores them. The home waits for them
/// before it starts the space.
pub(crate) fn template_heads(template: &Doc<Template>) -> Vec<String> {
    template.heads().iter().map(ChangeHash::to_string).collect()
}

/// Returns the problem for a space that cannot be started because its template was deleted.
pub(crate) fn template_deleted(space: &str) -> Problem {
    Problem::new(
        Code::TemplateDeleted,
        format!(
            "cannot start {space}: its template was deleted; the space keeps its volumes until you \
             delete it"
        ),
    )
}

/// Starts a space. If its last start failed, starts it again. A start for a connection needs the
/// template's consent, and leaves a failed space alone if it can be entered.
pub async fn start(
    app: &App,
    caller: &Caller,
    key: &str,
    connecting: bool,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Run)?;
    let failed = failed_status(app, &space);
    let should_run = space.desired == DesiredState::Running;
    if connecting && !should_run && !starts_on_connect(&app.replica, &space).await {
        let name = Lookup::new(app).name_for(caller, &space);
        return Err(Problem::new(
            Code::NotRunning,
            format!(
                "{name} is not running, and its template does not allow connections to start it: \
                 start it with `knot space start {name}`, or on its page"
            ),
        ));
    }
    // Other users may be working in a space whose startup script has failed.
    let ended = failed.filter(|failed| !(connecting && failed.is_usable()));
    check_isolation(app, caller, space.template, space.placement.server)?;
    let write = if connecting { Write::IfChanged } else { Write::Always };
    set_running(app, Some(caller), &space, ended, write).await
}

/// Starts a space, with empty volumes in place of those that have disappeared.
pub async fn start_empty(
    app: &App,
    caller: &Caller,
    key: &str,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Volumes)?;
    let space = to_change(app, caller, &space.id().to_string(), SpaceAction::Run)?;
    check_isolation(app, caller, space.template, space.placement.server)?;
    // The permission must not wait for a later start.
    let (failed, runs) = (failed_status(app, &space), space.desired == DesiredState::Running);
    let write = if runs && failed.is_none() { Write::Always } else { Write::AllowEmpty };
    set_running(app, Some(caller), &space, failed, write).await
}

/// Restarts a space, whether it is running or not.
pub async fn restart(app: &App, caller: &Caller, key: &str) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Run)?;
    let status = app.replica.record(space.id(), space.placement.server);
    run(app, caller, &space, status).await
}

/// Sets a space up again from its checkout, resets its systems, and starts it. `config` chooses another
/// `devcontainer.json`; an empty one returns to the default.
///
/// The request names the generation that it ends, so two servers with the same request cause one rebuild.
pub async fn rebuild(
    app: &App,
    caller: &Caller,
    key: &str,
    config: Option<&str>,
) -> Result<Committed<Space>, Problem> {
    let action = if config.is_some() { SpaceAction::Parameters } else { SpaceAction::Run };
    let space = to_change(app, caller, key, action)?;
    let keeps_system =
        app.replica.get(space.template).is_some_and(|template| template.persist == Persist::All);
    if space.repository.is_none() && (config.is_some() || !keeps_system) {
        let name = Lookup::new(app).space_name(&space);
        let detail = format!(
            "{name} has no repository to rebuild it from: restart it with `knot space restart {name}`"
        );
        return Err(Problem::new(Code::NotSupported, detail));
    }
    super::before_share::check_rebuild(app, caller, &space)?;
    let config = config.map(repository::parse_config).transpose()?;
    let chosen = config.zip(space.repository.clone());
    let write = Write::Rebuild(chosen.map(|(config, current)| Repository { config, ..current }));
    check_isolation(app, caller, space.template, space.placement.server)?;
    let status = app.replica.record(space.id(), space.placement.server);
    set_running(app, Some(caller), &space, status, write).await
}

/// Stops a space. Writes the request even if the space is stopped here: see `Write::Always`.
pub async fn stop(app: &App, caller: &Caller, key: &str) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Run)?;
    let request = order::request(space.id(), DesiredState::Stopped);
    change(app, caller, &space, |edit| {
        request(edit);
        edit.force();
    })
    .await
}

/// Requests that a space runs, and first ends the generation in `ended`. The caller may start the space.
pub(super) async fn run(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    ended: Option<SpaceStatus>,
) -> Result<Committed<Space>, Problem> {
    check_isolation(app, caller, space.template, space.placement.server)?;
    set_running(app, Some(caller), space, ended, Write::IfChanged).await
}

//! Requests that spaces start: checks whether they can, and writes their desired state. The space's
//! home acts on it.

use knot_core::{
    id::{Author, ChangeHash, Id},
    model::{DesiredState, ObservedState, Space, SpaceStatus, Template},
    replica::{Committed, Doc},
};
use knot_spaces::resolved_template;

use super::quota::{self, Change};
use crate::{
    access::{Caller, check_isolation, lookup::Lookup, permissions::SpaceAction},
    app::App,
    problem::{Code, Problem},
};

/// Requests that a space starts, if the caller may start it.
pub(crate) async fn request(app: &App, caller: &Caller, space: Id<Space>) -> Result<(), Problem> {
    let space = Lookup::new(app).find_for(caller, &space.to_string(), SpaceAction::Run)?;
    check_isolation(app, caller, space.template, space.placement.server)?;
    let failed = failed_status(app, &space);
    set_running(app, caller.author(), &space, failed).await.map(drop)
}

/// Requests that a space starts for a visitor of one of its ports. The visitor may be anonymous:
/// the caller has checked that the template allows it. The history names this server as the author.
pub(crate) async fn request_for_visitor(app: &App, space: &Doc<Space>) -> Result<(), Problem> {
    let author = Author::Server(app.replica.me());
    set_running(app, author, space, failed_status(app, space)).await.map(drop)
}

/// Returns the status of a space if its last start failed. The home leaves a failed generation
/// alone until a request ends it.
pub(crate) fn failed_status(app: &App, space: &Doc<Space>) -> Option<SpaceStatus> {
    let status: Option<SpaceStatus> = app.replica.record(space.id(), space.placement.server);
    status.filter(|status| status.state == ObservedState::Failed)
}

/// Requests that a space runs, and first ends the generation in `ended`. Does not check
/// permissions.
pub(crate) async fn set_running(
    app: &App,
    author: Author,
    space: &Doc<Space>,
    ended: Option<SpaceStatus>,
) -> Result<Committed<Space>, Problem> {
    let template: Doc<Template> =
        app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    check_dependencies(app, space)?;
    let change = Change::Start { space: space.id(), template: &template };
    let _quota = quota::admit(app, author, space.owner(), change).await?;
    let heads = template_heads(&template);
    let variables = resolved_template::variables_token(&app.replica, &template);
    let edited = app.replica.edit(space.id(), author, move |edit| {
        edit.set(Space::desired, DesiredState::Running);
        edit.set(Space::template_heads, heads);
        edit.set(Space::variables_seen, variables);
        if let Some(ended) = ended {
            let newest = ended.generation.max(edit.restart);
            edit.set(Space::restart, newest);
        }
        Ok(())
    });
    Ok(edited.await?)
}

/// Returns an error if a dependency of a space is stopped. A dependency that is starting is enough:
/// the home waits until it runs. Deleted dependencies are ignored, and so are cycles, which
/// concurrent edits can create.
fn check_dependencies(app: &App, space: &Doc<Space>) -> Result<(), Problem> {
    let lookup = Lookup::new(app);
    for id in &space.depends_on {
        let Some(other) = app.replica.get(*id) else { continue };
        let stopped = other.desired == DesiredState::Stopped;
        if stopped && !other.depends_on.contains(&space.id()) {
            // The message may name the dependency, even if the caller has no access to it.
            tracing::debug!(space = %space.id(), dependency = %id, "a dependency is stopped");
            return Err(Problem::new(
                Code::DependencyStopped,
                format!(
                    "{} depends on {}, which is stopped: start it first",
                    lookup.space_name(space),
                    lookup.space_name(&other)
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

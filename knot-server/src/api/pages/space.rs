//! The page of one space.

use std::collections::BTreeMap;

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_backups::volumes::catalogue;
use knot_core::{
    id::{Id, ServerId},
    model::{self, Server, Template},
    names::Purpose,
    replica::Doc,
};

use super::{
    Visitor,
    spaces::{rights, row},
    volumes,
};
use crate::{
    access::{
        App, Caller, Lookup, Reachability,
        lookup::{server_id, template_names, user_name},
        permissions::{self, SpaceAction},
    },
    api::{
        caller::PathParam,
        causality::document_token,
        ports,
        spaces::{diagnostics, place, recover, views::SpaceViews},
        templates,
        types::{self, ports::Ports},
    },
    pages::{
        Chart, Chrome, Dependency, MoveTargets, ParameterField, ServerChoice, Settings, Sharing,
        SpaceFacts, SpacePage, html,
    },
};
use knot_spaces::drivers::Platform;

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let Visitor { caller, chrome } = visitor;
    let found = {
        let lookup = Lookup::new(&app);
        let found = lookup.find(&caller, &key, Purpose::Reading);
        found.map(|space| (base_page(&app, &lookup, &caller, chrome.clone(), &space), space))
    };
    let (mut page, space) = match found {
        Ok(found) => found,
        Err(problem) => return Visitor { caller, chrome }.show_problem(problem),
    };
    let (usage, log, generations, ports) = tokio::join!(
        diagnostics::usage_of(&app, &space),
        diagnostics::provision_log(&app, &space),
        diagnostics::generations_of(&app, &space),
        ports::of_space(&app, &space)
    );
    page.ports = ports;
    // The page shows the latest generation separately, with the reason if its log is missing.
    page.earlier = generations.unwrap_or_default().into_iter().skip(1).collect();
    match usage {
        Ok(usage) => page.charts = Chart::of(&usage.day),
        Err(problem) => page.usage_problem = Some(problem.detail),
    }
    match log {
        Ok((generation, log)) => (page.generation, page.log) = (Some(generation), log),
        Err(problem) => page.log_problem = Some(problem.detail),
    }
    caller.answer(html(&page), &document_token(&space)).into_response()
}

/// Returns the page without the parts that only the space's home can provide.
fn base_page(
    app: &App,
    lookup: &Lookup<'_>,
    caller: &Caller,
    chrome: Chrome,
    space: &Doc<model::Space>,
) -> SpacePage {
    let may = |action| permissions::may(caller, space, action);
    let shown = SpaceViews::new(app, lookup).show(space);
    let template = app.replica.get(space.template);
    let settings = may(SpaceAction::Edit).then(|| Settings {
        in_conflict: shown.conflicts.iter().map(|conflict| conflict.field.clone()).collect(),
        dependencies: dependencies(lookup, caller, space),
    });
    let sharing = may(SpaceAction::Share).then(|| Sharing {
        users: space.shared_with().map(|user| (user.to_string(), user_name(app, user))).collect(),
        offered_to: space
            .offers
            .keys()
            .filter(|user| space.is_offered_to(**user))
            .map(|user| (user.to_string(), user_name(app, *user)))
            .collect(),
    });
    let placing = may(SpaceAction::Relocate).then(|| move_targets(app, caller, space));
    SpacePage {
        chrome,
        facts: facts(lookup, caller, space, &shown),
        parameters: parameters(app, template.as_ref(), &shown.parameters),
        by_hand: may(SpaceAction::AgentCommand)
            && template.is_some_and(|template| template.platform.parse() == Ok(Platform::Manual)),
        settings,
        sharing,
        placing,
        volumes: volumes::of_space(app, lookup, caller, space.id()),
        space: row(shown, rights(caller, space)),
        charts: Vec::new(),
        usage_problem: None,
        generation: None,
        log: String::new(),
        log_problem: None,
        earlier: Vec::new(),
        ports: Ports::default(),
    }
}

fn move_targets(app: &App, caller: &Caller, space: &Doc<model::Space>) -> MoveTargets {
    let others = |template: Doc<Template>| servers(app, &template, Some(space.placement.server));
    let request = types::RecoverSpace { force: true, ..Default::default() };
    let backups = catalogue::of_space(&app.replica, space.id()).into_iter().map(|backup| {
        let warning = if backup.is_complete() { "" } else { ", incomplete" };
        (backup.reference.id, format!("Backup of {} ({}{warning})", backup.time, backup.reason))
    });
    MoveTargets {
        servers: app.replica.get(space.template).map(others).unwrap_or_default(),
        recovery: recover::preview(app, caller, space, &request).ok(),
        backups: backups.collect(),
    }
}

fn facts(
    lookup: &Lookup<'_>,
    caller: &Caller,
    space: &Doc<model::Space>,
    shown: &types::Space,
) -> SpaceFacts {
    // Spaces that the caller may not see are shown by id.
    let name = |id: &Id<model::Space>| {
        let other = lookup.space(*id)?;
        let visible = permissions::may_see(caller, &other);
        let name = if visible { lookup.space_name(&other) } else { id.to_string() };
        Some((id.to_string(), name))
    };
    SpaceFacts {
        created: shown.created.clone(),
        generation: shown.generation.clone().unwrap_or_default(),
        config_hash: shown.config_hash.clone().unwrap_or_default(),
        driver: shown.driver.clone().unwrap_or_default(),
        alt_names: shown.alt_names.clone(),
        depends_on: space.depends_on.iter().filter_map(name).collect(),
    }
}

/// Returns the spaces that the form offers as dependencies: the owner's other spaces, and the
/// current dependencies, as far as the caller may see them.
fn dependencies(
    lookup: &Lookup<'_>,
    caller: &Caller,
    space: &Doc<model::Space>,
) -> Vec<Dependency> {
    let mut others = lookup.spaces_of(caller);
    others.retain(|other| {
        let offered = other.owner() == space.owner() && other.id() != space.id();
        offered || space.depends_on.contains(&other.id())
    });
    let mut others: Vec<_> = others
        .iter()
        .map(|other| Dependency {
            id: other.id().to_string(),
            name: lookup.space_name(other),
            chosen: space.depends_on.contains(&other.id()),
        })
        .collect();
    others.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    others
}

/// Returns the parameters of a template with the values of a space, followed by values for
/// parameters that the template no longer has.
pub(super) fn parameters(
    app: &App,
    template: Option<&Doc<Template>>,
    values: &BTreeMap<String, String>,
) -> Vec<ParameterField> {
    let declared = template
        .map(|template| templates::show(app, template, &template_names(app).1).parameters)
        .unwrap_or_default();
    let obsolete =
        values.iter().filter(|(name, _)| declared.iter().all(|parameter| parameter.name != **name));
    let obsolete: Vec<_> = obsolete
        .map(|(name, value)| ParameterField::removed(name.clone(), value.clone()))
        .collect();
    let fields = declared.into_iter().map(|parameter| {
        let value = values.get(&parameter.name).map(String::as_str);
        ParameterField::new(parameter, value)
    });
    fields.chain(obsolete).collect()
}

/// Returns the reachable servers that can be the home of a template's spaces, without `except`,
/// sorted by name.
pub(super) fn servers(
    app: &App,
    template: &Template,
    except: Option<ServerId>,
) -> Vec<ServerChoice> {
    let candidates = place::candidates(app, template).into_iter().filter(|id| Some(*id) != except);
    let reachable = candidates.filter(|id| app.reachability(*id) == Reachability::Reachable);
    let servers = reachable.filter_map(|id| app.replica.get(server_id(id)));
    let mut servers: Vec<_> = servers
        .map(|server: Doc<Server>| ServerChoice {
            id: server.id().to_string(),
            name: server.name.clone(),
            zone: server.zone.clone(),
        })
        .collect();
    servers.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    servers
}

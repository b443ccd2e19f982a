//! The tabs *Settings* and *Sharing* of a space.

use std::collections::BTreeMap;

use axum::{extract::State, response::Response};
use knot_backups::volumes::catalogue;
use knot_core::{
    id::{Id, ServerId},
    model::{self, Server, Template, User},
    replica::Doc,
};

use super::SpaceVisit;
use crate::{
    access::{
        App, Caller, Lookup, Reachability,
        lookup::{server_id, template_names, user_name},
        permissions::{self, SpaceAction},
    },
    api::{
        display::author,
        pages::rows::named_zone,
        pages::volumes,
        ports,
        spaces::{place, recover},
        templates, types,
    },
    pages::{Dependency, MoveTargets, ParameterField, ServerChoice, SettingsTab, SharingTab, Tab},
};

/// Maximum number of spaces that the form offers as further dependencies.
const MAX_OFFERED: usize = 100;

pub(in crate::api::pages) async fn sharing(State(app): State<App>, visit: SpaceVisit) -> Response {
    let space = &visit.space;
    let named = |user: Id<User>| (user.to_string(), user_name(&app, user));
    let ports = ports::of_space(&app, space).await;
    let allowed =
        permissions::check_space(&visit.visitor.caller, space, &visit.row.name, SpaceAction::Share);
    let offers = space.offers.keys().copied().filter(|user| space.is_offered_to(*user));
    let tab = SharingTab {
        users: space.shared_with().map(named).collect(),
        offered_to: offers.map(named).collect(),
        ports,
    };
    visit.show(&app, allowed.map(|()| Tab::Sharing(tab))).await
}

pub(in crate::api::pages) async fn page(State(app): State<App>, visit: SpaceVisit) -> Response {
    let (caller, space, lookup) = (&visit.visitor.caller, &visit.space, Lookup::new(&app));
    let template = app.replica.get(space.template);
    let tab = SettingsTab {
        writers: writers(&app, space).await,
        dependencies: dependencies(&lookup, caller, space),
        parameters: parameters(&app, template.as_ref(), &visit.row.parameters),
        volumes: volumes::of_space(&app, &lookup, caller, space.id()),
        placing: visit.may(SpaceAction::Relocate).then(|| move_targets(&app, caller, space)),
    };
    visit.show(&app, Ok(Tab::Settings(tab))).await
}

/// Returns who has last written each text field.
async fn writers(app: &App, space: &Doc<model::Space>) -> BTreeMap<&'static str, String> {
    let Ok(history) = app.replica.history(space.id()).await else { return BTreeMap::new() };
    let writer = |key| Some((key, author(app, history.change(&history.last_writer(key)?)?.author)));
    let fields = [model::Space::name, model::Space::description, model::Space::note];
    fields.into_iter().filter_map(|field| writer(field.key())).collect()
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
    others.sort_by(|a, b| (!a.chosen, &a.name, &a.id).cmp(&(!b.chosen, &b.name, &b.id)));
    others.truncate(space.depends_on.len() + MAX_OFFERED);
    others
}

/// Returns the parameters of a template with the values of a space, followed by values for
/// parameters that the template no longer has.
pub(in crate::api::pages) fn parameters(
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
pub(in crate::api::pages) fn servers(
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
            zone: named_zone(&server),
        })
        .collect();
    servers.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    servers
}

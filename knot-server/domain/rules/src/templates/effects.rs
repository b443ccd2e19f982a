//! Says what a change of a template or of a variable does to the spaces that exist.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    model::{Space, Template},
    replica::Doc,
};
use knot_facts::{
    guests,
    indexes::{Among, volumes_of},
    reserved,
    resolved_template::obstacle,
    systems::resets,
};
use knot_input::duration;
use knot_rights::may_use_template;
use knot_server_state::app::App;
use knot_templates::render;

use super::names::some_of;

/// Maximum number of spaces that are examined.
const MAX_EXAMINED: usize = 2_000;

/// Returns a sentence for each reason why spaces could no longer start, for each volume that they lose, and
/// for each system that is reset. New limits have one too, and so do powers that reach other owners than its users.
pub(super) async fn on_spaces(app: &App, before: &Doc<Template>, after: &Template) -> Vec<String> {
    let mut effects = on_starts(app, before, after).await;
    let all = Among::Template(before.id()).by_name(&app.replica);
    let names = Vec::from_iter(all.take(MAX_EXAMINED).iter().map(|space| space.name.clone()));
    let is_stricter = |limit: &u64| before.delete_after.is_none_or(|earlier| *limit < earlier);
    if let Some(limit) = after.delete_after.filter(is_stricter).filter(|_| !names.is_empty()) {
        let limit = duration::format(limit);
        effects.push(format!(
            "From now on, a space is deleted once it has been stopped for {limit}. That concerns {}.",
            some_of(&names)
        ));
    }
    if after.limits_outgoing() != before.limits_outgoing() && !names.is_empty() {
        let change = if after.limits_outgoing() {
            "limited by `outgoing`"
        } else {
            "free to connect to any host"
        };
        effects.push(format!(
            "From its next start on, a space is {change}. That concerns {}.",
            some_of(&names)
        ));
    }
    if before.limits_outgoing() && after.limits_outgoing() && before.outgoing != after.outgoing {
        let removed =
            Vec::from_iter(before.outgoing.difference(&after.outgoing).map(String::as_str));
        if !removed.is_empty() {
            effects.push(format!(
                "This removes {} from `outgoing`. That applies at once, also to running spaces.",
                removed.join(", ")
            ));
        }
        effects.extend(super::outgoing::gaps(app, before.id()).await);
    }
    effects
}

async fn on_starts(app: &App, before: &Doc<Template>, after: &Template) -> Vec<String> {
    if before.config_hash() == after.config_hash()
        && before.groups == after.groups
        && before.everybody == after.everybody
    {
        return Vec::new();
    }
    let all = Among::Template(before.id()).by_name(&app.replica);
    let (mut blocked, mut dropped, mut reset) = (Named::new(), Named::new(), Named::new());
    let (mut outside, powers) = (Vec::new(), reserved::of(after));
    let has_reserved = guests::reserved_in(&app.replica, before.id(), after).is_some();
    let mut left = Vec::new();
    let gone: BTreeSet<_> =
        volume_names(before).difference(&volume_names(after)).cloned().collect();
    for space in all.take(MAX_EXAMINED).iter() {
        let mut volumes = volumes_of(&app.replica, space.id());
        volumes.retain(|one| one.is_declared(one.id()) && !one.dropped && !one.cache);
        let why = new_obstacle(app, space, before, after);
        if why.is_none()
            && !powers.is_empty()
            && !may_use_template(&app.replica, space.owner(), after)
        {
            outside.push(space.name.clone());
        }
        if has_reserved && has_outsider(app, space, after) {
            left.push(space.name.clone());
        }
        why.into_iter().for_each(|why| blocked.entry(why).or_default().push(space.name.clone()));
        for volume in volumes.iter().filter(|one| gone.contains(&one.name)) {
            dropped.entry(volume.name.clone()).or_default().push(space.name.clone());
        }
        let status = app.replica.record(space.id(), space.placement.server).unwrap_or_default();
        for system in resets(app.keys.keyring(), space, &status, after) {
            reset.entry(system).or_default().push(space.name.clone());
        }
        tokio::task::consume_budget().await;
    }
    let blocked = blocked
        .iter()
        .map(|(why, spaces)| format!("{} can no longer start: {why}.", some_of(spaces)));
    let dropped = dropped.iter().map(|(name, spaces)| {
        format!(
            "The volume {name} is dropped from {}. From the next start on, its files are not at their \
             path, until the owner attaches it.",
            some_of(spaces)
        )
    });
    let reset = reset.iter().map(|(system, spaces)| reset_sentence(system, spaces));
    let outside = (!outside.is_empty()).then(|| {
        format!(
            "A space of this template {}, even if its owner may not use the template. That concerns {}.",
            Vec::from_iter(powers).join(" and "),
            some_of(&outside)
        )
    });
    let left = loss_sentence(&left);
    let rest = (all.count() > MAX_EXAMINED)
        .then(|| format!("Only the first {MAX_EXAMINED} spaces were examined."));
    blocked.chain(dropped).chain(reset).chain(outside).chain(left).chain(rest).collect()
}

fn has_outsider(app: &App, space: &Space, template: &Template) -> bool {
    let mut guests = guests::present(&app.replica, space).into_iter();
    guests.any(|guest| !may_use_template(&app.replica, guest, template))
}

fn loss_sentence(spaces: &[String]) -> Option<String> {
    (!spaces.is_empty()).then(|| {
        format!(
            "A guest who may not use the template loses access to {}. A running space then restarts.",
            some_of(spaces)
        )
    })
}

/// Returns a sentence if guests would lose access to a space once these templates have a secret.
pub fn of_new_secret(app: &App, templates: &[Doc<Template>]) -> Option<String> {
    let mut left = Vec::new();
    for template in templates {
        let all = Among::Template(template.id()).by_name(&app.replica).take(MAX_EXAMINED);
        let spaces = all.iter().filter(|space| has_outsider(app, space, template));
        left.extend(spaces.map(|space| space.name.clone()));
    }
    loss_sentence(&left)
}

/// Returns the same for the templates that use a variable.
pub fn of_secret_variable(app: &App, variable: &str) -> Option<String> {
    let mut templates = app.replica.list::<Template>();
    templates.retain(|template| render::variables(template).contains_key(variable));
    of_new_secret(app, &templates)
}

/// Returns a sentence for each system that the next start resets, among the spaces with a variable in an image's name.
pub async fn of_variable(app: &App, variable: &str) -> Vec<String> {
    let (name, mut reset) = (format!("var.{variable}"), Named::new());
    for template in app.replica.list::<Template>() {
        let has_it = |image: &str| render::names_in(image).contains(&name);
        if !has_it(&template.image)
            && !template.declared_services().values().any(|one| has_it(&one.image))
        {
            continue;
        }
        let all = Among::Template(template.id()).by_name(&app.replica);
        for space in all.take(MAX_EXAMINED).iter() {
            let status = app.replica.record(space.id(), space.placement.server).unwrap_or_default();
            for system in resets(app.keys.keyring(), space, &status, &template) {
                reset.entry(system).or_default().push(space.name.clone());
            }
            tokio::task::consume_budget().await;
        }
    }
    reset.iter().map(|(system, spaces)| reset_sentence(system, spaces)).collect()
}

fn reset_sentence(system: &str, spaces: &[String]) -> String {
    format!(
        "The next start of {} resets {system}. Its changes stay readable in the space for 30 days.",
        some_of(spaces)
    )
}

/// The names of spaces, by what happens to them.
type Named = BTreeMap<String, Vec<String>>;

fn new_obstacle(
    app: &App,
    space: &Doc<Space>,
    before: &Template,
    after: &Template,
) -> Option<String> {
    let obstacle = |template| obstacle(app.keys.keyring(), space, template, space.placement.server);
    let why = obstacle(after)?.to_string();
    obstacle(before).is_none_or(|earlier| earlier.to_string() != why).then_some(why)
}

/// Returns the names of the volumes that a template and its services declare.
pub(crate) fn volume_names(template: &Template) -> BTreeSet<String> {
    let of_services = template.declared_services().into_iter().flat_map(|(name, service)| {
        let volumes = service.volumes.into_keys();
        volumes.map(move |volume| knot_core::model::Service::volume_name(&name, &volume))
    });
    template.volumes.keys().cloned().chain(of_services).collect()
}

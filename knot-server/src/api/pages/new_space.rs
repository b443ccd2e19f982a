//! The page for creating a space.

use std::{cmp::Reverse, collections::BTreeMap};

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{model::Template, names::Purpose, replica::Doc};
use serde::Deserialize;

use super::{
    Visitor,
    space::settings::{parameters, servers},
    starts::median_starts,
};
use crate::{
    access::{
        App, Caller, Lookup, Problem,
        lookup::{find_template_of, template_names},
        permissions::{self, Action, Permission},
        quota::Quota,
    },
    api::{caller::QueryParams, causality::recent},
    health::span,
    pages::{ChosenTemplate, Gauge, NewSpacePage, Search, TemplateChoice, html},
};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct NewSpaceQuery {
    template: Option<String>,
    q: String,
}

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    query: Result<QueryParams<NewSpaceQuery>, Problem>,
) -> Response {
    let token = recent::<Template>(&app.replica, |_| true);
    match query.and_then(|QueryParams(query)| build(&app, &visitor, query)) {
        Ok(page) => visitor.caller.answer(html(&page), &token).into_response(),
        Err(problem) => visitor.show_problem(problem),
    }
}

fn build(app: &App, visitor: &Visitor, query: NewSpaceQuery) -> Result<NewSpacePage, Problem> {
    let caller = &visitor.caller;
    permissions::check(caller, Action::CreateSpace)?;
    let named = query.template.map(|key| find_template_of(app, caller, &key, Purpose::Reading));
    let named = named.transpose()?.map(|template| template.id());
    let (all, search) = (choices(app, caller), Search::new(&query.q));
    let matches = |choice: &TemplateChoice| search.finds(&[&choice.name, &choice.description]);
    let chosen = all.iter().min_by_key(|(doc, choice)| (!matches(choice), Some(doc.id()) != named));
    let chosen = chosen.map(|(doc, choice)| ChosenTemplate {
        template: choice.clone(),
        parameters: parameters(app, Some(doc), &BTreeMap::new()),
        servers: servers(app, doc, None),
    });
    let mut usage = Quota::of(app, caller.user).usage().into_iter();
    let spaces = usage.find(|usage| usage.resource == "spaces").unwrap_or_default();
    Ok(NewSpacePage {
        chrome: visitor.chrome.clone(),
        templates: all.into_iter().map(|(_, choice)| choice).filter(matches).collect(),
        search: query.q,
        chosen,
        quota: Gauge { used: spaces.used.unwrap_or_default(), limit: spaces.limit },
    })
}

/// Returns the templates that the caller can create spaces from, those that the caller uses most
/// first.
pub(super) fn choices(app: &App, caller: &Caller) -> Vec<(Doc<Template>, TemplateChoice)> {
    let (mut templates, names) = template_names(app);
    templates.retain(|template| {
        caller.may(Permission::OwnSpaces)
            && !template.retired
            && permissions::may_use_template(caller, template)
    });
    let lookup = Lookup::new(app);
    let (own, starts) = (lookup.owned_by(caller.user), median_starts(app));
    let choice = |template: &Doc<Template>| {
        let numbered = (2..own.len() + 2).map(|n| format!("{}-{n}", template.name));
        let mut candidates = std::iter::once(template.name.clone()).chain(numbered);
        let free_name = candidates.find(|name| !lookup.is_taken(caller.user, name, None));
        let parameters = template.declared();
        TemplateChoice {
            id: template.id().to_string(),
            name: names.of(template.id().uuid()).unwrap_or_default().to_owned(),
            icon: template.icon.clone(),
            description: template.description.clone(),
            platform: template.platform.clone(),
            ready_in: starts.get(&template.id()).copied().map(span),
            owned: own.iter().filter(|space| space.template == template.id()).count(),
            free_name: free_name.unwrap_or_default(),
            needs_input: parameters.values().any(|one| one.required && one.default.is_none()),
        }
    };
    let mut all: Vec<_> = templates.iter().map(|one| (one.clone(), choice(one))).collect();
    all.sort_by_key(|(_, choice)| (Reverse(choice.owned), choice.name.clone()));
    all
}

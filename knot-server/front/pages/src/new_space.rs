//! The page that creates a space: templates, and the form for the chosen one.

use std::{cmp::Reverse, collections::BTreeMap};

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{model, names::Purpose, replica::Doc};
use knot_facts::tally::Tally;
use knot_server_http::{
    html::html_with_value,
    http::{causality::recent, extract::QueryParams},
    ports::editor,
};
use knot_server_monitoring::health::span;
use knot_server_rules::spaces::{
    new_names,
    quota::Quota,
    repository::{self, Source},
};
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::{find_template_of, template_names},
        permissions::{self, Action},
    },
    app::App,
    auth::roles::Permission,
    problem::Problem,
};
use serde::Deserialize;

use super::{
    Chrome, Gauge, ParameterField, Search, ServerChoice,
    forms::{parameters, servers},
    repository::{ChosenRepository, RepositoryForm, RepositoryQuery},
    starts::median_starts,
    visitor::Visitor,
};

/// Maximum number of templates in the first group.
const MOST_USED: usize = 3;
/// The numbers below this one are tried first for a free name.
const FIRST_NUMBERS: u64 = 32;
/// Maximum number of further ones that are tried.
const MAX_HIGH_NUMBERS: usize = 10_000;

/// `/spaces/new`.
#[derive(Template)]
#[template(path = "new_space.html")]
pub struct NewSpacePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The text in the search field.
    pub search: String,
    /// The templates that match it, the most used first.
    pub templates: Vec<TemplateChoice>,
    /// The chosen template; `None` if the user cannot use any.
    pub chosen: Option<ChosenTemplate>,
    /// The number of the user's spaces.
    pub quota: Gauge,
}

impl NewSpacePage {
    /// Returns the class, the heading and the templates of each group.
    fn groups(&self) -> Vec<(&str, &str, &[TemplateChoice])> {
        let count = self.templates.iter().take(MOST_USED).take_while(|one| one.owned > 0).count();
        let (used, others) = self.templates.split_at_checked(count).unwrap_or_default();
        let heading = if used.is_empty() { "Templates" } else { "Other templates" };
        let mut groups = vec![("most", "You use these most", used), ("all", heading, others)];
        groups.retain(|(.., templates)| !templates.is_empty());
        groups
    }
}

/// A template that the user can choose.
#[derive(Clone, Debug, Default)]
pub struct TemplateChoice {
    /// The template's id.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// The name of its icon; may be empty.
    pub icon: String,
    /// The template's description; may be empty.
    pub description: String,
    /// The platform.
    pub platform: String,
    /// How long its starts usually take, if any was measured.
    pub ready_in: Option<String>,
    /// How many of the user's spaces use it.
    pub owned: usize,
    /// A name for a new space that the user has not taken yet.
    pub free_name: String,
    /// Whether the user must be asked first: for the value of a parameter, or for a repository.
    pub needs_input: bool,
}

/// The chosen template.
#[derive(Clone, Debug)]
pub struct ChosenTemplate {
    /// The template.
    pub template: TemplateChoice,
    /// Fields for the template's parameters.
    pub parameters: Vec<ParameterField>,
    /// The servers that can be the space's home.
    pub servers: Vec<ServerChoice>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct NewSpaceQuery {
    template: Option<String>,
    q: String,
    #[serde(flatten)]
    repository: RepositoryQuery,
}

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    query: Result<QueryParams<NewSpaceQuery>, Problem>,
) -> Response {
    let token = recent::<model::Template>(&app.replica, |_| true);
    match query.and_then(|QueryParams(query)| build(&app, &visitor, query)) {
        Ok((page, form)) => visitor
            .caller
            .answer(html_with_value(&page, "repository", &form), &token)
            .into_response(),
        Err(problem) => visitor.show_problem(problem),
    }
}

fn build(
    app: &App,
    visitor: &Visitor,
    query: NewSpaceQuery,
) -> Result<(NewSpacePage, RepositoryForm), Problem> {
    let caller = &visitor.caller;
    permissions::check(caller, Action::CreateSpace)?;
    let named = query.template.map(|key| find_template_of(app, caller, &key, Purpose::Reading));
    let named = named.transpose()?.map(|template| template.id());
    let (mut all, search) = (choices(app, caller), Search::new(&query.q));
    let is_offered = !query.repository.repo.is_empty()
        || all.iter().any(|(template, _)| !template.repositories.is_empty());
    let source = query.repository.source().and_then(|source| {
        source.map(|source| restrict(app, caller, &mut all, source)).transpose()
    });
    let refusal = source.as_ref().err().map(|problem| problem.detail.clone());
    all.retain(|_| refusal.is_none());
    let matches = |choice: &TemplateChoice| search.finds(&[&choice.name, &choice.description]);
    let chosen = all.iter().min_by_key(|(doc, choice)| (!matches(choice), Some(doc.id()) != named));
    let source = source.ok().flatten();
    let form = RepositoryForm {
        is_missing: source.is_none() && chosen.is_some_and(|(doc, _)| !doc.repositories.is_empty()),
        opens_editor: source.is_some() && editor::is_offered(app),
        is_offered,
        query: query.repository,
        refusal,
        chosen: chosen
            .zip(source)
            .map(|((doc, _), source)| ChosenRepository::new(app, caller, doc.id(), source)),
    };
    let chosen = chosen.map(|(doc, choice)| ChosenTemplate {
        template: choice.clone(),
        parameters: parameters(app, Some(doc), &BTreeMap::new()),
        servers: servers(app, doc, None),
    });
    let mut usage = Quota::of(app, caller.user).usage().into_iter();
    let spaces = usage.find(|usage| usage.resource == "spaces").unwrap_or_default();
    let page = NewSpacePage {
        chrome: visitor.chrome.clone(),
        templates: all.into_iter().map(|(_, choice)| choice).filter(matches).collect(),
        search: query.q,
        chosen,
        quota: Gauge { used: spaces.used.unwrap_or_default(), limit: spaces.limit },
    };
    Ok((page, form))
}

/// Keeps the templates that allow a repository, the best first, and names their spaces after it.
fn restrict(
    app: &App,
    caller: &Caller,
    all: &mut Vec<(Doc<model::Template>, TemplateChoice)>,
    source: Source,
) -> Result<Source, Problem> {
    let name = new_names::for_repository(app, caller, &source.url);
    let allowed =
        repository::templates(app, caller, &source.url).into_iter().filter_map(|template| {
            let (_, choice) = all.iter().find(|(other, _)| other.id() == template.id())?;
            Some((template, TemplateChoice { free_name: name.clone(), ..choice.clone() }))
        });
    *all = allowed.collect();
    if all.is_empty() { Err(repository::no_template(caller, &source.url)) } else { Ok(source) }
}

/// Returns the templates that the caller can create spaces from, those that the caller uses most
/// first.
pub(super) fn choices(app: &App, caller: &Caller) -> Vec<(Doc<model::Template>, TemplateChoice)> {
    let (mut templates, names) = template_names(app);
    templates.retain(|template| {
        caller.may(Permission::OwnSpaces)
            && !template.retired
            && permissions::may_use_template(caller, template)
    });
    let lookup = Lookup::new(app);
    let starts = median_starts(app);
    let own: BTreeMap<_, _> =
        Tally::read(&app.replica, |tally| tally.owned_by(caller.user).collect());
    let total: u64 = own.values().map(|owned| owned.spaces).sum();
    let choice = |template: &Doc<model::Template>| {
        // After the first few numbers, those above the number of the user's spaces are probably free.
        let numbers =
            (2..FIRST_NUMBERS).chain((FIRST_NUMBERS.max(total + 1)..).take(MAX_HIGH_NUMBERS));
        let numbered = numbers.map(|n| format!("{}-{n}", template.name));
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
            owned: own.get(&template.id()).map_or(0, |owned| owned.spaces as usize),
            free_name: free_name.unwrap_or_default(),
            needs_input: !template.repositories.is_empty()
                || parameters.values().any(|one| one.required && one.default.is_none()),
        }
    };
    let mut all: Vec<_> = templates.iter().map(|one| (one.clone(), choice(one))).collect();
    all.sort_by_key(|(_, choice)| (Reverse(choice.owned), choice.name.clone()));
    all
}

//! The pages of templates: the list, the editor, and what all tabs of a template share.

pub(super) mod about;
pub(super) mod history;
pub(super) mod spaces;

use std::collections::BTreeMap;

use axum::{
    extract::{FromRequestParts, State},
    http::request::Parts,
    response::{IntoResponse, Response},
};
use knot_core::{model::Template, names::Purpose, replica::Doc};
use serde::Deserialize;

use self::spaces::Member;
use super::{Visitor, conflict, starts::median_starts};
use crate::{
    access::{
        App, Lookup, Problem,
        lookup::{find_template_of, template_names},
        permissions::{self, Action},
    },
    api::{
        caller::{PathParam, QueryParams},
        causality::{document_token, recent},
        templates::{self, revisions},
        types::{self, Starter},
    },
    pages::{
        Chrome, FieldRow, Invalid, SavedTemplate, StartersPage, TemplateFilePage, TemplateRow,
        TemplatesPage, html,
    },
};

/// A visit to one of the tabs of a template.
pub(super) struct Tab {
    visitor: Visitor,
    template: Doc<Template>,
    shown: types::Template,
    /// The template's spaces that the visitor may see.
    members: Vec<Member>,
}

impl FromRequestParts<App> for Tab {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Response> {
        let visitor = Visitor::from_request_parts(parts, app).await?;
        let found = <PathParam>::from_request_parts(parts, app).await.and_then(|PathParam(key)| {
            find_template_of(app, &visitor.caller, &key, Purpose::Reading)
        });
        let template = match found {
            Ok(template) => template,
            Err(problem) => return Err(visitor.show_problem(problem)),
        };
        let mut spaces = Lookup::new(app).spaces_of(&visitor.caller);
        spaces.retain(|space| space.template == template.id());
        let members = spaces.into_iter().map(|space| Member::new(app, space)).collect();
        let shown = templates::show(app, &template, &template_names(app).1);
        Ok(Self { visitor, template, shown, members })
    }
}

impl Tab {
    fn render<P: askama::Template>(
        self,
        page: impl FnOnce(Chrome, SavedTemplate) -> P,
    ) -> Response {
        let page = html(&page(self.visitor.chrome, saved(self.shown, &self.members)));
        self.visitor.caller.answer(page, &document_token(&self.template)).into_response()
    }
}

pub(super) async fn list(State(app): State<App>, visitor: Visitor) -> Response {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for space in Lookup::new(&app).spaces_of(&visitor.caller) {
        members.entry(space.template).or_default().push(Member::new(&app, space));
    }
    let (mut templates, names) = template_names(&app);
    templates.retain(|template| permissions::may_use_template(&visitor.caller, template));
    templates.sort_by_key(|template| names.of(template.id().uuid()));
    let (starts, mut rows) = (median_starts(&app), Vec::new());
    for template in templates {
        let shown = templates::show(&app, &template, &names);
        let newest = revisions::newest(&app, &template).await;
        rows.push(TemplateRow {
            image: if shown.image.is_empty() { &shown.platform } else { &shown.image }.clone(),
            groups: shown.groups.clone(),
            ready_in: starts.get(&template.id()).copied().map(about::duration),
            last_change: newest.map(|revision| (revision.author, revision.time)),
            saved: saved(shown, &members.remove(&template.id()).unwrap_or_default()),
        });
    }
    let page = html(&TemplatesPage { chrome: visitor.chrome, templates: rows });
    visitor.caller.answer(page, &recent::<Template>(&app.replica, |_| true)).into_response()
}

#[derive(Deserialize)]
pub(super) struct New {
    starter: Option<String>,
}

pub(super) async fn new(visitor: Visitor, query: Result<QueryParams<New>, Problem>) -> Response {
    let name = match permissions::check(&visitor.caller, Action::WriteTemplate).and(query) {
        Ok(QueryParams(New { starter: Some(name) })) => name,
        Ok(_) => return html(&StartersPage { chrome: visitor.chrome, starters: Starter::ALL }),
        Err(problem) => return visitor.show_problem(problem),
    };
    let Some(Starter { file, .. }) = Starter::named(&name) else {
        return visitor.show_problem(Problem::not_found("starter", &name));
    };
    html(&TemplateFilePage { chrome: visitor.chrome, saved: None, source: file.to_owned() })
}

pub(super) async fn file(State(app): State<App>, tab: Tab) -> Response {
    match templates::source(&app, &tab.template) {
        Ok(source) => {
            tab.render(|chrome, saved| TemplateFilePage { chrome, saved: Some(saved), source })
        }
        Err(problem) => tab.visitor.show_problem(problem),
    }
}

fn saved(shown: types::Template, members: &[Member]) -> SavedTemplate {
    SavedTemplate {
        spaces: members.len(),
        running: members.iter().filter(|member| member.config.is_some()).count(),
        outdated: members.iter().filter(|member| member.is_outdated(&shown)).count(),
        id: shown.id,
        name: shown.name,
        description: shown.description,
        icon: shown.icon,
        heads: shown.heads,
        retired: shown.retired,
        invalid: shown.invalid.map(|invalid| Invalid {
            problems: invalid.problems.iter().map(ToString::to_string).collect(),
            used: invalid.used.as_deref().map(types::short).unwrap_or_default(),
        }),
        conflicts: shown.conflicts.into_iter().map(conflict).collect(),
    }
}

/// Returns the difference of a field as pages show it.
pub(super) fn field(difference: types::FieldDifference) -> FieldRow {
    FieldRow { lines: difference.lines(), field: difference.field }
}

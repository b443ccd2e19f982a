//! The pages of templates: the list, the file of a template, and its revisions.

use std::collections::BTreeMap;

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{model, names::Purpose, replica::Doc};
use serde::Deserialize;

use super::{Visitor, conflict};
use crate::{
    access::{
        App, Caller, Lookup, Problem,
        lookup::{find_template_of, template_names},
        permissions::{self, Action, SpaceAction},
    },
    api::{
        caller::{PathParam, QueryParams},
        causality::{document_token, recent},
        spaces::views::SpaceViews,
        templates, types,
    },
    pages::{
        FieldRow, HistoryPage, Invalid, OutdatedSpace, RevisionRow, SavedTemplate, TemplatePage,
        TemplateRow, TemplatesPage, html,
    },
};

/// The initial source of a new template.
const NEW_TEMPLATE: &str = "\
name: my-template
description: What it is for
platform: docker
image: debian:bookworm
";
/// Number of digits of a revision that pages show.
const SHORT_REVISION: usize = 12;

pub(super) async fn list(State(app): State<App>, visitor: Visitor) -> Response {
    let mut spaces_per_template: BTreeMap<String, usize> = BTreeMap::new();
    for space in Lookup::new(&app).all_spaces() {
        *spaces_per_template.entry(space.template.to_string()).or_default() += 1;
    }
    let mut rows: Vec<_> = templates::all(&app, &visitor.caller)
        .into_iter()
        .map(|template| TemplateRow {
            spaces: spaces_per_template.get(&template.id).copied().unwrap_or(0),
            conflicts: template.conflicts.len(),
            retired: template.retired,
            invalid: template.invalid.is_some(),
            groups: template.groups,
            id: template.id,
            name: template.name,
            description: template.description,
            icon: template.icon,
            platform: template.platform,
            image: template.image,
        })
        .collect();
    rows.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let may_edit = permissions::may_write_templates(&visitor.caller);
    let page = html(&TemplatesPage { chrome: visitor.chrome, templates: rows, may_edit });
    let token = recent::<model::Template>(&app.replica, |_| true);
    visitor.caller.answer(page, &token).into_response()
}

pub(super) async fn new(visitor: Visitor) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::WriteTemplate) {
        return visitor.show_problem(problem);
    }
    let source = NEW_TEMPLATE.to_owned();
    html(&TemplatePage { chrome: visitor.chrome, saved: None, source, may_edit: true })
}

pub(super) async fn file(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let found = find_template_of(&app, &visitor.caller, &key, Purpose::Reading)
        .and_then(|template| Ok((templates::source(&app, &template)?, template)));
    let (source, template) = match found {
        Ok(found) => found,
        Err(problem) => return visitor.show_problem(problem),
    };
    let saved = Some(saved(&app, &visitor.caller, &template));
    let may_edit = permissions::may_write_templates(&visitor.caller);
    let page = html(&TemplatePage { chrome: visitor.chrome, saved, source, may_edit });
    visitor.caller.answer(page, &document_token(&template)).into_response()
}

/// Returns what the page shows next to the file of a stored template.
fn saved(app: &App, caller: &Caller, template: &Doc<model::Template>) -> SavedTemplate {
    let lookup = Lookup::new(app);
    let views = SpaceViews::new(app, &lookup);
    let (mut running, mut outdated, mut to_update) = (0, 0, Vec::new());
    for space in lookup.all_spaces().iter().filter(|space| space.template == template.id()) {
        let shown = views.show(space);
        if shown.observed != types::Observed::Running {
            continue;
        }
        running += 1;
        outdated += usize::from(shown.update_available);
        if shown.update_available && permissions::may(caller, space, SpaceAction::Run) {
            let types::Space { id, name, owner, .. } = shown;
            to_update.push(OutdatedSpace { id, name, owner });
        }
    }
    to_update.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let shown = templates::show(app, template, &template_names(app).1);
    SavedTemplate {
        revision: shown.revision(),
        id: shown.id,
        name: shown.name,
        running,
        outdated,
        to_update,
        retired: shown.retired,
        invalid: shown.invalid.map(invalid),
        conflicts: shown.conflicts.into_iter().map(conflict).collect(),
    }
}

fn invalid(invalid: types::InvalidMerge) -> Invalid {
    let problem = |problem: types::InvalidField| format!("{}: {}", problem.field, problem.message);
    Invalid {
        problems: invalid.problems.into_iter().map(problem).collect(),
        used: invalid.used.map(|used| short(&used)).unwrap_or_default(),
    }
}

#[derive(Deserialize)]
pub(super) struct After {
    after: Option<String>,
}

pub(super) async fn history(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
    query: Result<QueryParams<After>, Problem>,
) -> Response {
    let result = match query {
        Ok(QueryParams(After { after })) => {
            templates::revisions::pages(&app, &visitor.caller, &key, after).await
        }
        Err(problem) => Err(problem),
    };
    let (template, revisions, next) = match result {
        Ok(page) => page,
        Err(problem) => return visitor.show_problem(problem),
    };
    let page = html(&HistoryPage {
        chrome: visitor.chrome,
        id: template.id().to_string(),
        name: template_names(&app).1.of(template.id().uuid()).unwrap_or_default().to_owned(),
        revisions: revisions.into_iter().map(revision).collect(),
        next: next.unwrap_or_default(),
        may_edit: permissions::may_write_templates(&visitor.caller),
        retired: template.retired,
    });
    visitor.caller.answer(page, &document_token(&template)).into_response()
}

fn revision(
    (revision, fields): (types::TemplateRevision, Vec<types::FieldDifference>),
) -> RevisionRow {
    RevisionRow {
        short: short(&revision.id),
        id: revision.id,
        author: revision.author,
        time: revision.time,
        fields: fields.into_iter().map(field).collect(),
        used: revision.used_for_invalid,
    }
}

/// Returns the difference of a field as pages show it.
pub(super) fn field(difference: types::FieldDifference) -> FieldRow {
    let side = |sign: &str, value: Option<String>| value.map(|value| format!("{sign}{value}"));
    let lines = match difference.text {
        Some(text) => text.lines().map(str::to_owned).collect(),
        None => {
            [side("-", difference.from), side("+", difference.to)].into_iter().flatten().collect()
        }
    };
    FieldRow { field: difference.field, lines }
}

fn short(revision: &str) -> String {
    revision.chars().take(SHORT_REVISION).collect()
}

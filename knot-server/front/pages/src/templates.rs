//! The pages of templates: the list, the starters, and the tabs of one template.

pub(super) mod about;
pub(super) mod deploy_keys;
pub(super) mod history;
pub(super) mod spaces;

use std::any::Any;

use askama::Template;
use axum::{
    extract::{FromRequestParts, State},
    http::request::Parts,
    response::{IntoResponse, Response},
};
use knot_api::Starter;
use knot_core::{model, names::Purpose, replica::Doc};
use knot_server_http::{
    html::{html, html_with_value, html_with_values},
    http::{
        causality::{document_token, recent},
        extract::{PathParam, QueryParams},
    },
};
use knot_server_rules::templates::texts;
use knot_server_state::{
    access::{
        lookup::{find_template_of, template_names},
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::templates::{self, revisions};
use serde::Deserialize;

use self::{history::MAX_TITLE_VALUE, spaces::Members};
use super::{Chrome, Conflict, conflicts::conflict, starts::median_starts, visitor::Visitor};

/// `/templates`: the templates that the user may see.
#[derive(Template)]
#[template(path = "templates.html")]
pub struct TemplatesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The templates, sorted by name.
    pub templates: Vec<TemplateRow>,
}

/// A template in the list.
#[derive(Clone, Debug)]
pub struct TemplateRow {
    /// The template.
    pub saved: SavedTemplate,
    /// The image, or the platform if it uses none.
    pub image: String,
    /// The groups that the template is restricted to.
    pub groups: Vec<String>,
    /// The median duration of recent starts.
    pub ready_in: Option<String>,
    /// The author and the time of the newest revision.
    pub last_change: Option<(String, String)>,
}

/// The facts that all pages show about a template. It counts only spaces that the user may see.
#[derive(Clone, Debug)]
pub struct SavedTemplate {
    /// The template's id.
    pub id: String,
    /// The template's name.
    pub name: String,
    /// The template's description; may be empty.
    pub description: String,
    /// The name of the template's icon.
    pub icon: String,
    /// The newest revisions.
    pub heads: Vec<String>,
    /// Number of spaces that use the template.
    pub spaces: usize,
    /// Number of running spaces.
    pub running: usize,
    /// Number of running spaces with an older revision.
    pub outdated: usize,
    /// Whether the template is retired: it accepts no new spaces.
    pub retired: bool,
    /// Why concurrent edits have made the template invalid.
    pub invalid: Option<Invalid>,
    /// Fields with conflicts.
    pub conflicts: Vec<Conflict>,
}

/// The state of a template that concurrent edits have made invalid.
#[derive(Clone, Debug)]
pub struct Invalid {
    /// The violated rules, one per line.
    pub problems: Vec<String>,
    /// The revision that starts use instead; empty if unknown.
    pub used: String,
}

/// `/templates/new`: the files that a new template can start from.
#[derive(Template)]
#[template(path = "template_starters.html")]
pub struct StartersPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The starters.
    pub starters: &'static [Starter],
}

/// `/templates/{id}/file` and `/templates/new?starter=…`: the template file, to view and edit.
#[derive(Template)]
#[template(path = "template_file.html")]
pub struct TemplateFilePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The stored template; `None` for a new one.
    pub saved: Option<SavedTemplate>,
    /// The template file, in YAML.
    pub source: String,
}

/// A field that a revision changed.
#[derive(Clone, Debug)]
pub struct FieldRow {
    /// Name of the field.
    pub field: String,
    /// The difference, as lines that start with `-` or `+`.
    pub lines: Vec<String>,
}

impl FieldRow {
    /// Returns the new value, if it fits into a title.
    fn short_value(&self) -> Option<&str> {
        let value = self.lines.last()?.strip_prefix('+')?;
        (self.lines.len() <= 2 && value.len() <= MAX_TITLE_VALUE).then_some(value)
    }

    /// Returns the sign and the text of each line. The sign `@` stands for lines that are left out.
    fn signed(&self) -> impl Iterator<Item = (&str, &str)> {
        let is_at_top = |line: &str| matches!(line.split([' ', ',']).nth(1), Some("-0" | "-1"));
        let lines =
            self.lines.iter().filter(move |line| !(line.starts_with('@') && is_at_top(line)));
        lines.filter_map(|line| line.split_at_checked(1))
    }
}

/// A visit to one of the tabs of a template.
pub(super) struct Tab {
    visitor: Visitor,
    template: Doc<model::Template>,
    shown: knot_api::Template,
    /// The template's spaces that the visitor may see.
    members: Members,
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
        let members =
            Members::of_all(app, &visitor.caller).remove(&template.id()).unwrap_or_default();
        let mut shown = templates::show(app, &template, &template_names(app).1);
        texts::propose(app, &template, &mut shown.conflicts).await;
        Ok(Self { visitor, template, shown, members })
    }
}

impl Tab {
    fn render<P: Template>(self, page: impl FnOnce(Chrome, SavedTemplate) -> P) -> Response {
        self.render_with(&[], page)
    }

    /// Like [`Self::render`], with values that the page reads by `askama::get_value`.
    fn render_with<P: Template>(
        self,
        values: &[(&str, &dyn Any)],
        page: impl FnOnce(Chrome, SavedTemplate) -> P,
    ) -> Response {
        let page = page(self.visitor.chrome, saved(self.shown, &self.members));
        let page = html_with_values(&page, values);
        self.visitor.caller.answer(page, &document_token(&self.template)).into_response()
    }
}

pub(super) async fn list(State(app): State<App>, visitor: Visitor) -> Response {
    let mut members = Members::of_all(&app, &visitor.caller);
    let (mut templates, names) = template_names(&app);
    templates.retain(|template| permissions::may_use_template(&visitor.caller, template));
    templates.sort_by_key(|template| names.of(template.id().uuid()));
    let (starts, mut rows) = (median_starts(&app), Vec::new());
    for template in templates {
        let shown = templates::show(&app, &template, &names);
        let newest = revisions::newest(&app, &template).await;
        rows.push(TemplateRow {
            image: if shown.image.is_empty() { &shown.platform } else { &shown.image }.clone(),
            groups: match shown.everybody || !shown.groups.is_empty() {
                true => shown.groups.clone(),
                false => vec![knot_api::Template::AUTHORS_ONLY.to_owned()],
            },
            ready_in: starts.get(&template.id()).copied().map(about::duration),
            last_change: newest.map(|revision| (revision.author, revision.time)),
            saved: saved(shown, &members.remove(&template.id()).unwrap_or_default()),
        });
    }
    let may_set_policy = permissions::check(&visitor.caller, Action::HostPolicy).is_ok();
    let page = TemplatesPage { chrome: visitor.chrome, templates: rows };
    let page = html_with_value(&page, "may_set_policy", &may_set_policy);
    visitor.caller.answer(page, &recent::<model::Template>(&app.replica, |_| true)).into_response()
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

fn saved(shown: knot_api::Template, members: &Members) -> SavedTemplate {
    SavedTemplate {
        spaces: members.spaces,
        running: members.running.values().sum(),
        outdated: members.outdated(&shown),
        id: shown.id,
        name: shown.name,
        description: shown.description,
        icon: shown.icon,
        heads: shown.heads,
        retired: shown.retired,
        invalid: shown.invalid.map(|invalid| Invalid {
            problems: invalid.problems.iter().map(ToString::to_string).collect(),
            used: invalid.used.as_deref().map(knot_api::short).unwrap_or_default(),
        }),
        conflicts: shown.conflicts.into_iter().map(conflict).collect(),
    }
}

/// Returns the difference of a field as pages show it.
pub(super) fn field(difference: knot_api::FieldDifference) -> FieldRow {
    FieldRow { lines: difference.lines(), field: difference.field }
}

//! The first page of a template: its read-me, its main settings and the rolling update.

use std::time::Duration;

use askama::Template;
use axum::{extract::State, response::Response};
use knot_api::{TemplateParameter, size};
use knot_server_state::app::App;

use super::{
    SavedTemplate, Tab,
    history::{self, RevisionRow},
    spaces::{self, TemplateSpace},
};
use crate::{Chrome, Markdown, starts::median_starts};

/// How many revisions the page shows.
const LAST_REVISIONS: usize = 3;

pub(crate) async fn page(State(app): State<App>, tab: Tab) -> Response {
    let revisions = match history::rows(&app, &tab, None, LAST_REVISIONS).await {
        Ok((revisions, _)) => revisions,
        Err(problem) => return tab.visitor.show_problem(problem),
    };
    let (readme, parameters) = (Markdown(tab.shown.readme.clone()), tab.shown.parameters.clone());
    let (facts, to_update) = (facts(&app, &tab), spaces::to_update(&app, &tab));
    tab.render(|chrome, saved| TemplatePage {
        chrome,
        saved,
        readme,
        facts,
        parameters,
        to_update,
        revisions,
    })
}

fn facts(app: &App, Tab { template, shown, .. }: &Tab) -> Vec<(&'static str, String)> {
    let after = |seconds: Option<u64>, what: &str| {
        seconds.map(|seconds| format!("after {} {what}", duration(Duration::from_secs(seconds))))
    };
    let stops = [
        after(template.idle_timeout, "without use"),
        after(template.max_uptime, "of running"),
        (!template.schedule.is_empty()).then(|| "on a schedule".to_owned()),
    ];
    let limits = [shown.cpus.map(|cpus| format!("{cpus} CPU")), shown.memory.map(size)];
    let yes = |is_on: bool| if is_on { "yes" } else { "" }.to_owned();
    let facts = [
        ("Platform", shown.platform.clone()),
        ("Image", shown.image.clone()),
        ("Ready in", list(median_starts(app).remove(&template.id()).map(duration))),
        ("Limits", list(limits.into_iter().flatten())),
        ("Ports", list(template.ports.keys().cloned())),
        ("Volumes", list(template.volumes.values().cloned())),
        ("Services", list(shown.services.iter().map(|(name, image)| format!("{name} ({image})")))),
        ("Repositories", shown.repositories.join(", ")),
        ("Dev containers", yes(shown.devcontainer)),
        ("Runtime", template.runtime.clone()),
        ("Keeps all files", yes(shown.persists_all)),
        ("Docker inside", yes(shown.allow_docker)),
        ("Privileged", yes(shown.privileged)),
        ("Stops", list(stops.into_iter().flatten())),
        (
            "Is deleted",
            list(
                [
                    after(template.max_ttl, "at the latest"),
                    after(template.delete_after, "without a start"),
                ]
                .into_iter()
                .flatten(),
            ),
        ),
        ("Connects to", shown.outgoing_text().unwrap_or_default()),
        ("For", shown.audience()),
        ("Zones", shown.zones.join(", ")),
    ];
    facts.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().collect::<Vec<_>>().join(", ")
}

/// Formats a duration in one unit, such as `9 s` or `2 h`.
pub(super) fn duration(duration: Duration) -> String {
    match duration.as_secs().max(1) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds if seconds.is_multiple_of(3_600) => format!("{} h", seconds / 3_600),
        seconds => format!("{} min", seconds / 60),
    }
}

/// `/templates/{id}`: the read-me, the main settings and the rolling update.
#[derive(Template)]
#[template(path = "template.html")]
pub struct TemplatePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The template.
    pub saved: SavedTemplate,
    /// Instructions for users; may be empty.
    pub readme: Markdown,
    /// The main settings, each with its label.
    pub facts: Vec<(&'static str, String)>,
    /// The values that users set for each space.
    pub parameters: Vec<TemplateParameter>,
    /// The first outdated spaces that the user may restart, in the order of the update.
    pub to_update: Vec<TemplateSpace>,
    /// The last revisions, newest first.
    pub revisions: Vec<RevisionRow>,
}

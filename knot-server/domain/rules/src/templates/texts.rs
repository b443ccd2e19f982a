//! Scripts, jobs and read-mes, whose concurrent edits merge by line if the result is valid.

use knot_api::Conflict;
use knot_core::{
    model::Template,
    replica::Doc,
    schema::{Field, Scalar},
};
use knot_server_state::{app::App, problem::Problem};
use knot_templates::{rules::Violation, template_file::MAX_README_LEN, validity};

use super::{job_violation, violations_here};
use crate::merge::{Base, Writes, merged, text};

/// Merges the texts of an edit with those that were saved since its base.
///
/// # Errors
/// A field clashes. So does a text whose versions are valid, but not their merge.
pub(super) async fn merge(
    app: &App,
    template: &Doc<Template>,
    mut base: Base,
    changes: &mut Writes,
) -> Result<(), Problem> {
    let mut invalid = None;
    for (key, text) in base.merged_texts(template, changes) {
        let mut violation = violation(app, template, changes, key, &text);
        if violation.is_none() && key == Template::job.key() {
            violation = job_violation(app, &with(template, changes, key, &text)).await;
        }
        if violation.is_none() {
            base.advance(template, key);
            changes.insert(key.to_owned(), Scalar::Text(text));
        }
        invalid = invalid.or(violation);
    }
    base.check(app, template, changes).await.map_err(|mut problem| {
        if let Some(violation) = invalid {
            problem.detail += &format!(", because both edits together are invalid: {violation}");
        }
        problem
    })
}

/// Adds a proposal to each conflict of a text whose values merge into a valid one. This reads the
/// history, so lists leave it out.
pub async fn propose(app: &App, template: &Doc<Template>, conflicts: &mut [Conflict]) {
    for conflict in conflicts {
        let Some(key) = text::key(&conflict.field) else { continue };
        let proposal = app.replica.propose(template.id(), Field::new(key)).await;
        // If the history has moved on, the proposal may lack or contain another value.
        let is_current =
            app.replica.get(template.id()).is_some_and(|now| now.heads() == template.heads());
        conflict.proposal = proposal.ok().flatten().filter(|text| {
            is_current && violation(app, template, &Writes::new(), key, text).is_none()
        });
    }
}

/// Returns the rules that a template breaks, as far as this server can tell without an engine.
pub(super) fn violations(app: &App, template: &Template) -> Vec<Violation> {
    let too_long = (template.readme.len() > MAX_README_LEN).then(|| Violation {
        field: Template::readme.key().to_owned(),
        message: format!("the value is too long: write at most {MAX_README_LEN} bytes"),
    });
    [validity::violations(template), violations_here(app, template), Vec::from_iter(too_long)]
        .concat()
}

/// Returns a violation that a template gets if `key` has this text in addition to some changes.
fn violation(
    app: &App,
    template: &Doc<Template>,
    changes: &Writes,
    key: &str,
    text: &str,
) -> Option<Violation> {
    let known = violations(app, &merged(template.fields(), changes.clone()));
    let mut all = violations(app, &with(template, changes, key, text)).into_iter();
    all.find(|violation| !known.contains(violation))
}

fn with(template: &Doc<Template>, changes: &Writes, key: &str, text: &str) -> Template {
    let mut changes = changes.clone();
    changes.insert(key.to_owned(), Scalar::Text(text.to_owned()));
    merged(template.fields(), changes)
}

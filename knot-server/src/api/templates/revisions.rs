//! The history of a template: listing, comparing and restoring revisions, and retiring the
//! template.

use std::collections::BTreeSet;

use axum::{Json, extract::State};
use knot_api::{
    AppliedTemplate, FieldDifference, RetireTemplate, RevertTemplate, TemplateDifference,
    TemplateRevision, TemplateRevisions,
};
use knot_core::{
    doc::history::{Change, History},
    id::ChangeHash,
    model::Template,
    names::Purpose,
    replica::Doc,
    schema::Scalar,
};
use serde::Deserialize;

use super::{applied, diff};
use crate::{
    access::{Caller, lookup::find_template_of},
    app::App,
    display::{SEALED, author, is_sealed},
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::{PathParam, QueryParams},
    },
    merge::{Writes, merged, with_history},
    problem::Problem,
    template_file::notation,
    templates::revisions::{self, find, state, unknown},
};

/// The default and the maximum number of revisions in a response.
const PAGE_LIMITS: (usize, usize) = (50, 500);
/// Values with more lines or bytes are compared line by line.
const MAX_INLINE: (usize, usize) = (1, 120);

#[derive(Deserialize)]
pub(crate) struct Page {
    after: Option<String>,
    limit: Option<usize>,
}

#[derive(Deserialize)]
pub(crate) struct Between {
    from: Option<String>,
    to: Option<String>,
}

/// Lists the revisions of a template: who changed what, and when.
///
/// A revision comes before those that it is based on.
#[utoipa::path(
    get, path = "/templates/{template}/revisions", tag = "templates",
    responses((status = 200, body = TemplateRevisions)),
    params(
        ("template" = String, Path, description = "The template's name or id."),
        ("after" = Option<String>, Query, description = "The last revision of the previous page."),
        ("limit" = Option<usize>, Query, description = "Maximum number of revisions: 50 by \
                                                        default, up to 500."),
    )
)]
pub(crate) async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(Page { after, limit }): QueryParams<Page>,
) -> Result<WithToken<Json<TemplateRevisions>>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let limit = limit.unwrap_or(PAGE_LIMITS.0).clamp(1, PAGE_LIMITS.1);
    let (changes, next) = with_history(&app, template.id().into(), move |history| {
        page(history, after.as_deref(), limit)
    })
    .await?;
    let fallback = app.validations.of(&template).fallback;
    let revisions = changes.iter().map(|change| show(&app, change, fallback)).collect();
    Ok(caller.answer(Json(TemplateRevisions { revisions, next }), &document_token(&template)))
}

/// Compares two revisions of a template, field by field.
///
/// `to` defaults to the current state, and `from` to the revisions that `to` is based on.
#[utoipa::path(
    get, path = "/templates/{template}/diff", tag = "templates",
    responses((status = 200, body = TemplateDifference)),
    params(
        ("template" = String, Path, description = "The template's name or id."),
        ("from" = Option<String>, Query, description = "The older revision, or its first digits."),
        ("to" = Option<String>, Query, description = "The newer revision, or its first digits."),
    )
)]
pub(crate) async fn difference(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(Between { from, to }): QueryParams<Between>,
) -> Result<WithToken<Json<TemplateDifference>>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let now = template.heads().to_vec();
    let work = move |history: &History| {
        let to = match to {
            Some(text) => vec![find(history, &text)?],
            None => now,
        };
        let from = match from {
            Some(text) => vec![find(history, &text)?],
            None => parents(history, &to),
        };
        let (old, new) = (state(history, &from)?, state(history, &to)?);
        let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
        let fields = keys.into_iter().filter(|key| old.get(*key) != new.get(*key));
        let fields = fields.map(|key| compare(key, old.get(key), new.get(key)));
        let fields = fields.filter(|field| field.from != field.to).collect();
        let hex = |hashes: &[ChangeHash]| hashes.iter().map(ChangeHash::to_string).collect();
        Ok(TemplateDifference { from: hex(&from), to: hex(&to), fields })
    };
    let difference = with_history(&app, template.id().into(), work).await?;
    Ok(caller.answer(Json(difference), &document_token(&template)))
}

/// Restores an earlier revision of a template, as a new revision. Requires admin rights.
///
/// The template keeps its current name.
#[utoipa::path(
    post, path = "/templates/{template}/revert", tag = "templates", request_body = RevertTemplate,
    responses((status = 200, body = AppliedTemplate)),
    params(("template" = String, Path, description = "The template's name or id."))
)]
pub(crate) async fn revert(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<RevertTemplate>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, revisions::revert(&app, &caller, &key, wanted).await?)
}

/// A revision with what it changed, in the notation of template files.
pub(crate) struct Described {
    pub(crate) revision: TemplateRevision,
    pub(crate) fields: Vec<FieldDifference>,
    /// The config hash of the template in this revision.
    pub(crate) config_hash: String,
}

/// Returns one page of a template's history, and the revision after which the next page begins.
pub(crate) async fn described(
    app: &App,
    template: &Doc<Template>,
    after: Option<String>,
    limit: usize,
) -> Result<(Vec<Described>, Option<String>), Problem> {
    let (shared, fallback) = (app.clone(), app.validations.of(template).fallback);
    let work = move |history: &History| {
        let (changes, next) = page(history, after.as_deref(), limit)?;
        let described = changes.into_iter().map(|change| {
            let old = state(history, &change.parents)?;
            let revision = show(&shared, &change, fallback);
            let writes: Writes = change.fields.into_iter().collect();
            let fields = writes.iter().map(|(key, new)| compare_as_file(key, old.get(key), new));
            let fields = fields.filter(|field| field.from != field.to).collect();
            let config_hash = merged::<Template>(&old, writes).config_hash();
            Ok(Described { revision, fields, config_hash })
        });
        Ok((described.collect::<Result<_, Problem>>()?, next))
    };
    with_history(app, template.id().into(), work).await
}

/// Returns the newest revision of a template, if its history can be read.
pub(crate) async fn newest(app: &App, template: &Doc<Template>) -> Option<TemplateRevision> {
    let read = with_history(app, template.id().into(), |history| page(history, None, 1));
    Some(show(app, read.await.ok()?.0.first()?, None))
}

/// Like [`compare`], with the names and units of template files.
fn compare_as_file(key: &str, old: Option<&Scalar>, new: &Scalar) -> FieldDifference {
    let shown = |value: &Scalar| match value {
        Scalar::Text(text) if is_sealed(text) => value.clone(),
        _ => Scalar::Text(notation::text(key, value).trim_matches('\n').to_owned()),
    };
    compare(&notation::label(key), old.map(shown).as_ref(), Some(&shown(new)))
}

/// Returns a page of changes, and the `after` of the next page.
fn page(
    history: &History,
    after: Option<&str>,
    limit: usize,
) -> Result<(Vec<Change>, Option<String>), Problem> {
    let after = after.map(|digits| find(history, digits)).transpose()?;
    let mut changes = history.page(after, limit + 1).map_err(unknown)?;
    let more = changes.len() > limit;
    changes.truncate(limit);
    let next = changes.last().filter(|_| more).map(|last| last.hash.to_string());
    Ok((changes, next))
}

/// Returns the changes that a set of changes is based on, without those in the set.
fn parents(history: &History, of: &[ChangeHash]) -> Vec<ChangeHash> {
    let changes = of.iter().filter_map(|hash| history.change(hash));
    let parents: BTreeSet<_> = changes.flat_map(|change| change.parents).collect();
    parents.into_iter().filter(|parent| !of.contains(parent)).collect()
}

fn show(app: &App, change: &Change, fallback: Option<ChangeHash>) -> TemplateRevision {
    let mut fields: Vec<_> = change.fields.iter().map(|(key, _)| key.clone()).collect();
    fields.sort_unstable();
    fields.dedup();
    TemplateRevision {
        id: change.hash.to_string(),
        author: author(app, change.author),
        time: change.time.to_string(),
        fields,
        parents: change.parents.iter().map(ChangeHash::to_string).collect(),
        used_for_invalid: fallback == Some(change.hash),
    }
}

/// Returns how two values of a field differ. Secrets are only called sealed.
pub(in crate::api) fn compare(
    key: &str,
    old: Option<&Scalar>,
    new: Option<&Scalar>,
) -> FieldDifference {
    let text = |scalar: Option<&Scalar>| match scalar {
        None | Some(Scalar::Null) => None,
        Some(Scalar::Bool(value)) => Some(value.to_string()),
        Some(Scalar::Int(value)) => Some(value.to_string()),
        Some(Scalar::Text(text)) if is_sealed(text) => Some(SEALED.to_owned()),
        // A field that was never written reads as an empty string.
        Some(Scalar::Text(text)) => Some(text.clone()).filter(|text| !text.is_empty()),
    };
    let (from, mut to) = (text(old), text(new));
    if from == to && old != new && to.as_deref() == Some(SEALED) {
        to = Some(format!("{SEALED} (changed)"));
    }
    let long = |text: &Option<String>| {
        text.as_ref()
            .is_some_and(|text| text.lines().count() > MAX_INLINE.0 || text.len() > MAX_INLINE.1)
    };
    let text = (long(&from) || long(&to)).then(|| {
        diff::diff(from.as_deref().unwrap_or_default(), to.as_deref().unwrap_or_default())
    });
    FieldDifference { field: key.to_owned(), from, to, text }
}

/// Retires a template, or ends its retirement. Requires admin rights.
///
/// A retired template allows no new spaces. Existing spaces are not affected.
#[utoipa::path(
    put, path = "/templates/{template}/retired", tag = "templates",
    request_body = RetireTemplate,
    responses((status = 200, body = AppliedTemplate)),
    params(("template" = String, Path, description = "The template's name or id."))
)]
pub(crate) async fn retire(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<RetireTemplate>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, revisions::retire(&app, &caller, &key, wanted).await?)
}

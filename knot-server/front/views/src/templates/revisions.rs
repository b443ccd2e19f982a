//! The revisions of a template, and what each one has changed.

use std::collections::BTreeSet;

use knot_api::{FieldDifference, TemplateRevision};
use knot_core::{
    doc::history::{Change, History},
    id::ChangeHash,
    model::Template,
    replica::Doc,
    schema::Scalar,
};
use knot_server_rules::{
    merge::{Writes, merged, with_history},
    templates::revisions::{find, state, unknown},
};
use knot_server_state::{app::App, display::author, problem::Problem};
use knot_templates::template_file::notation::{self, SEALED, is_sealed};

use crate::line_diff;

/// Values with more lines or bytes are compared line by line.
const MAX_INLINE: (usize, usize) = (1, 120);

/// A revision with what it changed, in the notation of template files.
pub struct Described {
    /// The revision.
    pub revision: TemplateRevision,
    /// The fields that it has changed.
    pub fields: Vec<FieldDifference>,
    /// The config hash of the template in this revision.
    pub config_hash: String,
}

/// Returns one page of a template's history, and the revision after which the next page begins.
pub async fn described(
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
pub async fn newest(app: &App, template: &Doc<Template>) -> Option<TemplateRevision> {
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
pub fn page(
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
pub fn parents(history: &History, of: &[ChangeHash]) -> Vec<ChangeHash> {
    let changes = of.iter().filter_map(|hash| history.change(hash));
    let parents: BTreeSet<_> = changes.flat_map(|change| change.parents).collect();
    parents.into_iter().filter(|parent| !of.contains(parent)).collect()
}

/// Returns a change in the API's form.
pub fn show(app: &App, change: &Change, fallback: Option<ChangeHash>) -> TemplateRevision {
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
pub fn compare(key: &str, old: Option<&Scalar>, new: Option<&Scalar>) -> FieldDifference {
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
        line_diff::diff(from.as_deref().unwrap_or_default(), to.as_deref().unwrap_or_default())
    });
    FieldDifference { field: key.to_owned(), from, to, text }
}

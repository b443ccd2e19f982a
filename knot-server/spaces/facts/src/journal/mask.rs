//! The masks for all that a review shows. They depend on no right, because a space keeps what it was given.
//! No token can read the result, and so none can test its guesses with it.

use std::collections::BTreeSet;

use knot_core::{
    id::DocId,
    model::{Secret, SecretKind, Space, Template, Variable},
    replica::{Doc, Replica},
    schema::{Entity, FieldValue as _, Fields, Scalar},
    secrets::{Keyring, Sealed, SecretLocation},
};
use knot_templates::render;
use tokio::task::spawn_blocking;

use super::line;
use crate::{
    mask::Mask,
    resolved_template::secret_values,
    secrets::{Holder, ever_given},
};

/// Returns the mask for the present values of a space's secrets.
pub(super) fn present(keyring: &Keyring, space: &Doc<Space>) -> Mask {
    present_with(keyring, space, &ever_given(keyring.replica(), space))
}

fn present_with(keyring: &Keyring, space: &Doc<Space>, secrets: &[Doc<Secret>]) -> Mask {
    let (replica, mut mask) = (keyring.replica(), Mask::default());
    let template = template(replica, space);
    let variables = template.iter().flat_map(|template| render::variables(template).into_keys());
    for (doc, fields) in holders(replica, space, secrets, &variables.collect()) {
        add_sealed(&mut mask, keyring, doc, fields);
    }
    // The default of a secret parameter is not sealed.
    for value in template.iter().flat_map(|template| secret_values(keyring, space, template)) {
        add(&mut mask, &value);
    }
    mask
}

/// Returns the mask for a review. The files and the environment of a space can also have values that were replaced
/// since, and those of variables that its template no longer names.
pub async fn review_mask(keyring: &Keyring, space: &Doc<Space>) -> Mask {
    past_and_present(keyring, space, &ever_given(keyring.replica(), space)).await
}

/// Like [`review_mask`], for the text of git. It spares the owner's variables that a confined space does not get: many
/// have values such as `postgres`, which would hide ordinary code.
pub async fn diff_mask(keyring: &Keyring, space: &Doc<Space>) -> Mask {
    let replica = keyring.replica();
    let mut secrets = ever_given(replica, space);
    let token = space.confined_to.and_then(|id| replica.get(id).or_else(|| replica.deleted(id)));
    if let Some(token) = token {
        secrets.retain(|secret| {
            secret.secret_kind != Some(SecretKind::Variable)
                || !matches!(Holder::of(secret), Some(Holder::User(_)))
                || token.secrets.contains(&secret.id())
        });
    }
    past_and_present(keyring, space, &secrets).await
}

async fn past_and_present(keyring: &Keyring, space: &Doc<Space>, secrets: &[Doc<Secret>]) -> Mask {
    let (replica, mut mask) = (keyring.replica(), present_with(keyring, space, secrets));
    let mut variables = BTreeSet::new();
    for (_, value) in ever_written(replica, space.template.into()).await {
        let Scalar::Text(text) = value else { continue };
        let names = render::names_in(&text).into_iter();
        variables.extend(names.filter_map(|name| Some(name.strip_prefix("var.")?.to_owned())));
    }
    for (doc, _) in holders(replica, space, secrets, &variables) {
        add_sealed(&mut mask, keyring, doc, ever_written(replica, doc).await);
    }
    mask
}

fn template(replica: &Replica, space: &Space) -> Option<Doc<Template>> {
    replica.get(space.template).or_else(|| replica.deleted(space.template))
}

/// Returns the documents whose sealed values a space may have: itself, for its parameters, its secrets, and the
/// variables with these names, in any zone.
fn holders(
    replica: &Replica,
    space: &Doc<Space>,
    secrets: &[Doc<Secret>],
    names: &BTreeSet<String>,
) -> Vec<(DocId, Fields)> {
    fn holder<E: Entity>(doc: &Doc<E>) -> (DocId, Fields) {
        (doc.id().into(), doc.fields().clone())
    }
    let mut variables = replica.all_deleted::<Variable>();
    variables.extend(replica.list::<Variable>().iter().cloned());
    let mut all = vec![holder(space)];
    all.extend(secrets.iter().map(holder));
    all.extend(variables.iter().filter(|one| names.contains(&one.name)).map(holder));
    all
}

/// Returns each value in the history of a document, with its key.
async fn ever_written(replica: &Replica, doc: DocId) -> Vec<(String, Scalar)> {
    let Ok(history) = replica.history(doc).await else { return Vec::new() };
    let changes = spawn_blocking(move || history.page(None, usize::MAX).unwrap_or_default());
    changes.await.into_iter().flatten().flat_map(|change| change.fields).collect()
}

fn add_sealed(
    mask: &mut Mask,
    keyring: &Keyring,
    doc: DocId,
    values: impl IntoIterator<Item = (String, Scalar)>,
) {
    for (field, value) in values {
        if let Some(sealed) = Sealed::from_scalar(&value)
            && let Ok(opened) = keyring.open(SecretLocation { doc, field: &field }, &sealed)
        {
            add(mask, opened.expose_text().unwrap_or_default());
        }
    }
}

fn add(mask: &mut Mask, value: &str) {
    for part in value.lines() {
        mask.add_whole(part);
        mask.add_whole(&line::escape(part));
        mask.add_whole(&as_in_a_path(part));
    }
}

/// Returns text as git's diff prints it within the name of a file.
fn as_in_a_path(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        '\x07' => r"\a".to_owned(),
        '\x08' => r"\b".to_owned(),
        '\t' => r"\t".to_owned(),
        '\x0b' => r"\v".to_owned(),
        '\x0c' => r"\f".to_owned(),
        '\r' => r"\r".to_owned(),
        _ if c.is_ascii_control() => format!("\\{:03o}", u32::from(c)),
        _ => c.to_string(),
    };
    text.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_hidden_in_a_name_that_git_quotes() {
        let mut mask = Mask::default();
        add(&mut mask, "it's\t\"é\"\\\x1b!");
        assert_eq!(mask.text(r#"+++ "b/it's\t\"é\"\\\033!""#), r#"+++ "b/***""#);
    }
}

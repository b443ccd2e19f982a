//! The mask for all that a review shows. It depends on no right, because a space keeps what it was given.
//! No token can read the result, and so none can test its guesses with it.

use knot_core::{
    id::Id,
    model::{Secret, Space},
    replica::Doc,
    schema::FieldValue as _,
    secrets::{Keyring, Sealed},
};

use super::line;
use crate::{mask::Mask, resolved_template::secret_values, secrets::ever_given};

/// How many of a secret's latest changes are searched for earlier values.
const MAX_CHANGES: usize = 100;

/// Returns the mask for what a space does now.
pub(super) fn of(keyring: &Keyring, space: &Doc<Space>) -> Mask {
    of_secrets(keyring, space, &ever_given(keyring.replica(), space))
}

fn of_secrets(keyring: &Keyring, space: &Doc<Space>, secrets: &[Doc<Secret>]) -> Mask {
    let mut mask = Mask::default();
    for secret in secrets {
        add_sealed(&mut mask, keyring, secret.id(), &secret.value);
    }
    if let Some(template) = keyring.replica().get(space.template) {
        secret_values(keyring, space, &template).into_iter().for_each(|one| add(&mut mask, &one));
    }
    mask
}

/// Replaces the secrets in text from the files of a space. These can also have values that were replaced since.
pub async fn masked(keyring: &Keyring, space: &Doc<Space>, output: &[u8]) -> String {
    let replica = keyring.replica();
    let secrets = ever_given(replica, space);
    let mut mask = of_secrets(keyring, space, &secrets);
    for secret in secrets {
        let Ok(history) = replica.history(secret.id()).await else { continue };
        let changes = history.page(None, MAX_CHANGES).unwrap_or_default();
        for (key, value) in changes.iter().flat_map(|change| &change.fields) {
            if key == Secret::value.key()
                && let Some(sealed) = Sealed::from_scalar(value)
            {
                add_sealed(&mut mask, keyring, secret.id(), &sealed);
            }
        }
    }
    mask.text(&String::from_utf8_lossy(output))
}

fn add_sealed(mask: &mut Mask, keyring: &Keyring, secret: Id<Secret>, sealed: &Sealed) {
    if let Ok(opened) = keyring.open(Secret::location(secret), sealed) {
        add(mask, opened.expose_text().unwrap_or_default());
    }
}

fn add(mask: &mut Mask, value: &str) {
    for part in value.lines() {
        mask.add_whole(part);
        mask.add_whole(&line::escape(part));
    }
}

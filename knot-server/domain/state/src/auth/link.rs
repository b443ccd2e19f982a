//! Links: one kind signs a user in, the other lets a user choose a new password.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Basis, User},
    replica::{Doc, Replica},
};

use super::{Fields, Keys, LEEWAY, NoKey, Rejection, keys::Purpose, known, same_basis, valid};

/// Returns the path of a page that signs a user in, valid for `valid_for`. Operators use it on a
/// server's own machine.
///
/// # Errors
/// This server has not received a session key yet.
pub fn sign_in_link(keys: &Keys, user: &Doc<User>, valid_for: Duration) -> Result<String, NoKey> {
    let (user, basis) = (user.id(), user.session_basis());
    let code = sign(keys, Purpose::Link, Invitation { user, basis, by: user }, valid_for)?;
    Ok(format!("/sign-in/link?code={code}"))
}

/// Returns the user that a sign-in link is for, if the link is still valid.
pub fn read_link(keys: &Keys, replica: &Replica, code: &str) -> Result<Doc<User>, Rejection> {
    let Invitation { user, basis, .. } = read(keys, Purpose::Link, code)?;
    let user = known(replica, user)?;
    same_basis(basis, user.session_basis())?;
    valid(user.disabled.is_empty()).map(|()| user)
}

/// The content of a password link: a link to a page on which a user chooses a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// The user.
    pub user: Id<User>,
    /// The user's basis when the link was created. Using the link is a reset, so that it works once.
    pub basis: Basis,
    /// The user who created the link. It works only as long as this user may reset the other one.
    pub by: Id<User>,
}

/// Returns the path of a page on which a user chooses a password, valid for `valid_for`.
///
/// # Errors
/// This server has not received a session key yet.
pub fn invitation(
    keys: &Keys,
    invitation: Invitation,
    valid_for: Duration,
) -> Result<String, NoKey> {
    let code = sign(keys, Purpose::Invitation, invitation, valid_for)?;
    Ok(format!("/invitation?code={code}"))
}

/// Returns what the code of an invitation contains, if it has not expired. The caller checks the
/// basis and both users.
pub fn read_invitation(keys: &Keys, code: &str) -> Result<Invitation, Rejection> {
    read(keys, Purpose::Invitation, code)
}

fn sign(
    keys: &Keys,
    purpose: Purpose,
    invitation: Invitation,
    valid_for: Duration,
) -> Result<String, NoKey> {
    let Invitation { user, basis, by } = invitation;
    let (user, by) = (*user.uuid().as_bytes(), *by.uuid().as_bytes());
    let until = Timestamp::now().plus(valid_for).0.to_be_bytes();
    keys.sign(purpose, &[&user[..], &basis.to_bytes(), &by, &until].concat())
}

fn read(keys: &Keys, purpose: Purpose, code: &str) -> Result<Invitation, Rejection> {
    let payload = keys.verify(purpose, code)?;
    let (invitation, until) = decode(&payload).ok_or(Rejection::Invalid)?;
    valid(Timestamp::now() <= until.plus(LEEWAY)).map(|()| invitation)
}

fn decode(payload: &[u8]) -> Option<(Invitation, Timestamp)> {
    let mut fields = Fields(payload);
    let invitation = Invitation { user: fields.id()?, basis: fields.basis()?, by: fields.id()? };
    Some((invitation, fields.time()?))
}

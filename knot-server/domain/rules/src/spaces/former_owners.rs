//! Withholds the backups and the old files of a space's former owners, which can have files that they deleted before they gave it away.

use knot_backups::volumes::audience::{is_private, is_same_user};
use knot_core::{
    id::Id,
    model::{Space, User},
    replica::{Doc, Replica},
};
use knot_records::Snapshot;
use knot_server_state::{
    access::Caller,
    auth::roles::Permission,
    problem::{Code, Problem},
};

/// Returns whether a backup may have files that the owner was never given, and no caller has the right to use it.
pub fn is_withheld(
    replica: &Replica,
    caller: Option<&Caller>,
    space: &Doc<Space>,
    snapshot: &Snapshot,
) -> bool {
    let may_use = |caller: &Caller| snapshot.owner == Some(caller.user) || may_use_all(caller);
    is_private(replica, space, snapshot) && !caller.is_some_and(may_use)
}

/// Returns whether a caller may use the files of any former owner.
pub(super) fn may_use_all(caller: &Caller) -> bool {
    caller.may(Permission::SeeSpaces) && caller.may(Permission::EnterSpaces)
}

/// Refuses files that were set aside unless their `owner` still has the space. If that user is unknown, the space must
/// never have changed hands. The new owner can still remove them.
pub(super) fn check_aside(
    caller: &Caller,
    space: &Space,
    owner: Option<Id<User>>,
) -> Result<(), Problem> {
    let is_own = owner.is_some_and(|user| is_same_user(user, space.owner()));
    if is_own || space.ownership.term <= 1 || may_use_all(caller) {
        return Ok(());
    }
    let detail = format!(
        "cannot use the old files: they can include some that a former owner of {} has deleted; ask an admin",
        space.name
    );
    Err(Problem::new(Code::Forbidden, detail))
}

//! Decides from a member's status whether it serves observers.

use super::refusal::Refusal;
use crate::{
    net::{contact::Status, shared::Shared},
    sync::observing::CutOff,
};

/// A member refuses its observers, serves them although it is cut off, or is in touch with its cluster.
pub(super) type Condition = Result<Option<CutOff>, Refusal>;

pub(super) fn of(shared: &Shared) -> Condition {
    let status = match shared.status() {
        _ if *shared.removed.borrow() => Status::Removed,
        // The status names only the worst problem for an operator, which may hide these.
        _ if shared.replica.is_rebuilding() => Status::CatchingUp,
        _ if shared.replica.is_restored() => Status::Restored,
        status => status,
    };
    let refused = |reason: &str| Err(Refusal::Unavailable(reason.to_owned()));
    match status {
        Status::Linked | Status::OnlyMember => Ok(None),
        Status::Unreachable => Ok(Some(CutOff::Unreachable)),
        Status::UnknownMembers => Ok(Some(CutOff::UnknownMembers)),
        Status::OtherCluster => Ok(Some(CutOff::OtherCluster)),
        Status::Duplicate => Ok(Some(CutOff::Duplicate)),
        Status::Removed => refused("the server is no longer a member"),
        Status::CatchingUp => refused("the member is still catching up"),
        Status::Restored => {
            refused("the member was restored from a backup, and has not caught up yet")
        }
        Status::StoreFailing => refused("the member's database fails"),
        Status::Stopped => refused("the member's replica has ended"),
    }
}

impl From<CutOff> for Status {
    fn from(reason: CutOff) -> Self {
        match reason {
            CutOff::Unreachable => Self::Unreachable,
            CutOff::UnknownMembers => Self::UnknownMembers,
            CutOff::OtherCluster => Self::OtherCluster,
            CutOff::Duplicate => Self::Duplicate,
        }
    }
}

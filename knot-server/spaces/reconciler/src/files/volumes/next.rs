//! Decides whether a server removes a volume from its engine. This is a pure function.

/// The inputs of the decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    /// `None` if no record names the volume. A restored database knows fewer volumes than its engine has.
    pub(super) role: Option<Role>,
    pub(super) fate: Fate,
    /// Whether a space or another volume still needs these files.
    pub(super) is_claimed: bool,
    /// Whether it is from a release that kept all archives, and no admin has given those up.
    pub(super) is_old: bool,
}

/// The state of a volume according to the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It has the present files of its document.
    Current,
    Archived,
    /// Only its creation is recorded. A start or a transfer may have ended early.
    Unfinished,
    /// The server has removed it before.
    Removed,
}

/// The state of a volume according to the documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// Nothing has ended it.
    Open,
    /// A user has given it up as an archive.
    Discarded,
    /// The volume that has these files is deleted.
    Deleted,
    /// The retention of its deleted space has ended.
    Expired,
}

/// The decision about a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Keep,
    /// It would go, but stays until an admin gives up the old archives.
    Hold,
    /// It would go, but no record says that it is knot's to remove. If it exists, it becomes an orphan.
    Disown,
    Remove,
}

pub(super) fn next(Disk { role, fate, is_claimed, is_old }: Disk) -> Step {
    match (role, fate) {
        _ if is_claimed => Step::Keep,
        (Some(Role::Removed), _) => Step::Remove,
        (_, Fate::Open) => Step::Keep,
        (None, _) => Step::Disown,
        // The server has yet to stop the program that may write to it.
        (Some(Role::Current | Role::Unfinished), Fate::Discarded) => Step::Keep,
        (Some(_), Fate::Expired) if is_old => Step::Hold,
        (Some(_), Fate::Discarded | Fate::Deleted | Fate::Expired) => Step::Remove,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_goes_only_with_a_record_with_a_reason_and_without_a_claim() {
        let roles = [Role::Current, Role::Archived, Role::Unfinished, Role::Removed];
        for role in roles.map(Some).into_iter().chain([None]) {
            for fate in [Fate::Open, Fate::Discarded, Fate::Deleted, Fate::Expired] {
                let disk = Disk { role, fate, is_claimed: false, is_old: false };
                let has_reason = match fate {
                    Fate::Open => role == Some(Role::Removed),
                    Fate::Discarded => matches!(role, Some(Role::Archived | Role::Removed)),
                    Fate::Deleted | Fate::Expired => role.is_some(),
                };
                assert_eq!(next(disk) == Step::Remove, has_reason, "{disk:?}");
                assert_eq!(next(Disk { is_claimed: true, ..disk }), Step::Keep);
            }
        }
    }

    #[test]
    fn an_old_archive_goes_only_on_request() {
        let old = |fate| Disk { role: Some(Role::Archived), fate, is_claimed: false, is_old: true };
        assert_eq!([Fate::Expired, Fate::Discarded].map(old).map(next), [Step::Hold, Step::Remove]);
    }
}

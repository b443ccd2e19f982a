//! The notices of a space, each with its topic, lifetime and sentence. No decision depends on a sentence.

use knot_backups::volumes::Losses;
use knot_core::{
    clock::Timestamp,
    model::{SystemVolume, Tree},
};
use knot_facts::notices::{DISK, new};
use knot_records::{NoticeTopic, Snapshot, SpaceNotice, SpaceStatus};

/// Returns the first notice with this topic.
pub(crate) fn find(status: &SpaceStatus, topic: NoticeTopic) -> Option<&SpaceNotice> {
    status.notices.iter().find(|notice| notice.topic == topic)
}

/// Stands for the notices of a topic that do not fit into the record.
pub(super) fn further(topic: NoticeTopic) -> SpaceNotice {
    new(topic, "", "the log of its home has further warnings".to_owned())
}

pub(super) fn automatic(reason: String) -> SpaceNotice {
    new(NoticeTopic::Automatic, "", reason)
}

pub(super) fn stopped_for_disk() -> SpaceNotice {
    let message =
        "stopped because it was filling the disk of its server: start it, and delete files";
    new(NoticeTopic::Automatic, DISK, message.to_owned())
}

pub(crate) fn waiting(message: String) -> SpaceNotice {
    new(NoticeTopic::Waiting, "", message)
}

pub(crate) fn waiting_for_spaces(names: &[String]) -> SpaceNotice {
    waiting(format!("waiting for {}", names.join(", ")))
}

pub(super) fn waiting_for_agent() -> SpaceNotice {
    let message = "waiting for the agent: start it with the command that \
         `knot space agent-command` prints; if it runs already, its output names the \
         addresses that it tries, which UDP from its machine must reach";
    waiting(message.to_owned())
}

pub(crate) fn managed_elsewhere(message: String) -> SpaceNotice {
    new(NoticeTopic::ManagedElsewhere, "", message)
}

pub(crate) fn move_ended(cause: &str) -> SpaceNotice {
    new(NoticeTopic::MoveEnded, "", format!("the move ended: {cause}"))
}

pub(crate) fn restart_refused(is_rebuild: bool, why: &str) -> SpaceNotice {
    let request = if is_rebuild { "rebuild" } else { "restart" };
    let message = format!("the {request} was refused, and the space keeps running: {why}");
    new(NoticeTopic::RestartRefused, "", message)
}

pub(crate) fn secrets_withheld(names: &[String]) -> SpaceNotice {
    let message = format!(
        "its owner may not use its template, so these secret variables are empty: {}",
        names.join(", ")
    );
    new(NoticeTopic::SecretsWithheld, "", message)
}

pub(crate) fn parameters_cleared(names: &[String]) -> SpaceNotice {
    let message = format!(
        "a change of owner or a reset of the account has cleared these secret parameters: {}; set them \
         with `knot space parameters`, and restart the space",
        names.join(", ")
    );
    new(NoticeTopic::SecretsWithheld, "parameters", message)
}

pub(super) fn adopted() -> SpaceNotice {
    let message = "restarted with its files, because its home was restored from a backup that is \
                   older than its last start";
    new(NoticeTopic::Adopted, "", message.to_owned())
}

pub(crate) fn recovered(backup: Option<&Snapshot>) -> SpaceNotice {
    let files = match backup {
        Some(one) if one.is_complete() => format!("its files of {}", one.time),
        Some(one) => format!("its files of {}, from an incomplete backup", one.time),
        None => "empty volumes, as it has no backup".to_owned(),
    };
    new(NoticeTopic::Recovered, "", format!("its home was restored, and recovered it with {files}"))
}

pub(crate) fn other_backup(time: Timestamp) -> SpaceNotice {
    let message = format!("its files are from {time}: the chosen backup no longer exists");
    new(NoticeTopic::OtherBackup, "", message)
}

pub(crate) fn older_backup(time: Timestamp, why: &str) -> SpaceNotice {
    new(NoticeTopic::OtherBackup, "", format!("it has files from {time}: {why}"))
}

pub(crate) fn incomplete_backup(time: Timestamp, effect: &str) -> SpaceNotice {
    let message = format!(
        "it has files from the incomplete backup of {time}: {effect} (see `knot backup ls`)"
    );
    new(NoticeTopic::IncompleteBackup, "", message)
}

/// Names the files that a restore of `tree` and further ones has left out.
pub(crate) fn files_lost(tree: &Tree, Losses { count, paths }: &Losses) -> SpaceNotice {
    let mut names = Vec::from_iter(paths.iter().map(|path| format!("{path:.200}")));
    let further = count.saturating_sub(paths.len());
    names.extend((further > 0).then(|| format!("and {further} more")));
    let message = format!(
        "its backup is damaged, so the restore has left out {}; an earlier backup may have them \
         (see `knot backup ls`)",
        names.join(", ")
    );
    new(NoticeTopic::FilesUnreadable, &tree.to_string(), message)
}

pub(crate) fn files_unreadable(first: &str) -> SpaceNotice {
    let message = format!("some files could not be read from the archive, such as {first}");
    new(NoticeTopic::FilesUnreadable, "", message)
}

pub(super) fn files_inexact(first: &str) -> SpaceNotice {
    let message = format!("some files have lost their owner or attributes, such as {first}");
    new(NoticeTopic::FilesInexact, "", message)
}

pub(crate) fn volume_emptied(tree: &Tree, name: &str) -> SpaceNotice {
    let message = format!("{name} was missing, and starts empty");
    new(NoticeTopic::VolumeEmptied, &tree.to_string(), message)
}

pub(crate) fn volume_restored(tree: &Tree, name: &str, time: Timestamp) -> SpaceNotice {
    let message = format!("{name} had disappeared, and has the files of the backup from {time}");
    new(NoticeTopic::VolumeRestored, &tree.to_string(), message)
}

pub(crate) fn volumes_not_restored(names: &[String], why: &str) -> SpaceNotice {
    let names = names.join(", ");
    let message =
        format!("the files of {names} have not changed, because their restore failed: {why}");
    new(NoticeTopic::VolumeRestored, &names, message)
}

/// The message is the same for each volume, so users read it once. Guests read it too, but see no sets.
pub(crate) fn volume_hidden(space: &str, name: &str) -> SpaceNotice {
    let message = format!(
        "the space keeps volumes that no service uses: its owner can list them with `knot backup ls {space}`"
    );
    new(NoticeTopic::VolumeHidden, &Tree::Volume(name.to_owned()).to_string(), message)
}

pub(crate) fn volume_new(name: &str, service: &str, path: &str) -> SpaceNotice {
    let message = format!("the volume {name} was created for service {service} at {path}");
    new(NoticeTopic::VolumeHidden, &Tree::Volume(name.to_owned()).to_string(), message)
}

/// The subject is the mount point, because a service can have the same new volume.
pub(crate) fn checkout_covered(name: &str, path: &str, files: &str) -> SpaceNotice {
    let message = format!(
        "the new volume {name} covers {path}: any files of the checkout there are in {files}"
    );
    new(NoticeTopic::VolumeHidden, path, message)
}

pub(crate) fn system_altered(message: &str) -> SpaceNotice {
    new(NoticeTopic::SystemAltered, message, message.to_owned())
}

pub(crate) fn limit_ignored(problem: &str) -> SpaceNotice {
    let message =
        format!("{problem}, so the space can use more: `knot-server doctor` has the remedy");
    new(NoticeTopic::LimitIgnored, problem, message)
}

pub(crate) fn too_many_volumes(maximum: usize) -> SpaceNotice {
    let message =
        format!("its image has more than {maximum} volumes, so a stop empties some of them");
    new(NoticeTopic::TooManyVolumes, "", message)
}

/// The subject is the volume with the `previous` changes, so a second reset does not replace this notice.
pub(crate) fn system_reset(
    system: SystemVolume<'_>,
    why: &str,
    previous: SystemVolume<'_>,
    path: &str,
) -> SpaceNotice {
    // Semicolons separate notices.
    let (system, why) = (system.describe(), why.replace("; ", ", "));
    let message = format!("{system} was reset, because {why}: its changes are in {path}");
    new(NoticeTopic::SystemReset, &Tree::Volume(previous.to_string()).to_string(), message)
}

/// Like [`system_reset`], in a space that hides its old files.
pub(crate) fn hidden_reset(
    space: &str,
    system: SystemVolume<'_>,
    why: &str,
    previous: SystemVolume<'_>,
) -> SpaceNotice {
    let place = format!(
        "a volume that guests cannot read, and the owner gets them with \
         `knot cp --unused -r {space}:/.volumes/{previous} .`"
    );
    system_reset(system, why, previous, &place)
}

/// One notice stands for all services, because a rebuild resets each of them.
pub(crate) fn services_rebuilt() -> SpaceNotice {
    let message = "each service was reset, because of the rebuild: files outside its volumes are in \
                   /.previous-* for 30 days, but the next rebuild replaces those of a service with a \
                   volume or a bind";
    new(NoticeTopic::SystemReset, "services", message.to_owned())
}

/// Replaces the notice about the reset that has filled the volume `previous`.
pub(crate) fn system_returned(system: SystemVolume<'_>, previous: &str) -> SpaceNotice {
    let message = format!(
        "{} has the changes of {previous} again, because their image is back",
        system.describe()
    );
    new(NoticeTopic::SystemReset, &Tree::Volume(previous.to_owned()).to_string(), message)
}

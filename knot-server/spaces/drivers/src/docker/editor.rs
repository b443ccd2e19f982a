//! Shares one copy of the editor among a server's containers, in a volume that they can only read.
//!
//! Every space mounts the volume, also while it is empty. So an editor reaches running spaces, and their systems keep
//! their containers. A new release takes the place of the one before the last, which editors may still run.

use std::path::Path;

use bollard::models::Mount;
use knot_core::agent::query::{EDITOR_PATH, EDITOR_SLOTS};
use knot_engine::{InstanceSpec, Owner};
use parking_lot::Mutex;

use super::{
    Docker,
    agent::{Source, can_write_through_mounts},
    empty,
    engine::{Access, Client, EngineResult, Entry, Kind},
    scratch::bare,
};

/// The file in the volume with the name of the slot that was filled last.
const LAST: &str = "last";

fn volume_name(owner: Owner) -> String {
    format!("knot-editor-{}", owner.home.simple())
}

/// Returns the mount of the volume. Like that of the agent, the volume is removed when no container has used it for some time.
pub(super) fn mount(owner: Owner, spec: &InstanceSpec) -> Option<Mount> {
    let mount = Source::Shared(volume_name(owner)).mount(owner)?;
    (spec.shares_editor && !can_write_through_mounts(spec))
        .then(|| Mount { target: Some(EDITOR_PATH.to_owned()), ..mount })
}

/// Lets the volume be filled while a repository is cloned and built, before the container of its space exists.
///
/// That happens once, because the volume outlasts its containers, and such a space may not mount it after all.
#[derive(Default)]
pub(super) struct HeadStart(Mutex<Phase>);

#[derive(Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Waiting,
    Due,
    Taken,
}

impl HeadStart {
    /// Notes the start of an instance. Only a repository's set-up has helpers with a workspace.
    pub(super) fn note(&self, spec: &InstanceSpec) {
        let mut phase = self.0.lock();
        if *phase == Phase::Waiting && spec.launch.helper && spec.launch.workspace.is_some() {
            *phase = Phase::Due;
        }
    }

    /// Returns whether to fill the volume now, even if no container uses it.
    fn take(&self) -> bool {
        let mut phase = self.0.lock();
        let is_due = *phase == Phase::Due;
        if is_due {
            *phase = Phase::Taken;
        }
        is_due
    }
}

impl Docker {
    pub(super) async fn fill_editor(
        &self,
        client: &Client,
        checksum: &str,
        archive: &Path,
    ) -> EngineResult<()> {
        let volume = volume_name(self.owner);
        let user = client.user_of(&volume).await?;
        let is_expected = self.editor_head_start.take();
        let is_needed = match user.and_then(|one| one.id) {
            Some(user) => !has_version(client, &user, checksum).await,
            None => is_expected,
        };
        if !is_needed {
            return Ok(());
        }
        let image = empty::ensure(client).await?;
        // The engine may create the volume now, and the sweep finds it only by the labels of this mount.
        let writable = Source::Shared(volume).mount(self.owner).map(|mount| Mount {
            target: Some(EDITOR_PATH.to_owned()),
            read_only: None,
            ..mount
        });
        let container = bare(&image, &["/.knot/nothing"], Vec::from_iter(writable));
        let scratch = self.create_scratch(client, &container).await?;
        // Docker shows no file of a space that has deleted the source of a bind.
        let filled = match has_version(client, &scratch.name, checksum).await {
            true => Ok(()),
            false => fill(client, &scratch.name, EDITOR_PATH, checksum, archive).await,
        };
        scratch.remove(client).await;
        filled
    }
}

async fn has_version(client: &Client, container: &str, checksum: &str) -> bool {
    for slot in EDITOR_SLOTS {
        let found = client.kind(container, &format!("{EDITOR_PATH}/{slot}/{checksum}")).await;
        if found.is_ok_and(|kind| kind != Kind::Missing) {
            return true;
        }
    }
    false
}

async fn fill(
    client: &Client,
    container: &str,
    top: &str,
    checksum: &str,
    archive: &Path,
) -> EngineResult<()> {
    let last = client.text(container, &format!("{top}/{LAST}")).await?;
    let [first, second] = EDITOR_SLOTS;
    let slot = if last == first { second } else { first };
    let (entry, place) =
        (|path, content| Entry { path, access: Access::ROOT, content }, format!("{top}/{slot}"));
    // An engine removes a directory only to make room for a file, and the reverse.
    client.overwrite(container, top, &[entry(slot, Some(&[][..])), entry(slot, None)]).await?;
    client.upload_file(container, &place, archive).await?;
    let marker = format!("{slot}/{checksum}");
    let marks = [entry(LAST, Some(slot.as_bytes())), entry(&marker, Some(&[][..]))];
    client.unpack(container, top, &marks).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_set_up_of_a_repository_fills_an_unused_volume() {
        let (head_start, mut spec) = (HeadStart::default(), InstanceSpec::default());
        spec.launch.helper = true;
        head_start.note(&spec);
        assert!(!head_start.take(), "the helper of a backup needs no editor");
        spec.launch.workspace = Some(Box::default());
        head_start.note(&spec);
        assert!(head_start.take());
        head_start.note(&spec);
        assert!(!head_start.take());
    }
}

//! Shares one copy of the editor among a server's containers, in a volume that they can only read.
//!
//! Every space mounts the volume, also while it is empty. So an editor reaches running spaces, and their systems keep
//! their containers. A new release takes the place of the one before the last, which editors may still run.

use std::path::Path;

use bollard::models::Mount;
use knot_core::agent::query::{EDITOR_PATH, EDITOR_SLOTS};
use knot_engine::{InstanceSpec, Owner};

use super::{
    Docker,
    agent::{Source, can_write_through_mounts},
    empty,
    engine::{Access, Client, EngineResult, Entry, Kind},
    scratch::Scratch,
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

impl Docker {
    pub(super) async fn fill_editor(
        &self,
        client: &Client,
        checksum: &str,
        archive: &Path,
    ) -> EngineResult<()> {
        let volume = volume_name(self.owner);
        let user = client.user_of(&volume).await?;
        let Some(user) = user.and_then(|one| one.id) else {
            return Ok(());
        };
        if has_version(client, &user, EDITOR_PATH, checksum).await {
            return Ok(());
        }
        let image = empty::ensure(client).await?;
        let scratch = self.scratch(client, &image, std::slice::from_ref(&volume)).await?;
        let top = Scratch::path_of(&volume);
        // Docker shows no file of a space that has deleted the source of a bind.
        let filled = match has_version(client, &scratch.name, &top, checksum).await {
            true => Ok(()),
            false => fill(client, &scratch.name, &top, checksum, archive).await,
        };
        scratch.remove(client).await;
        filled
    }
}

async fn has_version(client: &Client, container: &str, top: &str, checksum: &str) -> bool {
    for slot in EDITOR_SLOTS {
        let found = client.kind(container, &format!("{top}/{slot}/{checksum}")).await;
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

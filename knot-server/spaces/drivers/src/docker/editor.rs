//! Shares one copy of the editor among a server's containers, in a volume that they can only read.
//!
//! Every space mounts the volume, also while it is empty. So an editor reaches running spaces, and their systems keep
//! their containers. A new release takes the place of the one before the last, which editors may still run.

use std::{collections::HashMap, path::Path, time::Duration};

use bollard::{
    models::Mount,
    query_parameters::{ListContainersOptionsBuilder, UploadToContainerOptionsBuilder},
};
use futures_util::StreamExt as _;
use knot_core::agent::query::{EDITOR_PATH, EDITOR_SLOTS};
use knot_reconciler::drivers::{InstanceSpec, Owner};
use tokio_util::io::ReaderStream;

use super::{
    Docker, RESPONSE_TIMEOUT,
    agent::{Source, can_write_through_mounts},
    archive::{self, Access, Entry, Kind},
    failure::with_timeout,
    flavour::Client,
    protocol::EngineResult,
    scratch::Scratch,
};

/// How long the engine may take to unpack the editor.
const UNPACK_TIMEOUT: Duration = Duration::from_secs(600);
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
        let filters = HashMap::from([
            ("volume", vec![volume.clone()]),
            ("status", vec!["running".to_owned()]),
        ]);
        let options = ListContainersOptionsBuilder::new().limit(1).filters(&filters).build();
        let users =
            with_timeout(RESPONSE_TIMEOUT, client.api.list_containers(Some(options))).await?;
        let Some((user, image)) = users.into_iter().find_map(|one| one.id.zip(one.image_id)) else {
            return Ok(());
        };
        for slot in EDITOR_SLOTS {
            if archive::kind(client, &user, &format!("{EDITOR_PATH}/{slot}/{checksum}")).await?
                != Kind::Missing
            {
                return Ok(());
            }
        }
        let scratch = Scratch::create(
            client,
            self.owner,
            &self.scratches,
            &image,
            std::slice::from_ref(&volume),
        )
        .await?;
        let filled =
            fill(client, &scratch.name, &Scratch::path_of(&volume), checksum, archive).await;
        scratch.remove(client).await;
        filled
    }
}

async fn fill(
    client: &Client,
    container: &str,
    top: &str,
    checksum: &str,
    archive: &Path,
) -> EngineResult<()> {
    let last = archive::text(client, container, &format!("{top}/{LAST}")).await?;
    let [first, second] = EDITOR_SLOTS;
    let slot = if last == first { second } else { first };
    let (entry, place) =
        (|path, content| Entry { path, access: Access::ROOT, content }, format!("{top}/{slot}"));
    // An engine removes a directory only to make room for a file, and the reverse.
    archive::replace(client, container, top, &[entry(slot, Some(&[][..])), entry(slot, None)])
        .await?;
    let chunks = ReaderStream::with_capacity(tokio::fs::File::open(archive).await?, 256 << 10);
    // After a failure to read, the archive ends early, and the engine refuses it.
    let body = bollard::body_stream(chunks.filter_map(|chunk| std::future::ready(chunk.ok())));
    let options = UploadToContainerOptionsBuilder::new().path(&place).copy_uidgid("false").build();
    with_timeout(UNPACK_TIMEOUT, client.api.upload_to_container(container, Some(options), body))
        .await?;
    let marker = format!("{slot}/{checksum}");
    archive::unpack(
        client,
        container,
        top,
        &[entry(LAST, Some(slot.as_bytes())), entry(&marker, Some(&[][..]))],
    )
    .await
}

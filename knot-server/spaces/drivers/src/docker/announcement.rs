//! Passes announcements to the agent of a running instance, as files.

use bollard::models::ExecConfig;
use knot_core::agent::{
    ADDRESSES_VARIABLE, RUNTIME_PATH,
    workspace::{ANNOUNCEMENT_PATH, SERVICES_PATH},
};
use knot_engine::Instance;

use super::{
    Docker,
    agent::AGENT_PATH,
    engine::{
        Client, EngineResult, Entry, exec,
        failure::{is_timeout, refusal},
    },
    hosts::HOSTS_TIMEOUT,
};

/// The argument with which the agent writes the next ones to the file in [`ADDRESSES_VARIABLE`].
const STORE: &str = "--store-addresses";
/// Maximum length of one of those, in characters. Linux refuses an argument of 128 KiB.
const MAX_PART_LEN: usize = 16 << 10;

impl Docker {
    /// Gives the agent of an instance the announcement of its services, outside the layer that a save reads.
    pub(super) async fn announce(
        &self,
        client: &Client,
        instance: &Instance,
        json: &str,
    ) -> EngineResult<()> {
        let id = &instance.id.0;
        // A container lacks this mount if it has the host's `/dev`, which other spaces share, or is of an older release.
        let in_memory = client.inspect(id).await?.and_then(|found| found.host_config?.tmpfs);
        if !in_memory.is_some_and(|all| all.contains_key(RUNTIME_PATH)) {
            return tell(client, instance, SERVICES_PATH, json.as_bytes()).await;
        }
        // An upload would land below the mount.
        let _running = self.paused.keep_running(id).await;
        store(client, id, ANNOUNCEMENT_PATH, json).await
    }
}

/// Writes a file for the agent of an instance.
pub(super) async fn tell(
    client: &Client,
    instance: &Instance,
    path: &str,
    content: &[u8],
) -> EngineResult<()> {
    match client.unpack(&instance.id.0, "/", &[Entry::file(path, 0o644, content)]).await {
        // The agent has read and removed the file before the engine could set its attributes.
        Err(failure) if failure.to_string().contains(&format!("{path}: no such file")) => Ok(()),
        // Docker copies no file once the instance has deleted the source of a bind.
        Err(failure) if client.about.mounts_parts() && !is_timeout(&failure) => {
            let content = String::from_utf8_lossy(content);
            store(client, &instance.id.0, path, &content).await.or(Err(failure))
        }
        written => written,
    }
}

/// Lets the agent's program write a file in a running container.
async fn store(client: &Client, id: &str, path: &str, content: &str) -> EngineResult<()> {
    let characters = Vec::from_iter(content.chars());
    let mut command = vec![AGENT_PATH.to_owned(), STORE.to_owned()];
    command.extend(characters.chunks(MAX_PART_LEN).map(|part| part.iter().collect::<String>()));
    let (user, env) = (Some("0".to_owned()), Some(vec![format!("{ADDRESSES_VARIABLE}={path}")]));
    let like = ExecConfig { user, env, ..ExecConfig::default() };
    match exec::run(client, id, &command, like, HOSTS_TIMEOUT).await? {
        (0, _) => Ok(()),
        (_, output) => Err(refusal(output.trim())),
    }
}

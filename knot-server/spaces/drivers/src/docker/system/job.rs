//! Packs and unpacks systems, in a scratch container that runs only the agent's program.

use std::time::Duration;

use knot_core::agent::{
    excerpt,
    system::{ASIDE_PATH, JOB, Job, PACKED_PATH},
};
use uuid::Uuid;

use crate::docker::{
    Docker,
    engine::{Client, EngineResult, Entry, failure::refusal},
    scratch::{Scratch, bare, mount_as_is},
    volume,
};

/// How long a job may take.
const JOB_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// How much of a failed job's output is read, in bytes.
const MAX_OUTPUT: usize = 4 << 10;

impl Docker {
    /// Carries out a job in an image, and returns its container.
    pub(super) async fn run_job(
        &self,
        client: &Client,
        job: Job,
        image: &str,
        system: Uuid,
        aside: Option<Uuid>,
    ) -> EngineResult<Scratch> {
        // The job of a dropped start may still write to the same volume.
        self.sweep(self.keep).await;
        let packed = (job != Job::SetAside).then_some((system, PACKED_PATH));
        let volumes = packed.into_iter().chain(aside.map(|id| (id, ASIDE_PATH)));
        let volumes = volumes.map(|(id, path)| mount_as_is(volume::name(self.owner, id), path));
        // The space cannot have put anything in the way of a random name.
        let program = format!(".knot-job-{}", Uuid::new_v4().simple());
        let command = [&format!("/{program}"), JOB, &serde_json::to_string(&job)?];
        let container = bare(image, &command, volumes.collect());
        let scratch = self.create_scratch(client, &container).await?;
        let agent = Entry::file(&program, 0o755, self.agent_for(client));
        client.unpack(&scratch.name, "/", &[agent]).await?;
        let ended = client.run(&scratch.name, JOB_TIMEOUT).await?;
        if ended.status == Some(0) {
            return Ok(scratch);
        }
        let output = excerpt(&self.read_log(&scratch.name, MAX_OUTPUT).await.unwrap_or_default());
        scratch.remove(client).await;
        Err(refusal(&if output.is_empty() { format!("its container {ended}") } else { output }))
    }
}

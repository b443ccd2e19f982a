//! Packs and unpacks systems, in a scratch container that runs only the agent's program.

use std::time::Duration;

use knot_core::agent::{
    excerpt,
    system::{ASIDE_PATH, JOB, Job, PACKED_PATH},
};
use knot_reconciler::drivers::State;
use tokio::time::sleep;
use uuid::Uuid;

use crate::docker::{
    Docker, OPERATION_TIMEOUT, POLL_INTERVAL,
    archive::{self, Access, Entry},
    container::{bounded_log, no_health_check},
    failure::{refusal, with_timeout},
    find::state,
    flavour::Client,
    lenient,
    protocol::EngineResult,
    scratch::{Scratch, bare},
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
        self.remove_unused_for(self.keep).await;
        let packed = (job != Job::SetAside).then_some((system, PACKED_PATH));
        let volumes = packed.into_iter().chain(aside.map(|id| (id, ASIDE_PATH)));
        let volumes = volumes.map(|(id, path)| (volume::name(self.owner, id), path.to_owned()));
        // The space cannot have put anything in the way of a random name.
        let program = format!(".knot-job-{}", Uuid::new_v4().simple());
        let command = [&format!("/{program}"), JOB, &serde_json::to_string(&job)?];
        let mut body = bare(image, &command, volumes.collect());
        body.healthcheck = Some(no_health_check());
        body.host_config.get_or_insert_default().log_config = Some(bounded_log());
        let scratch = Scratch::of(client, self.owner, &self.scratches, body).await?;
        let agent =
            Entry { path: &program, access: Access::ROOT, content: Some(self.agent_for(client)) };
        archive::unpack(client, &scratch.name, "/", &[agent]).await?;
        with_timeout(OPERATION_TIMEOUT, client.api.start_container(&scratch.name, None)).await?;
        let ended = async {
            loop {
                match lenient::inspect(client, &scratch.name)
                    .await?
                    .and_then(|one| one.state)
                    .map(state)
                {
                    Some(State::Ended(ended)) => return Ok(ended),
                    Some(_) => sleep(POLL_INTERVAL).await,
                    None => return Err(refusal("its container was removed")),
                }
            }
        };
        let ended = with_timeout(JOB_TIMEOUT, ended).await?;
        if ended.status == Some(0) {
            return Ok(scratch);
        }
        let output = excerpt(&self.read_log(&scratch.name, MAX_OUTPUT).await.unwrap_or_default());
        scratch.remove(client).await;
        Err(refusal(&if output.is_empty() { format!("its container {ended}") } else { output }))
    }
}

//! Copies and measures the changes of systems, in a scratch container that runs only the agent's program.

use std::time::Duration;

use bollard::models::Mount;
use knot_core::agent::{
    excerpt,
    system::{
        ASIDE_PATH, JOB, Job, Layout, MOUNTED_ROOT, NEXT_ROOT, PACKED_PATH, Report, volume_path,
    },
};
use knot_engine::Room;
use tracing::info;
use uuid::Uuid;

use crate::docker::{
    Docker,
    agent::{self, AGENT_PATH},
    container::Container,
    empty,
    engine::{Client, EngineResult, failure::refusal},
    scratch::{Scratch, bare, mount_as_is},
    volume,
};

/// How long a job may take.
const JOB_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// How much of a job's output is read, in bytes.
const MAX_OUTPUT: usize = 1 << 20;

/// The place of the changes that a job reads.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    /// The container with this id.
    Container(&'a str),
    /// The volume with this id.
    Packed(Uuid),
}

/// The things that a job needs besides its source.
#[derive(Default)]
struct Setting<'a> {
    layout: Layout,
    mounts: Vec<Mount>,
    /// The image of its own container, if that matters.
    image: Option<&'a str>,
    /// The container that it writes to.
    next: Option<&'a str>,
}

impl Docker {
    /// Writes the changes and the agent into a new container, which is removed if that fails.
    pub(super) async fn carry(
        &self,
        client: &Client,
        from: Source<'_>,
        new: Scratch,
        layout: Layout,
    ) -> EngineResult<(Scratch, Report)> {
        let carried = async {
            if let Source::Packed(id) = from
                && let Err(failure) = Box::pin(self.link_packed(client, id, &new.name)).await
            {
                info!(system = %id, %failure, "linking the files of a system failed; copying them");
            }
            self.install_agent(client, &new.name, "", &agent::Source::Own).await?;
            let root = self.mount_root(client, &new.name).await?;
            let setting = Setting {
                layout,
                mounts: vec![root.at(NEXT_ROOT)],
                image: None,
                next: Some(&root.container),
            };
            self.run_job(client, Job::Unpack, from, setting).await
        };
        match Box::pin(carried).await {
            Ok(report) => Ok((new, report)),
            Err(failure) => {
                new.remove(client).await;
                Err(failure)
            }
        }
    }

    /// Spares the unpacking a copy of the content, if the engine allows. The new container must not be mounted.
    async fn link_packed(&self, client: &Client, packed: Uuid, new: &str) -> EngineResult<()> {
        let Some(container) = self.linker(client, packed, new).await? else { return Ok(()) };
        let empty = container.image.clone();
        self.run_to_report(client, container, &empty).await.map(drop)
    }

    /// Gives the empty ones among the layout's volumes the files at their paths. `image` is the system's.
    pub(super) async fn take_over(
        &self,
        client: &Client,
        from: Source<'_>,
        image: &str,
        layout: Layout,
    ) -> EngineResult<Report> {
        let mut mounts: Vec<_> = layout
            .volumes
            .values()
            .map(|name| mount_as_is(name.clone(), &volume_path(name)))
            .collect();
        // A volume can have several mount points.
        mounts.sort_by(|a, b| a.source.cmp(&b.source));
        mounts.dedup();
        let setting = Setting { layout, mounts, image: Some(image), next: None };
        self.run_job(client, Job::TakeOver, from, setting).await
    }

    /// Writes the tree of the changes into a volume.
    pub(super) async fn pack(
        &self,
        client: &Client,
        from: Source<'_>,
        into: Uuid,
    ) -> EngineResult<Report> {
        let mounts = vec![mount_as_is(volume::name(self.owner, into), ASIDE_PATH)];
        self.run_job(client, Job::SetAside, from, Setting { mounts, ..Setting::default() }).await
    }

    async fn run_job(
        &self,
        client: &Client,
        job: Job,
        from: Source<'_>,
        setting: Setting<'_>,
    ) -> EngineResult<Report> {
        // The job of a dropped start may still write to the same volume.
        self.sweep(self.keep).await;
        let Setting { mut layout, mut mounts, image, next } = setting;
        let root = match from {
            Source::Container(id) => {
                let root = Box::pin(self.mount_root(client, id)).await?;
                mounts.push(root.at(MOUNTED_ROOT));
                layout.before.clone_from(&root.mount_points);
                Some(root)
            }
            Source::Packed(id) => {
                mounts.push(mount_as_is(volume::name(self.owner, id), PACKED_PATH));
                None
            }
        };
        let empty = empty::ensure(client).await?;
        let command =
            [AGENT_PATH, JOB, &serde_json::to_string(&job)?, &serde_json::to_string(&layout)?];
        let mut container = bare(image.unwrap_or(&empty), &command, mounts);
        container.visited_root =
            root.as_ref().map(|root| root.container.as_str()).or(next).map(str::to_owned);
        Box::pin(self.run_to_report(client, container, &empty)).await
    }

    /// Runs the container of a job with the agent. `empty` is the image without files.
    async fn run_to_report(
        &self,
        client: &Client,
        mut container: Container<'_>,
        empty: &str,
    ) -> EngineResult<Report> {
        let agent = self.usual_agent_source();
        container.mounts.extend(agent.mount(self.owner));
        let scratch = self.create_scratch(client, &container).await?;
        let done = async {
            self.install_agent(client, &scratch.name, empty, &agent).await?;
            let ended = client.run(&scratch.name, JOB_TIMEOUT).await?;
            let output = client.output(&scratch.name, MAX_OUTPUT).await?;
            if ended.status != Some(0) {
                let cause = if output.is_empty() {
                    format!("its container {ended}")
                } else {
                    excerpt(&output)
                };
                return Err(refusal(&cause));
            }
            let report = output
                .split(|byte| *byte == b'\n')
                .find_map(|line| serde_json::from_slice(line).ok());
            report.ok_or_else(|| {
                refusal("the engine has lost the job's report; check that its disk has room")
            })
        };
        let done = Box::pin(done).await;
        scratch.remove(client).await;
        done
    }

    /// Measures the room for a second copy of the changes.
    pub(super) async fn measure(&self, client: &Client, from: Source<'_>) -> EngineResult<Room> {
        let report = self.run_job(client, Job::Measure, from, Setting::default()).await?;
        let room = Room {
            // A new container has the agent too.
            needed: report.needed.saturating_add(self.agent_for(client).len() as u64),
            free: report.free,
        };
        Ok(room)
    }
}

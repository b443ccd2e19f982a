//! Answers the query for the log of a service.

use std::{collections::BTreeMap, io, time::Duration};

use knot_core::{generation::Generation, id::Id, model::Space};
use knot_engine::{Instance, service_logs::ServiceLogs};
use knot_facts::home_queries::{HomeReply, ServiceLogQuery};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _},
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{FOLLOW_INTERVAL, HomeQueryServer, MAX_FETCHED_OUTPUT};
use crate::context::service_logs::Reader;

/// How long an engine may take to send the output so far.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

impl HomeQueryServer {
    /// Writes the log of a service, like [`Self::answer`]. A followed log continues when the service restarts.
    ///
    /// # Errors
    /// The reader is gone.
    pub async fn service_log(
        &self,
        query: &ServiceLogQuery,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        let (space, name) = (query.space, query.service.as_str());
        let generation = query.generation.unwrap_or_else(|| self.status(space).generation);
        let Some((engine, instance)) = self.services_of(space, generation) else {
            return self.stored_service_log(query, generation, to).await;
        };
        let containers = match engine.containers(&instance).await {
            Ok(containers) => containers,
            Err(error) => return self.refuse(error.to_string(), to).await,
        };
        // The services of a stopping space are gone before its instance.
        if !containers.contains_key(name)
            && self.0.logs.service_logs(space, generation).contains_key(name)
        {
            return self.stored_service_log(query, generation, to).await;
        }
        let open = |id: &String| Reader::new(&self.0, engine, &instance, id.clone());
        let mut reader = containers.get(name).map(open);
        let is_declared =
            self.status(space).workspace.is_some_and(|one| one.services.contains(&query.service));
        let log = match &mut reader {
            Some(reader) => latest(reader).await,
            None if is_declared && query.follow => Ok(Vec::new()),
            None if is_declared => Err(format!(
                "service `{name}` has not started: try again, or see the provisioning log"
            )),
            None => Err(self.unknown(space, name, &containers)),
        };
        match log {
            Ok(log) => self.write_log(generation, &log, to).await?,
            Err(why) => return self.refuse(why, to).await,
        }
        let follow = async {
            while query.follow && !self.has_ended(space, generation) {
                if let Some(reader) = &mut reader {
                    reader.follow(to).await?;
                }
                sleep(FOLLOW_INTERVAL).await;
                let containers = engine.containers(&instance).await.unwrap_or_default();
                let known = reader.as_ref().map(|reader| &reader.id);
                let found = containers.get(name).filter(|id| Some(*id) != known);
                let Some(mut next) = found.map(open) else { continue };
                let Ok(log) = latest(&mut next).await else { continue };
                let rest = reader.replace(next).map(|mut old| old.finish()).unwrap_or_default();
                to.write_all(&[rest, log].concat()).await?;
                to.flush().await?;
            }
            to.write_all(&reader.as_mut().map(Reader::finish).unwrap_or_default()).await?;
            to.flush().await
        };
        self.0.stop.run_until_cancelled(follow).await.unwrap_or(Ok(()))
    }

    /// Returns the instance of a generation, if it exists on an engine that runs services.
    fn services_of(
        &self,
        space: Uuid,
        generation: Generation,
    ) -> Option<(&dyn ServiceLogs, Instance)> {
        let found = self.0.engines.instances_of(space, None)?;
        let (platform, instance) =
            found.into_iter().find(|(_, instance)| instance.labels.generation == generation)?;
        Some((self.0.engines.driver(platform)?.services()?.log_reader()?, instance))
    }

    /// Returns whether the engine is known to have no instance of a generation.
    fn has_ended(&self, space: Uuid, generation: Generation) -> bool {
        let found = self.0.engines.instances_of(space, None);
        found.is_some_and(|all| all.iter().all(|(_, one)| one.labels.generation != generation))
    }

    /// Writes the log that was stored at the stop, or why there is none.
    async fn stored_service_log(
        &self,
        ServiceLogQuery { space, service, .. }: &ServiceLogQuery,
        generation: Generation,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        let stored = self.0.logs.service_logs(*space, generation);
        if let Some(log) = stored.get(service) {
            return self.write_log(generation, log.as_bytes(), to).await;
        }
        let name = self.status(*space).driver;
        let platform = name.parse().ok();
        let driver = platform.and_then(|platform| self.0.engines.driver(platform));
        let why = if !stored.is_empty() {
            self.unknown(*space, service, &stored)
        } else if generation.n == 0 {
            "the space has no logs yet: it was never started".to_owned()
        } else if driver.is_some_and(|driver| driver.services().is_none()) {
            format!("cannot read the log: platform `{name}` runs no services; Docker and Podman do")
        } else if !self.0.engines.responds(platform) {
            "cannot read the service's log: the engine does not respond; try again later".to_owned()
        } else if self.is_starting(*space, generation) {
            format!("service `{service}` has not started yet")
        } else {
            format!(
                "service `{service}` has no log in generation {generation}: it did not run, or its log was not kept"
            )
        };
        self.refuse(why, to).await
    }

    /// Returns the message for a service that is not among those with logs. It may be the space's own Compose service.
    fn unknown(&self, space: Uuid, name: &str, with_logs: &BTreeMap<String, String>) -> String {
        let why = match Vec::from_iter(with_logs.keys().map(String::as_str)).join(", ") {
            others if others.is_empty() => "no service of the space has started".to_owned(),
            others => format!("expected one of {others}"),
        };
        let found = self.0.replica.get(Id::<Space>::from_uuid(space));
        let space = found.map_or_else(|| space.to_string(), |one| one.name.clone());
        format!(
            "service `{name}` has no log: {why}; for the space's own container, run `knot logs {space}`"
        )
    }

    async fn write_log(
        &self,
        generation: Generation,
        log: &[u8],
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        self.write_frame(to, &HomeReply::Text(generation)).await?;
        to.write_all(log).await?;
        to.flush().await
    }

    async fn refuse(&self, why: String, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        self.write_frame(to, &HomeReply::Missing(why)).await
    }
}

async fn latest(reader: &mut Reader<'_>) -> Result<Vec<u8>, String> {
    let late = |_| "cannot read the service's log: the engine is too slow; try again".to_owned();
    let read = timeout(READ_TIMEOUT, reader.latest(MAX_FETCHED_OUTPUT)).await.map_err(late)?;
    read.map_err(|error| error.to_string())
}

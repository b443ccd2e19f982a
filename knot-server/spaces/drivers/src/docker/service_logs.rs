//! Reads the logs of services, with the time of each record.

use std::{collections::BTreeMap, future::ready};

use bollard::{
    container::LogOutput,
    models::{ContainerInspectResponse, ContainerState},
};
use futures_util::{StreamExt as _, future::BoxFuture};
use jiff::Timestamp;
use knot_engine::{
    Error, Instance, State,
    service_logs::{Record, Records, ServiceLogs},
};

use super::{
    Docker,
    engine::{Failure, Flavour, failure::refusal, state},
    find,
    labels::{SERVICE, label},
    service_lists::of_instance,
};

const READ: &str = "read a service's output";

impl ServiceLogs for Docker {
    fn containers<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, Error>> {
        Box::pin(self.ask("list services", move |client| async move {
            let all = of_instance(&client, instance).await?;
            let named = all.into_iter().filter_map(|one| label(&one, SERVICE).cloned().zip(one.id));
            Ok(BTreeMap::from_iter(named))
        }))
    }

    fn last_end<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(self.ask(READ, move |client| async move {
            let found = client.inspect(id).await?.and_then(|one| one.state).unwrap_or_default();
            let end = found.finished_at.clone().unwrap_or_default();
            Ok((state(found) != State::Running).then_some(end))
        }))
    }

    fn records<'a>(
        &'a self,
        instance: &'a Instance,
        id: &'a str,
        since: Option<i64>,
        follow: bool,
    ) -> BoxFuture<'a, Result<Records, Error>> {
        let flavour = self.flavour;
        Box::pin(self.ask(READ, move |client| async move {
            // The container of a system also has the output of other generations, which have other secrets.
            let found = client.inspect(&instance.id.0).await?;
            let start = found.and_then(|one| start_of_instance(instance, one, flavour));
            let start = start.ok_or_else(|| refusal("the space has stopped or restarted"))?;
            let convert = move |output: Result<LogOutput, Failure>| {
                let record = output.map(|output| record(output, start));
                ready(record.map_err(|failure| flavour.engine(READ, failure)).transpose())
            };
            let output = client.timed_output(id, since.unwrap_or(start.as_second()), follow);
            Ok(output.filter_map(convert).boxed())
        }))
    }
}

/// Like [`start_of`], unless the `container` no longer belongs to the instance: a system passes on to the next generation.
fn start_of_instance(
    instance: &Instance,
    container: ContainerInspectResponse,
    flavour: Flavour,
) -> Option<Timestamp> {
    let start = start_of(container.state.as_ref()?, flavour)?;
    let current = find::instance(&instance.id.0, container)?;
    (current.labels.generation == instance.labels.generation).then_some(start)
}

/// Returns the earliest time that a record from the current run of a space's container can have.
///
/// Podman 4 rounds the times of records down to seconds. So the whole first second counts, unless the run before ended in it.
fn start_of(state: &ContainerState, flavour: Flavour) -> Option<Timestamp> {
    let start = time_of(state.started_at.as_ref()?.as_bytes())?;
    let end = state.finished_at.as_ref().and_then(|time| time_of(time.as_bytes()));
    let is_shared = end.is_some_and(|end| end <= start && end.as_second() == start.as_second());
    if flavour == Flavour::Docker || is_shared {
        return Some(start);
    }
    Timestamp::from_second(start.as_second()).ok()
}

/// Splits a message of the engine into its time and the output. Returns `None` if it is from before `start`.
fn record(output: LogOutput, start: Timestamp) -> Option<Record> {
    let is_stderr = matches!(output, LogOutput::StdErr { .. });
    let bytes = output.into_bytes();
    let word = bytes.split(|byte| *byte == b' ').next().unwrap_or_default();
    let Some(time) = time_of(word) else { return Some(Record { second: 0, is_stderr, bytes }) };
    let bytes = bytes.slice((word.len() + 1).min(bytes.len())..);
    (time >= start).then(|| Record { second: time.as_second(), is_stderr, bytes })
}

fn time_of(word: &[u8]) -> Option<Timestamp> {
    str::from_utf8(word).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use bollard::models::ContainerConfig;
    use knot_core::generation::Generation;
    use knot_engine::{InstanceId, Labels, Owner};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn an_instance_has_no_records_once_its_system_has_passed_on() {
        let labels = Labels {
            owner: Owner { cluster: Uuid::from_u128(1), home: Uuid::from_u128(2) },
            space: Uuid::from_u128(3),
            generation: Generation { term: 1, n: 1 },
            config_hash: "h".to_owned(),
        };
        let config =
            ContainerConfig { labels: Some(labels.to_map()), ..ContainerConfig::default() };
        let started_at = Some("1970-01-01T00:01:00Z".to_owned());
        let run = ContainerState { started_at, ..ContainerState::default() };
        let instance = Instance { id: InstanceId("x".to_owned()), labels, state: State::Running };
        let system = format!("/knot-dev.system.{}.1", Uuid::from_u128(4).simple());
        for (name, expected) in [
            ("/knot-dev-00000003-1-1".to_owned(), Some(60)),
            (format!("{system}.1.1.h"), Some(60)),
            (format!("{system}.1.2.h"), None),
            (system, None),
        ] {
            let container = ContainerInspectResponse {
                name: Some(name.clone()),
                config: Some(config.clone()),
                state: Some(run.clone()),
                ..ContainerInspectResponse::default()
            };
            let start = start_of_instance(&instance, container, Flavour::Docker);
            assert_eq!(start.map(Timestamp::as_second), expected, "{name}");
        }
    }

    #[test]
    fn the_times_of_docker_and_of_podman_are_split_off() {
        for message in ["1970-01-01T00:01:00.900000000Z a b\n", "1970-01-01T01:01:00+01:00 a b\n"] {
            let found =
                record(LogOutput::StdErr { message: message.into() }, Timestamp::UNIX_EPOCH);
            assert_eq!(found, Some(Record { second: 60, is_stderr: true, bytes: "a b\n".into() }));
        }
    }

    #[test]
    fn the_first_second_on_podman_counts_unless_an_earlier_generation_shares_it() {
        for (end, is_kept) in [
            ("0001-01-01T00:00:00Z", true),
            ("1970-01-01T00:00:59.9Z", true),
            ("1970-01-01T00:01:00.2Z", false),
            ("1970-01-01T00:01:00.9Z", true),
        ] {
            let state = ContainerState {
                started_at: Some("1970-01-01T00:01:00.5Z".to_owned()),
                finished_at: Some(end.to_owned()),
                ..ContainerState::default()
            };
            let output = LogOutput::StdOut { message: "1970-01-01T01:01:00+01:00 a\n".into() };
            let start = start_of(&state, Flavour::Podman).unwrap();
            assert_eq!(record(output, start).is_some(), is_kept, "{end}");
        }
    }

    #[test]
    fn an_earlier_generation_is_left_out_even_within_a_second() {
        let start = time_of(b"1970-01-01T00:01:00.5Z").unwrap();
        let is_kept = |message: &'static str| {
            record(LogOutput::StdOut { message: message.into() }, start).is_some()
        };
        assert!(
            !is_kept("1970-01-01T00:01:00.4Z old\n") && is_kept("1970-01-01T00:01:00.6Z new\n")
        );
    }
}

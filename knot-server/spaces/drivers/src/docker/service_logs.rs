//! Reads the logs of services, with the time of each record.

use std::collections::BTreeMap;

use bollard::container::LogOutput;
use futures_util::{StreamExt as _, future::BoxFuture};
use knot_engine::{
    Error, Instance, State,
    service_logs::{Record, Records, ServiceLogs},
};

use super::{
    Docker,
    engine::{Failure, state},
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
            let since = match since {
                Some(since) => since,
                // The container of a system also has the output of earlier generations.
                None => {
                    let found = client.inspect(&instance.id.0).await?;
                    let started = found.and_then(|one| one.state?.started_at);
                    started.and_then(|time| second_of(time.as_bytes())).unwrap_or(0)
                }
            };
            let convert = move |output: Result<LogOutput, Failure>| {
                output.map(record).map_err(|failure| flavour.engine(READ, failure))
            };
            Ok(client.timed_output(id, since, follow).map(convert).boxed())
        }))
    }
}

/// Splits a message of the engine into its time and the output.
fn record(output: LogOutput) -> Record {
    let is_stderr = matches!(output, LogOutput::StdErr { .. });
    let bytes = output.into_bytes();
    let time = bytes.split(|byte| *byte == b' ').next().unwrap_or_default();
    let (second, start) = second_of(time).map_or((0, 0), |second| (second, time.len() + 1));
    Record { second, is_stderr, bytes: bytes.slice(start.min(bytes.len())..) }
}

fn second_of(time: &[u8]) -> Option<i64> {
    Some(str::from_utf8(time).ok()?.parse::<jiff::Timestamp>().ok()?.as_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_docker_and_of_podman_are_split_off() {
        for message in ["1970-01-01T00:01:00.900000000Z a b\n", "1970-01-01T01:01:00+01:00 a b\n"] {
            let found = record(LogOutput::StdErr { message: message.into() });
            assert_eq!(found, Record { second: 60, is_stderr: true, bytes: "a b\n".into() });
        }
    }
}

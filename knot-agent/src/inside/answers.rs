//! The agent's answers to the commands in its space.

use std::time::Duration;

use knot_input::duration;
use knot_protocol::{
    agent::{
        MonitorConfig, PlannedStop, Startup,
        credentials::{Reply, Wanted},
        query::Listener,
        workspace::{MAX_PROBLEM_LEN, line},
    },
    clock::Timestamp,
};
use tokio::time::timeout;

use super::{Inside, messages::Outcome};
use crate::{advice, reception::Reception, stop_warning::time_left};

const UNEXPECTED: &str = "unexpected reply from the server: use the space's page";
/// Stands for the number in the address of a port.
const PLACEHOLDER: &str = "{port}";
/// How long a postponement may take to come back in the plan of the space's home.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);

impl Inside {
    pub(super) fn name(&self) -> &str {
        &self.sources.stop.0
    }

    pub(super) fn stop(&self) -> Option<PlannedStop> {
        self.sources.stop.1.borrow().stop
    }

    /// Returns the problems of the set-up.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut all = self.reception.as_ref().map(Reception::problems).unwrap_or_default();
        let report = self.reports.borrow();
        if let Startup::Failed(why) = &report.startup {
            all.push(format!("the startup script failed: {why}"));
        }
        all.extend(report.command_failure.iter().map(|why| format!("the main command {why}")));
        all.iter().map(|one| advice::without_commands(&line(one, MAX_PROBLEM_LEN))).collect()
    }

    pub(super) async fn status(&self) -> String {
        let page = self.address(None).await.unwrap_or_else(|why| why);
        let deadline = self.contact.ask(Wanted::Deadline {}, usize::MAX).await;
        let stops = stops(&self.sources.stop.1.borrow(), deadline.ok(), Timestamp::now());
        let mut lines = vec![format!("Space    {}\nPage     {page}", self.name())];
        lines.extend(stops.iter().map(|stop| format!("Stop     {stop}")));
        lines.extend(self.problems().iter().map(|problem| format!("Problem  {problem}")));
        lines.join("\n")
    }

    pub(super) async fn ports(&self) -> String {
        let listeners = self.sources.listeners.list().await;
        if listeners.is_empty() {
            return "No program listens on a port.".to_owned();
        }
        let pattern = self.addresses().await.ok().and_then(|(_, ports)| ports);
        let row = |one: &Listener| {
            let pattern = pattern.as_deref().filter(|_| one.speaks_http != Some(false));
            let address = pattern.unwrap_or("-").replace(PLACEHOLDER, &one.port.to_string());
            format!("{:<6} {:<16} {address}", one.port, line(&one.program, 16))
        };
        let rows: Vec<_> = listeners.iter().map(row).collect();
        format!("PORT   PROGRAM          ADDRESS\n{}", rows.join("\n"))
    }

    pub(super) async fn postpone(&self, minutes: Option<u32>) -> Outcome {
        // A second server could postpone the stop once more.
        match self.contact.ask(Wanted::Postponement { minutes }, 1).await? {
            Reply::Postponed { to } => {
                // `knot status` shows the home's plan.
                let mut plan = self.sources.stop.1.clone();
                let known = plan.wait_for(|config| config.stop.is_none_or(|stop| stop.at >= to));
                drop(timeout(PLAN_TIMEOUT, known).await);
                Ok(format!("{} now stops in {}.", self.name(), time_left(to, Timestamp::now())))
            }
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    /// Returns the address of a port, or else of the space's page.
    pub(super) async fn address(&self, port: Option<u16>) -> Outcome {
        let (page, ports) = self.addresses().await?;
        let address = match port {
            Some(port) => ports.map(|pattern| pattern.replace(PLACEHOLDER, &port.to_string())),
            None => Some(page),
        };
        address.ok_or_else(|| {
            "the server serves no ports: use `knot port-forward` on your computer".to_owned()
        })
    }

    pub(super) async fn refusal(&self) -> String {
        let page = self.page().await;
        format!(
            "inside a space, only `status`, `ports` and `postpone` work; for anything else, use {page} or the knot command on your computer"
        )
    }

    /// Returns the space's page for a message.
    pub(super) async fn page(&self) -> String {
        self.address(None).await.unwrap_or_else(|_| "the space's page".to_owned())
    }

    async fn addresses(&self) -> Result<(String, Option<String>), String> {
        match self.contact.ask(Wanted::Addresses {}, usize::MAX).await? {
            Reply::Addresses { page, ports } => Ok((page, ports)),
            _ => Err(UNEXPECTED.to_owned()),
        }
    }
}

/// Returns a line for each cause that will stop the space. `deadline` is a server's reply to [`Wanted::Deadline`].
fn stops(config: &MonitorConfig, deadline: Option<Reply>, now: Timestamp) -> Vec<String> {
    let (end, otherwise) = match deadline {
        Some(Reply::Deadline { at }) => (at, "none is planned"),
        _ => (None, "none is known; the space's page shows any time to live"),
    };
    let end = end.map(|at| (at, "its time to live ends; knot then deletes it"));
    let mut timed = Vec::from_iter(config.stop.map(|stop| (stop.at, stop.cause())));
    timed.extend(end);
    timed.sort_unstable();
    let timed =
        timed.into_iter().map(|(at, why)| format!("in {}, because {why}", time_left(at, now)));
    let idle =
        config.idle_timeout.map(|limit| format!("after {} without use", duration::format(limit)));
    let all = Vec::from_iter(timed.chain(idle));
    if all.is_empty() { vec![otherwise.to_owned()] } else { all }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_names_each_cause_of_a_stop() {
        let minutes = |count: i64| Timestamp(count * 60_000);
        let (mut config, now) = (MonitorConfig::default(), minutes(0));
        assert_eq!(stops(&config, Some(Reply::Deadline { at: None }), now), ["none is planned"]);
        assert!(stops(&config, None, now)[0].starts_with("none is known"));
        config.stop.get_or_insert_default().at = minutes(100);
        config.idle_timeout = Some(3_600);
        assert_eq!(
            stops(&config, Some(Reply::Deadline { at: Some(minutes(88)) }), now),
            [
                "in 88 minutes, because its time to live ends; knot then deletes it",
                "in 100 minutes, because it reaches its maximum uptime",
                "after 1h without use",
            ]
        );
    }
}

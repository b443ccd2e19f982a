//! Records why services have failed, during their start or later.

use knot_core::{
    agent::{
        excerpt,
        workspace::{EXITED_PREFIX, KEEPS_ENDING_LINE, RECOVERED_LINE},
    },
    id::Id,
    model::SetupProblemKind,
};
use knot_engine::{FailedService, Instance, Progress, Services};

use super::{addresses::NOWHERE, journal::Journal, limits::memory_advice};
use crate::context::Context;

/// The name of the step that starts services.
pub(super) const STEP: &str = "services";

/// A change of a service after its start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ServiceNews {
    Failed(FailedService),
    /// The service starts again and again.
    Restarting(FailedService),
    /// The service with this name no longer does so.
    Settled(String),
}

/// Records the services of a running instance that have failed since their start, or that have recovered.
pub(crate) async fn report_services(
    context: &Context,
    engine: &dyn Services,
    instance: &Instance,
    news: Vec<ServiceNews>,
) {
    let journal = Journal::new(
        context,
        Id::from_uuid(instance.labels.space),
        instance.labels.generation,
        true,
    );
    for one in news {
        match one {
            ServiceNews::Failed(FailedService { name, id, ended }) => {
                withdraw_names(&journal, engine, instance, &name).await;
                let output = log_output(engine, &name, &id, &journal.progress(STEP)).await;
                let advice = memory_advice(engine, &id, ended.status).await;
                record_failure(&journal, &name, &format!("{ended}{output}"), advice);
            }
            ServiceNews::Restarting(FailedService { name, id, .. }) => {
                record_restarts(&journal, engine, &name, &id).await;
            }
            ServiceNews::Settled(name) => journal.update(|status| {
                let kind = SetupProblemKind::ServiceRestarting;
                status.home_problems.retain(|one| one.kind != kind || one.subject != name);
            }),
        }
    }
    journal.publish().await;
}

pub(super) fn record_failure(journal: &Journal<'_>, name: &str, why: &str, advice: Option<String>) {
    let advice = advice.as_deref().unwrap_or("a restart of the space tries again");
    let message = format!("service {name} {why}; {advice}");
    journal.problem(SetupProblemKind::ServiceFailed, name, message);
}

pub(super) async fn record_restarts(
    journal: &Journal<'_>,
    engine: &dyn Services,
    name: &str,
    id: &str,
) {
    let output = log_output(engine, name, id, &journal.progress(STEP)).await;
    let advice = memory_advice(engine, id, None).await;
    let advice = advice.as_deref().unwrap_or("it starts again for half an hour");
    let message = format!("service {name} keeps ending{output}; {advice}");
    journal.problem(SetupProblemKind::ServiceRestarting, name, message);
}

pub(super) fn names_of(journal: &Journal<'_>, service: &str) -> Vec<String> {
    let aliases = journal.read(|status| status.aliases.get(service).cloned().unwrap_or_default());
    [service.to_owned()].into_iter().chain(aliases).collect()
}

/// Makes the names of a failed service reach nothing. Another service may listen on its port.
pub(super) async fn withdraw_names(
    journal: &Journal<'_>,
    engine: &dyn Services,
    instance: &Instance,
    service: &str,
) {
    if let Err(error) = engine.set_hosts(instance, &names_of(journal, service), NOWHERE).await {
        journal
            .progress(STEP)
            .line(format!("the name {service} may reach another service: {error}"));
    }
}

/// Returns whether a line of a service's output is one of those that the protocol defines for its supervisor.
fn is_from_supervisor(line: &str) -> bool {
    let status = line.strip_prefix(EXITED_PREFIX);
    [KEEPS_ENDING_LINE, RECOVERED_LINE].contains(&line)
        || status.is_some_and(|status| status.trim_end().parse::<u8>().is_ok())
}

/// Copies the last output of a service to the log, and returns the end of its own lines as a part of a message.
pub(super) async fn log_output(
    engine: &dyn Services,
    name: &str,
    id: &str,
    progress: &Progress,
) -> String {
    let output = engine.service_log(id).await.unwrap_or_default();
    let output = String::from_utf8_lossy(&output);
    output.lines().for_each(|line| progress.line(format!("{name}: {line}")));
    let own = output.split_inclusive('\n').filter(|line| !is_from_supervisor(line));
    match own.collect::<String>().as_bytes() {
        [] => String::new(),
        own => format!(" (last output: {})", excerpt(own)),
    }
}

//! Derives an agent's monitoring settings from its template.

use std::collections::BTreeSet;

use crate::{
    agent::{HealthCheck, MonitorConfig},
    model::Template,
};

/// Returns what the agents of a template's spaces must monitor. An invalid health check is treated
/// as none; it is rejected when a template is saved.
pub(super) fn monitor_config(template: &Template) -> MonitorConfig {
    let Template { health_interval, health_timeout, health_failures, idle_timeout, .. } = *template;
    let probe = template.health.parse().ok();
    let health = probe
        .map(|probe| HealthCheck::new(probe, health_interval, health_timeout, health_failures));
    let idle_timeout = idle_timeout.filter(|seconds| *seconds > 0);
    MonitorConfig {
        health,
        idle_timeout,
        agent_links: template.agent_links,
        forwards: BTreeSet::new(),
        stop: None,
    }
}

//! Validation rules for templates.
//!
//! No rule asks an engine, so every server gets the same result. The rules apply to a file when it
//! is uploaded, to a template after a merge, and to the evaluated fields when a space starts.
//!
//! A string can contain expressions, `${{ … }}`. They are replaced by an `x` for validation. The
//! start validates the results again.

mod backups;
mod container;
mod misread;
mod outgoing;
mod repositories;
mod services;
mod values;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use knot_core::{
    agent::{AGENT_LINKS_RANGE, FAILURES_RANGE, INTERVAL_RANGE, Probe, TIMEOUT_RANGE},
    model::{Parameter, ParameterKind, Template},
    names::check_name,
};

use self::values::{
    bind_source, capability, device, external_name, image, job, path, script, variable, volume_kind,
};
use crate::Platform;

pub(crate) use self::misread::probe_keyword;
pub use self::misread::{check_size, misread};

/// Maximum number of entries in a list or map.
const MAX_ENTRIES: usize = 500;
/// Minimum memory limit, in bytes. Engines reject smaller ones.
const MIN_MEMORY: u64 = 6 << 20;
/// Valid CPU limits, in thousandths of a core.
const ALLOWED_MILLICPUS: std::ops::RangeInclusive<u64> = 10..=1_024_000;
/// Valid limits for processes. Many machines have only 32,768 process ids, and one space must not use
/// up all of them.
const ALLOWED_PROCESSES: std::ops::RangeInclusive<u64> = 64..=16_384;
const SECONDS_PER_DAY: u64 = 24 * 60 * 60;
/// Days in a schedule.
const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
/// Features that a template can disable.
const FEATURES: [&str; 4] = ["terminal", "ssh", "ports", "exec"];

/// A violation of a rule by a template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("in `{field}`: {message}")]
pub struct Violation {
    /// The key in the template's document, such as `environment/PATH`.
    pub field: String,
    /// The problem, and what is expected instead.
    pub message: String,
}

/// Returns the violations of these rules. [`crate::validity`] adds those of expressions and patterns.
pub(crate) fn violations(template: &Template) -> Vec<Violation> {
    let mut validator = Validator { template, violations: Vec::new() };
    validator.names();
    validator.image();
    validator.powers();
    validator.container();
    validator.engine();
    validator.outgoing();
    validator.repositories();
    validator.services();
    validator.limits();
    validator.entries();
    validator.mount_points();
    validator.parameters();
    validator.lifecycle();
    validator.backups();
    validator.violations
}

/// Checks the mount point of something in a space, such as a volume. `what` names it in the
/// message.
///
/// # Errors
/// The path is invalid. The message is for the user who entered it.
pub fn check_path(what: &str, at: &str) -> Result<(), String> {
    path(what, at)
}

/// Replaces each expression in a string by an `x`.
///
/// # Errors
/// An expression is not closed.
fn without_expressions(text: &str) -> Result<Cow<'_, str>, String> {
    let mut rest = text;
    let mut plain = String::new();
    while let Some((before, after)) = rest.split_once("${{") {
        let Some((_, after)) = after.split_once("}}") else {
            return Err("an expression is not closed: `${{` without `}}`".to_owned());
        };
        plain.push_str(before);
        plain.push('x');
        rest = after;
    }
    if plain.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    plain.push_str(rest);
    Ok(Cow::Owned(plain))
}

struct Validator<'a> {
    template: &'a Template,
    violations: Vec<Violation>,
}

impl Validator<'_> {
    fn report(&mut self, field: impl Into<String>, why: impl Into<String>) {
        let field = field.into();
        // Reports only the first problem of each field.
        if !self.violations.iter().any(|violation| violation.field == field) {
            self.violations.push(Violation { field, message: why.into() });
        }
    }

    fn check(&mut self, field: impl Into<String>, result: Result<(), String>) {
        if let Err(why) = result {
            self.report(field, why);
        }
    }

    /// Checks a string that can contain expressions.
    fn text(
        &mut self,
        field: impl Into<String>,
        text: &str,
        rule: impl FnOnce(&str) -> Result<(), String>,
    ) {
        let result = without_expressions(text).and_then(|plain| rule(&plain));
        self.check(field, result);
    }

    fn names(&mut self) {
        let template = self.template;
        self.check("name", check_name("name", &template.name));
        if let Err(error) = template.platform.parse::<Platform>() {
            self.report("platform", error.to_string());
        }
        for zone in &template.zones {
            let name = zone.strip_prefix('!').unwrap_or(zone);
            self.check(format!("zones/{zone}"), external_name("zone", name));
        }
    }

    /// Returns whether the platform runs containers. An invalid platform counts as one that does.
    fn containers(&self) -> bool {
        self.template.platform.parse().ok().is_none_or(Platform::runs_containers)
    }

    /// Returns whether the platform is Docker or Podman. An invalid platform counts as one of them.
    fn is_docker_or_podman(&self) -> bool {
        let platform = self.template.platform.parse().ok();
        matches!(platform, None | Some(Platform::Docker | Platform::Podman))
    }

    fn image(&mut self) {
        let template = self.template;
        let platform = &template.platform;
        let runs_jobs = platform.parse().is_ok_and(Platform::runs_jobs);
        if template.image.is_empty() {
            let has_job = runs_jobs && !template.job.is_empty();
            if self.containers() && !has_job {
                let why = format!("platform {platform} needs an `image`, such as debian:bookworm");
                self.report("image", why);
            }
        } else if self.containers() {
            self.text("image", &template.image, image);
        } else {
            self.report(
                "image",
                format!("platform {platform} does not run images: remove `image`"),
            );
        }
        if !template.registry_user.is_empty() {
            self.text("registry_user", &template.registry_user, |user| external_name("user", user));
        }
        if template.registry_user.is_empty() != template.registry_password.is_none() {
            self.report(
                "registry_user",
                "a registry needs a user and a password: set both or neither",
            );
        }
        if !template.job.is_empty() {
            self.text("job", &template.job, job);
        }
        if !template.network.is_empty() {
            self.text("network", &template.network, |name| external_name("network", name));
        }
        if template.network == "host" && template.any_port {
            self.report(
                "any_port",
                "on network host, `any_port` would open the host's own services to visitors: list the \
                 space's `ports` instead",
            );
        }
    }

    fn limits(&mut self) {
        let template = self.template;
        if template.memory.is_some_and(|memory| memory < MIN_MEMORY) {
            self.report("memory", "too little memory: expected at least 6m");
        }
        if template.millicpus.is_some_and(|cpus| !ALLOWED_MILLICPUS.contains(&cpus)) {
            self.report("millicpus", "invalid number of CPUs: expected 0.01 to 1024");
        }
        if template.max_processes.is_some_and(|count| !ALLOWED_PROCESSES.contains(&count)) {
            let (min, max) = (ALLOWED_PROCESSES.start(), ALLOWED_PROCESSES.end());
            self.report("max_processes", format!("expected {min} to {max} processes"));
        }
    }

    fn entries(&mut self) {
        let template = self.template;
        if template.command.len() > MAX_ENTRIES {
            self.report("command", format!("more than {MAX_ENTRIES} arguments"));
        }
        for part in &template.command {
            self.text("command", part, |part| match part.contains('\0') {
                true => Err("the command contains a zero byte".to_owned()),
                false => Ok(()),
            });
        }
        for (name, value) in &template.environment {
            self.text(format!("environment/{name}"), value, |value| variable(name, value));
        }
        for (field, count) in [
            ("environment", template.environment.len()),
            ("ports", template.ports.len()),
            ("private_ports", template.private_ports.len()),
            ("mounts", template.mounts.len()),
            ("volumes", template.volumes.len()),
            ("capabilities", template.capabilities.len()),
            ("devices", template.devices.len()),
            ("groups", template.groups.len()),
            ("zones", template.zones.len()),
            ("repositories", template.repositories.len()),
            ("parameters", template.declared().len()),
        ] {
            if count > MAX_ENTRIES {
                self.report(field, format!("more than {MAX_ENTRIES} entries"));
            }
        }
        self.ports();
        for name in &template.capabilities {
            self.check(format!("capabilities/{name}"), capability(name));
            // Dropping one is not a power, but needs a container too.
            self.needs_containers(format!("capabilities/{name}"));
        }
        for name in &template.devices {
            self.check(format!("devices/{name}"), device(name));
        }
    }

    fn ports(&mut self) {
        let mut published = BTreeMap::new();
        for (name, port) in &self.template.ports {
            let field = format!("ports/{name}");
            self.check(field.clone(), check_name("port name", name));
            if port.number == 0 {
                self.report(field.clone(), "invalid port: expected 1 to 65535");
            }
            if let Some(number) = port.published
                && let Some(other) = published.insert(number, name)
            {
                self.report(
                    field,
                    format!("{other} and {name} are both published on port {number}"),
                );
            }
        }
    }

    /// Checks volumes and bind mounts.
    fn mount_points(&mut self) {
        let template = self.template;
        let mut taken: BTreeMap<&str, &str> = BTreeMap::new();
        for (name, at) in &template.volumes {
            let field = format!("volumes/{name}");
            self.check(field.clone(), check_name("volume name", name));
            self.text(field.clone(), at, |at| path(&format!("volume {name}"), at));
            if let Some(other) = taken.insert(at, name) {
                self.report(field, format!("{other} and {name} are both mounted at {at}"));
            }
        }
        for name in template.volumes.keys() {
            let field = format!("volumes/{name}");
            if template.volume_sizes.get(name).is_some_and(|size| *size == 0) {
                self.report(
                    field.clone(),
                    format!("the size of volume {name} must be greater than 0"),
                );
            }
            if let Some(kind) = template.volume_kinds.get(name) {
                self.check(field, volume_kind(name, kind, &template.platform));
            }
        }
        for (at, source) in &template.mounts {
            let field = format!("mounts/{at}");
            self.text(field.clone(), at, |at| path("a mount", at));
            self.text(field.clone(), source, |source| bind_source(at, source));
            if let Some(other) = taken.insert(at, "a mount") {
                self.report(field, format!("volume {other} is also mounted at {at}"));
            }
        }
    }

    fn parameters(&mut self) {
        for (name, parameter) in &self.template.declared() {
            if let Err((part, why)) = check_parameter(name, parameter) {
                self.report(format!("parameters/{name}/{part}"), why);
            }
        }
        for (key, value) in &self.template.parameters {
            let field = || format!("parameters/{key}");
            match key.rsplit_once('/') {
                Some((_, "type")) if ParameterKind::from_name(value).is_none() => {
                    let why = format!(
                        "invalid type `{value}`: expected text, number, bool, choice or secret"
                    );
                    self.report(field(), why);
                }
                Some((_, part)) if Parameter::PARTS.contains(&part) => {}
                _ => self.report(field(), format!("unknown parameter setting `{key}`")),
            }
        }
    }

    /// Checks scripts, features, health checks and schedules.
    fn lifecycle(&mut self) {
        let template = self.template;
        self.text("startup_script", &template.startup_script, script);
        self.text("shutdown_script", &template.shutdown_script, script);
        for feature in &template.disabled_features {
            if !FEATURES.contains(&feature.as_str()) {
                let why =
                    format!("unknown feature `{feature}`: expected one of {}", FEATURES.join(", "));
                self.report(format!("disabled_features/{feature}"), why);
            }
        }
        if !template.health.is_empty()
            && let Err(error) = template.health.parse::<Probe>()
        {
            self.report("health", format!("invalid health check `{}`: {error}", template.health));
        }
        for (field, value, allowed, unit) in [
            ("health_interval", template.health_interval, INTERVAL_RANGE, " seconds"),
            ("health_timeout", template.health_timeout, TIMEOUT_RANGE, " seconds"),
            ("health_failures", template.health_failures, FAILURES_RANGE, ""),
        ] {
            if value.is_some_and(|value| !allowed.contains(&value)) {
                let (min, max) = (allowed.start(), allowed.end());
                self.report(field, format!("expected {min} to {max}{unit}"));
            }
        }
        if template.health_restarts.is_some_and(|count| count > 1_000) {
            self.report("health_restarts", "expected 0 to 1000");
        }
        if template.agent_links.is_some_and(|count| !AGENT_LINKS_RANGE.contains(&count)) {
            let (min, max) = (AGENT_LINKS_RANGE.start(), AGENT_LINKS_RANGE.end());
            self.report("agent_links", format!("expected {min} to {max} servers"));
        }
        if template.max_postponement.is_some_and(|seconds| seconds > 366 * SECONDS_PER_DAY) {
            self.report("max_postponement", "the time is too long: expected at most 366d");
        }
        for (field, seconds) in [
            ("idle_timeout", template.idle_timeout),
            ("max_uptime", template.max_uptime),
            ("max_ttl", template.max_ttl),
            ("delete_after", template.delete_after),
        ] {
            if seconds.is_some_and(|seconds| !(1..=366 * SECONDS_PER_DAY).contains(&seconds)) {
                self.report(field, "expected one second to one year");
            }
        }
        if template.startup_timeout.is_some_and(|seconds| !(1..=SECONDS_PER_DAY).contains(&seconds))
        {
            self.report("startup_timeout", "expected one second to 24 hours");
        }
        for day in template.schedule.keys() {
            if !DAYS.contains(&day.as_str()) {
                let why = format!("invalid day `{day}`: expected one of {}", DAYS.join(", "));
                self.report(format!("schedule/{day}"), why);
            }
        }
    }
}

/// Returns the first invalid part of a parameter, and the problem.
fn check_parameter(name: &str, parameter: &Parameter) -> Result<(), (&'static str, String)> {
    let Parameter { kind, default, choices, pattern, min, max, .. } = parameter;
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if name.len() > 63
        || !name.starts_with(|first: char| first.is_ascii_alphabetic())
        || !name.chars().all(allowed)
    {
        let why = format!(
            "invalid parameter name `{name}`: expected up to 63 letters, digits and _, beginning with a letter"
        );
        return Err(("type", why));
    }
    let distinct: BTreeSet<_> = choices.iter().collect();
    if *kind == ParameterKind::Choice && choices.is_empty() {
        return Err(("choices", format!("{name} has type choice: add its `choices`")));
    }
    if *kind != ParameterKind::Choice && !choices.is_empty() {
        return Err(("choices", format!("{name} has type {kind}: only type choice has `choices`")));
    }
    if distinct.len() < choices.len() || choices.len() > MAX_ENTRIES {
        return Err(("choices", format!("choices must be unique, and at most {MAX_ENTRIES}")));
    }
    if !matches!(kind, ParameterKind::Text | ParameterKind::Secret) && !pattern.is_empty() {
        return Err((
            "pattern",
            format!("{name} has type {kind}: only types text and secret have a `pattern`"),
        ));
    }
    if *kind != ParameterKind::Number && (min.is_some() || max.is_some()) {
        return Err((
            "min",
            format!("{name} has type {kind}: only type number has `min` and `max`"),
        ));
    }
    if let (Some(min), Some(max)) = (min, max)
        && min > max
    {
        return Err(("min", format!("`min` is {min}, which is larger than `max`, {max}")));
    }
    match default {
        Some(_) if *kind == ParameterKind::Secret => Err((
            "default",
            "a secret cannot have a default, because every user could read it: use a secret variable".to_owned(),
        )),
        Some(value) => parameter
            .accepts(value)
            .map_err(|why| ("default", format!("invalid default of {name}: {why}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;

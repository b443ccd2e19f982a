//! Converts between the structure of a template file and the template's document.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    model::{self, ParameterKind, Persist, Template, TimeRange},
    secrets::Sealed,
};
use knot_input::{keyword, outgoing::Entry, path, repository::Prefix};

use super::{
    fields::{Bytes, Command, Cpus, Duration, FullVolume, Groups, Volume},
    form::{Backup, Features, Form, Health, Parameter, Registry, Schedule},
    words,
};
use crate::platform::Platform;

/// The placeholder that files contain for a stored password.
const SEALED: &str = "sealed";
/// Maximum length of the name of an icon, in bytes.
const MAX_ICON_LEN: usize = 64;
/// Maximum length of a read-me, in bytes.
pub const MAX_README_LEN: usize = 64 << 10;

/// The registry password in a file.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    /// The stored password stays.
    Unchanged,
    /// A new password.
    Plain(String),
}

/// An invalid value: the key of the template's document, and the message.
pub(super) struct InvalidValue(pub(super) String, pub(super) String);

/// Returns whether spaces on a platform can keep their systems.
pub(super) fn can_keep_system(platform: &str) -> bool {
    matches!(platform.parse(), Ok(Platform::Docker | Platform::Podman))
}

/// Converts a file into a template. If the file contains a password, the template gets an empty
/// one, and the password is returned separately.
pub(super) fn template(form: Form) -> Result<(Template, Option<Password>), InvalidValue> {
    let pull = form.pull.as_deref().map(words::pull_policy).transpose();
    let persist = form.persist.as_deref().map(words::persist).transpose();
    let capabilities = form.capabilities.iter().flatten().map(|name| keyword::capability(name));
    let mounts =
        form.mounts.iter().map(|(at, source)| (path::normal(at), path::mount_source(source)));
    let outgoing = form.outgoing.as_deref().map(outgoing).transpose()?.flatten();
    let platform = keyword::normal(&form.platform);
    let most = if can_keep_system(&platform) { Persist::All } else { Persist::Volumes };
    let mut template = Template {
        name: form.name,
        description: form.description.unwrap_or_default(),
        icon: limited(form.icon.as_deref().map(keyword::normal), "icon", MAX_ICON_LEN)?,
        readme: limited(form.readme, "readme", MAX_README_LEN)?,
        platform,
        image: form.image.unwrap_or_default(),
        pull: pull.map_err(|why| InvalidValue("pull".to_owned(), why))?,
        entrypoint: form.entrypoint,
        command: form.command.unwrap_or_default().0,
        environment: form.environment,
        any_port: form.any_port,
        mounts: map(mounts, "mounts")?,
        network: form.network.unwrap_or_default(),
        allow_sudo: form.allow_sudo,
        memory: form.memory.map(|memory| memory.0),
        shm_size: form.shm_size.map(|size| size.0),
        millicpus: form.cpus.map(|cpus| cpus.0),
        max_processes: form.max_processes,
        capabilities: set(capabilities, "capabilities")?,
        devices: set(form.devices.iter().map(|device| path::normal(device)), "devices")?,
        runtime: form.runtime.unwrap_or_default(),
        privileged: form.privileged,
        allow_docker: form.allow_docker,
        persist: persist.map_err(|why| InvalidValue("persist".to_owned(), why))?.unwrap_or(most),
        repositories: prefixes(&form.repositories)?.into(),
        devcontainer: form.devcontainer,
        known_hosts: form.known_hosts.unwrap_or_default(),
        job: form.job.unwrap_or_default(),
        startup_script: form.startup_script.unwrap_or_default(),
        startup_timeout: form.startup_timeout.map(|time| time.0),
        shutdown_script: form.shutdown_script.unwrap_or_default(),
        everybody: form.groups.as_ref().and_then(Groups::names).is_none().then_some(true).into(),
        zones: set(form.zones.unwrap_or_default(), "zones")?,
        idle_timeout: form.idle_timeout.map(|time| time.0),
        max_uptime: form.max_uptime.map(|time| time.0),
        max_postponement: form.max_postponement.map(|time| time.0),
        max_ttl: form.max_ttl.map(|time| time.0),
        delete_after: form.delete_after.map(|time| time.0),
        outgoing_limited: outgoing.is_some(),
        outgoing_any: (form.outgoing.is_some() && outgoing.is_none()).then_some(true).into(),
        outgoing: outgoing.unwrap_or_default().into(),
        agent_links: form.agent_links,
        start_on_connect: form.start_on_connect,
        start_on_visit: form.start_on_visit,
        retired: form.retired.unwrap_or_default(),
        ..Template::default()
    };
    for (name, text) in form.ports {
        let port = words::port(&text).map_err(|why| InvalidValue(format!("ports/{name}"), why))?;
        template.ports.insert(name, port);
    }
    for port in form.private_ports.unwrap_or_default() {
        let number = template.ports.get(&port).map(|named| named.number);
        let number = number.or_else(|| port.parse().ok().filter(|number| *number > 0));
        template.private_ports.insert(number.ok_or_else(|| {
            let why = format!("`{port:.80}` is no port: use a number, or a name from `ports`");
            InvalidValue("private_ports".to_owned(), why)
        })?);
    }
    for (name, Volume(volume)) in form.volumes {
        if let Some(Bytes(size)) = volume.size {
            template.volume_sizes.insert(name.clone(), size);
        }
        if let Some(kind) = volume.kind {
            template.volume_kinds.insert(name.clone(), keyword::normal_prefix(&kind));
        }
        if volume.keep {
            template.volume_keeps.insert(name.clone());
        }
        template.volumes.insert(name, path::normal(&volume.path));
    }
    for (name, service) in form.services {
        let entries = service.entries(&name);
        template
            .services
            .extend(entries.map_err(|why| InvalidValue(format!("services/{name}"), why))?);
    }
    for (name, parameter) in form.parameters {
        template.parameters.extend(declaration(&name, parameter)?);
    }
    if let Some(Features { terminal, ssh, ports, exec }) = form.features {
        let all = [("terminal", terminal), ("ssh", ssh), ("ports", ports), ("exec", exec)];
        let disabled = all.into_iter().filter(|(_, on)| *on == Some(false));
        template.disabled_features = disabled.map(|(name, _)| name.to_owned()).collect();
    }
    if let Some(health) = form.health {
        template.health = health.check.map(check).unwrap_or_default();
        template.health_interval = health.interval.map(|time| time.0);
        template.health_timeout = health.timeout.map(|time| time.0);
        template.health_failures = health.failures;
        template.health_restarts = health.restarts;
    }
    if let Some(backup) = form.backup {
        template.backup_disabled = backup.enabled == Some(false);
        template.keepers_disabled = backup.keepers == Some(false);
        template.backup_interval = backup.interval.map(|time| time.0);
        let keep = backup.keep.into_iter().map(|(rule, count)| (keyword::normal(&rule), count));
        template.backup_keep = map(keep, "backup_keep")?;
        template.backup_before = backup.before.unwrap_or_default();
        template.backup_after = backup.after.unwrap_or_default();
    }
    if let Some(schedule) = form.schedule {
        template.schedule_starts = schedule.start;
        for (day, hours) in days(schedule) {
            let range: TimeRange = hours.parse().map_err(|error: model::ParsePartError| {
                InvalidValue(format!("schedule/{day}"), format!("invalid hours `{hours}`: {error}"))
            })?;
            template.schedule.insert(day.to_owned(), range);
        }
    }
    let password = form.registry.map(|Registry { user, password }| {
        template.registry_user = user;
        template.registry_password = Some(Sealed::default());
        if password == SEALED { Password::Unchanged } else { Password::Plain(password) }
    });
    Ok((template, password))
}

/// Converts a template into the file that describes it.
pub(super) fn form(template: &Template, groups: Option<Vec<String>>) -> Form {
    let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let list = |set: &BTreeSet<String>| Vec::from_iter(set.iter().cloned());
    let port_name = |number: &u16| {
        let named = template.ports.iter().find(|(_, port)| port.number == *number);
        named.map_or_else(|| number.to_string(), |(name, _)| name.clone())
    };
    let optional_list = |set: &BTreeSet<String>| (!set.is_empty()).then(|| list(set));
    let time = |seconds: Option<u64>| seconds.map(Duration);
    let volume = |(name, path): (&String, &String)| {
        let full = FullVolume {
            path: path.clone(),
            size: template.volume_sizes.get(name).copied().map(Bytes),
            kind: template.volume_kinds.get(name).cloned(),
            keep: template.volume_keeps.contains(name),
        };
        (name.clone(), Volume(full))
    };
    let parameter = |(name, parameter): (String, model::Parameter)| {
        let kind = (parameter.kind != ParameterKind::Text).then(|| parameter.kind.to_string());
        let form = Parameter {
            kind,
            description: non_empty(&parameter.description),
            default: parameter.default,
            choices: parameter.choices,
            pattern: non_empty(&parameter.pattern),
            min: parameter.min,
            max: parameter.max,
            required: parameter.required,
        };
        (name, form)
    };
    Form {
        name: template.name.clone(),
        description: non_empty(&template.description),
        icon: non_empty(&template.icon),
        readme: non_empty(&template.readme),
        platform: template.platform.clone(),
        image: non_empty(&template.image),
        registry: non_empty(&template.registry_user)
            .map(|user| Registry { user, password: SEALED.to_owned() }),
        pull: template.pull.map(|policy| policy.to_string()),
        entrypoint: template.entrypoint,
        command: Some(Command(template.command.clone())).filter(|command| !command.0.is_empty()),
        environment: template.environment.clone(),
        ports: template.ports.iter().map(|(name, port)| (name.clone(), port.to_string())).collect(),
        any_port: template.any_port,
        private_ports: optional_list(&template.private_ports.iter().map(port_name).collect()),
        mounts: template.mounts.clone(),
        volumes: template.volumes.iter().map(volume).collect(),
        network: non_empty(&template.network),
        allow_sudo: template.allow_sudo,
        memory: template.memory.map(Bytes),
        shm_size: template.shm_size.map(Bytes),
        cpus: template.millicpus.map(Cpus),
        max_processes: template.max_processes,
        capabilities: optional_list(&template.capabilities),
        devices: list(&template.devices),
        runtime: non_empty(&template.runtime),
        privileged: template.privileged,
        allow_docker: template.allow_docker,
        persist: (template.persist == Persist::All || can_keep_system(&template.platform))
            .then(|| template.persist.to_string()),
        services: template
            .declared_services()
            .into_iter()
            .map(|(name, one)| (name, one.into()))
            .collect(),
        repositories: list(&template.repositories),
        devcontainer: template.devcontainer,
        known_hosts: non_empty(&template.known_hosts),
        parameters: template.declared().into_iter().map(parameter).collect(),
        job: non_empty(&template.job),
        startup_script: non_empty(&template.startup_script),
        startup_timeout: time(template.startup_timeout),
        shutdown_script: non_empty(&template.shutdown_script),
        groups: groups.map(Groups::List),
        zones: optional_list(&template.zones),
        features: features(template),
        health: Some(Health {
            check: non_empty(&template.health),
            interval: time(template.health_interval),
            timeout: time(template.health_timeout),
            failures: template.health_failures,
            restarts: template.health_restarts,
        })
        .filter(|health| *health != Health::default()),
        idle_timeout: time(template.idle_timeout),
        schedule: Some(schedule(template)).filter(|schedule| *schedule != Schedule::default()),
        max_uptime: time(template.max_uptime),
        max_postponement: time(template.max_postponement),
        max_ttl: time(template.max_ttl),
        delete_after: time(template.delete_after),
        outgoing: match template.limits_outgoing() {
            true => Some(list(&template.outgoing)),
            false => template.outgoing_any.map(|_| vec!["any".to_owned()]),
        },
        backup: Some(Backup {
            enabled: template.backup_disabled.then_some(false),
            keepers: template.keepers_disabled.then_some(false),
            interval: time(template.backup_interval),
            keep: template.backup_keep.clone(),
            before: non_empty(&template.backup_before),
            after: non_empty(&template.backup_after),
        })
        .filter(|backup| *backup != Backup::default()),
        agent_links: template.agent_links,
        start_on_connect: template.start_on_connect,
        start_on_visit: template.start_on_visit,
        retired: template.retired.then_some(true),
    }
}

/// Returns a health check with its keyword in lower case. The rest stays as it is, so that applying
/// a file again changes nothing.
fn check(text: String) -> String {
    match text.split_once(':') {
        Some((kind, rest)) => format!("{}:{rest}", kind.to_ascii_lowercase()),
        None => text,
    }
}

/// Returns the entries of `repositories` in their canonical form.
fn prefixes(entries: &[String]) -> Result<BTreeSet<String>, InvalidValue> {
    let canonical = |entry: &String| match Prefix::parse(entry) {
        Ok(prefix) => Ok(prefix.to_string()),
        Err(error) => Err(InvalidValue(format!("repositories/{entry}"), error.to_string())),
    };
    entries.iter().map(canonical).collect()
}

/// Returns the entries of `outgoing` in their canonical form, or `None` for `any`.
fn outgoing(entries: &[String]) -> Result<Option<BTreeSet<String>>, InvalidValue> {
    let canonical = |entry: &String| match Entry::parse(entry) {
        Ok(entry) => Ok(entry.to_string()),
        Err(error) => Err(InvalidValue(format!("outgoing/{entry}"), error.to_string())),
    };
    match entries {
        [word] if keyword::normal(word) == "any" => Ok(None),
        [word] if keyword::normal(word) == "none" => Ok(Some(BTreeSet::new())),
        _ => entries.iter().map(canonical).collect::<Result<_, _>>().map(Some),
    }
}

/// Collects entries whose keys may have become equal in their normal form.
fn map<T>(
    entries: impl Iterator<Item = (String, T)>,
    field: &str,
) -> Result<BTreeMap<String, T>, InvalidValue> {
    let entries: Vec<_> = entries.collect();
    set(entries.iter().map(|(key, _)| key.clone()), field)?;
    Ok(entries.into_iter().collect())
}

fn limited(text: Option<String>, field: &str, max: usize) -> Result<String, InvalidValue> {
    let text = text.unwrap_or_default();
    if text.len() > max {
        let why = format!("the value is too long: write at most {max} bytes");
        return Err(InvalidValue(field.to_owned(), why));
    }
    Ok(text)
}

fn set(
    list: impl IntoIterator<Item = String>,
    field: &str,
) -> Result<BTreeSet<String>, InvalidValue> {
    let mut set = BTreeSet::new();
    for item in list {
        if set.contains(&item) {
            return Err(InvalidValue(
                format!("{field}/{item}"),
                format!("duplicate entry `{item}`"),
            ));
        }
        set.insert(item);
    }
    Ok(set)
}

fn declaration(name: &str, form: Parameter) -> Result<Vec<(String, String)>, InvalidValue> {
    let invalid = |part: &str, why: String| InvalidValue(format!("parameters/{name}/{part}"), why);
    let kind = match &form.kind {
        None => ParameterKind::Text,
        Some(word) => words::parameter_kind(word).map_err(|why| invalid("type", why))?,
    };
    if [form.min, form.max].into_iter().flatten().any(|number| !number.is_finite()) {
        return Err(invalid("min", "`min` and `max` must be finite numbers".to_owned()));
    }
    let parameter = model::Parameter {
        kind,
        description: form.description.unwrap_or_default(),
        default: form.default.map(|value| words::parameter_value(kind, &form.choices, value)),
        choices: form.choices,
        pattern: form.pattern.unwrap_or_default(),
        min: form.min,
        max: form.max,
        required: form.required,
    };
    Ok(parameter.entries(name))
}

fn features(template: &Template) -> Option<Features> {
    let disabled = |name: &str| template.disabled_features.contains(name).then_some(false);
    Some(Features {
        terminal: disabled("terminal"),
        ssh: disabled("ssh"),
        ports: disabled("ports"),
        exec: disabled("exec"),
    })
    .filter(|features| *features != Features::default())
}

fn days(schedule: Schedule) -> impl Iterator<Item = (&'static str, String)> {
    let Schedule { mon, tue, wed, thu, fri, sat, sun, start: _ } = schedule;
    let all = [
        ("mon", mon),
        ("tue", tue),
        ("wed", wed),
        ("thu", thu),
        ("fri", fri),
        ("sat", sat),
        ("sun", sun),
    ];
    all.into_iter().filter_map(|(day, hours)| Some((day, hours?)))
}

fn schedule(template: &Template) -> Schedule {
    let day = |name: &str| template.schedule.get(name).map(TimeRange::to_string);
    Schedule {
        mon: day("mon"),
        tue: day("tue"),
        wed: day("wed"),
        thu: day("thu"),
        fri: day("fri"),
        sat: day("sat"),
        sun: day("sun"),
        start: template.schedule_starts,
    }
}

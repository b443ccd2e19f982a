//! Templates, from which spaces are created.
//!
//! # Adding a field
//!
//! A plain field needs four source files, in addition to the code that acts on it. It is then read
//! from files, stored, merged and exported. The function that writes a template is generated from
//! the declaration.
//!
//! 1. `knot-core/src/model/template.rs`: declare the field, and raise the version. The compiler
//!    then asks for it in `config_hash` and `needed_features`. Hash it if a start uses it, and only
//!    if it is set, so that existing hashes stay.
//! 2. `knot-server/spaces/templates/src/powers.rs`: the compiler asks whether the field is a power.
//!    A plain one is not.
//! 3. `knot-server/spaces/templates/src/template_file/form.rs`: add it to `Form`. Its comment goes
//!    into the schema.
//! 4. `knot-server/spaces/templates/src/template_file/convert.rs`: convert it in both directions.
//!    The compiler asks only for the export, so set and check the field in `tests.rs` next to it.
//!
//! Add the line that a failing test prints to `knot-core/tests/corpus/declarations.txt`. Update the
//! schema: `KNOT_UPDATE_OPENAPI=1 cargo test -p knot-server --test integration description`.
//!
//! Other fields need more. If the field:
//!
//! - has invalid values, or expressions, extend `rules.rs` or `render.rs` of `knot-templates`.
//! - belongs in the API's summary of a template, extend `templates.rs` of `knot-api` and of
//!   `knot-server-views`.
//! - asks something of the host, add a variant to `Power`. The compiler leads you to each rule;
//!   never answer it with a wildcard. Return the variant in `powers.rs` of `knot-engine`
//!   too, and add a row to `knot-server/tests/integration/api/powers.rs`.

mod overwrite;
mod parameters;
mod parts;
mod services;

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use self::overwrite::entity_with_overwrite;
pub use self::{
    parameters::{Parameter, ParameterKind},
    parts::{ParsePartError, Persist, Port, Protocol, PullPolicy, TimeRange},
    services::Service,
};
use super::Group;
use crate::{agent::Probe, id::Id, sealing::Sealed};

/// The keys of a template's `backup_keep`.
pub const BACKUP_RULES: [&str; 4] = ["last", "days", "weeks", "months"];

entity_with_overwrite! {
    /// The configuration from which spaces are created. Each setting is a field of its own, so that
    /// concurrent edits merge.
    pub struct Template("template", 16) {
        /// The name.
        name: Field<String>,
        /// A description for users.
        description: Field<String>,
        /// Whether the template is retired. Its spaces keep working, but no new ones can be
        /// created.
        retired: Field<bool>,
        /// The platform that runs the spaces: `local`, `docker`, …
        platform: Field<String>,
        /// The container image; empty if the platform has none.
        image: Field<String>,
        /// The user name for the image's registry; empty for anonymous access.
        registry_user: Field<String>,
        /// The registry user's password, sealed for the field `registry_password`.
        registry_password: Field<Option<Sealed>>,
        /// The command that runs next to the agent; empty for none.
        command: Field<Vec<String>>,
        /// Environment variables by name.
        environment: Map<String, String>,
        /// Ports that programs in the space listen on, by name.
        ports: Map<String, Port>,
        /// Whether users can also open other ports of the spaces over HTTP.
        any_port: Field<bool>,
        /// Host directories of the bind mounts, such as `/srv/data` or `/srv/data:ro`, by mount
        /// point.
        mounts: Map<String, String>,
        /// Mount points of the volumes, by volume name.
        volumes: Map<String, String>,
        /// Sizes of the volumes in bytes, by volume name.
        volume_sizes: Map<String, u64>,
        /// The kind of each volume that is not of the platform's default kind, by volume name:
        /// `host`, or `csi:` and a plugin id.
        volume_kinds: Map<String, String>,
        /// Names of the volumes that outlive their space.
        volume_keeps: Set<String>,
        /// The engine's network to connect to; empty for the driver's default.
        network: Field<String>,
        /// Whether programs in the space can gain privileges, as `sudo` does.
        allow_sudo: Field<bool>,
        /// The memory limit, in bytes.
        memory: Field<Option<u64>>,
        /// The CPU limit, in thousandths of a core.
        millicpus: Field<Option<u64>>,
        /// The maximum number of processes and threads, if it is not the driver's default.
        max_processes: Field<Option<u64>>,
        /// Linux capabilities to add to the engine's defaults. A leading `-` drops one.
        capabilities: Set<String>,
        /// Devices of the host: `/dev/kvm`, or `/dev/a:/dev/b:rw`.
        devices: Set<String>,
        /// Parameters that users set for each space, as entries `<name>/<part>`. The parts are
        /// `type`, `description`, `default`, `choices`, `pattern`, `min`, `max` and `required`.
        parameters: Map<String, String>,
        /// A job in HCL, for platform `nomad`. If empty, the job is built from the other fields.
        job: Field<String>,
        /// A script that the agent runs before the command; empty for none.
        startup_script: Field<String>,
        /// A script that the agent runs before it stops; empty for none.
        shutdown_script: Field<String>,
        /// The groups whose members may use the template.
        groups: Set<Id<Group>> [RemovalWins],
        /// `Some(true)` if all users may use the template, or else `None`: never false, so that a
        /// removal wins.
        everybody: Field<Option<bool>> [RemovalWins],
        /// Zones in which the spaces may be placed, or with a leading `!`, may not. Any zone if
        /// empty.
        zones: Set<String>,
        /// Disabled features: `terminal`, `ssh`, `ports`, `exec`.
        disabled_features: Set<String>,
        /// The health check: `tcp:PORT`, `http://…`, `https://…`, or `exec:` and a shell command.
        /// If empty, a space is healthy while its agent is connected.
        health: Field<String>,
        /// Seconds between two health checks.
        health_interval: Field<Option<u64>>,
        /// Timeout of a health check, in seconds.
        health_timeout: Field<Option<u64>>,
        /// Number of failed checks in a row after which a space is unhealthy.
        health_failures: Field<Option<u64>>,
        /// Number of times in a row that an unhealthy or crashed space is restarted; 0 for never.
        health_restarts: Field<Option<u64>>,
        /// Seconds without activity after which a space is stopped.
        idle_timeout: Field<Option<u64>>,
        /// The hours in which spaces run, by the day on which they start (`mon` to `sun`), in the
        /// owner's time zone.
        schedule: Map<String, TimeRange>,
        /// Whether the schedule also starts spaces, instead of only stopping them.
        schedule_starts: Field<bool>,
        /// Seconds after which a running space is stopped.
        max_uptime: Field<Option<u64>>,
        /// Number of servers that each agent connects to; 2 by default.
        agent_links: Field<Option<u64>>,
        /// Whether a connection to a stopped space starts it.
        start_on_connect: Field<bool>,
        /// Whether a request to a port of a stopped space starts it, even if the visitor may only
        /// open the port.
        start_on_visit: Field<bool>,
        /// Features that a home must have; see [`Template::FEATURES`].
        needs: Set<String>,
        /// Whether the files of the spaces are never backed up.
        backup_disabled: Field<bool>,
        /// Whether no other server keeps a copy of the files. Backups in a store continue.
        keepers_disabled: Field<bool>,
        /// Seconds between two backups of a running space; by default, changes lead to backups.
        backup_interval: Field<Option<u64>>,
        /// How many snapshots to keep, by rule: `last`, `days`, `weeks` or `months`.
        backup_keep: Map<String, u64>,
        /// A shell command that runs in the space before each backup; empty for none.
        backup_before: Field<String>,
        /// A shell command that runs in the space after each backup; empty for none.
        backup_after: Field<String>,
        /// The name of the icon that pages show; empty for the default.
        icon: Field<String>,
        /// Instructions for users, in Markdown.
        readme: Field<String>,
        /// The comments of the template's file, by the place that they belong to.
        comments: Map<String, String>,
        /// Seconds that the startup script may take, if that is not the default of five minutes.
        startup_timeout: Field<Option<u64>>,
        /// When the image is fetched, if the template does not leave that to the platform.
        pull: Field<Option<PullPolicy>>,
        /// The size of `/dev/shm` in bytes, if it does not follow the memory limit.
        shm_size: Field<Option<u64>>,
        /// Whether the main command is the image's `ENTRYPOINT`, with `command` or else the image's
        /// `CMD` as its arguments.
        entrypoint: Field<bool>,
        /// The repositories that spaces may be created from: prefixes of their addresses, or `*`.
        repositories: Set<String> [RemovalWins],
        /// Whether a space with a repository runs as its `devcontainer.json` describes.
        devcontainer: Field<bool>,
        /// Pinned SSH keys of git hosts, as lines of a file `known_hosts`.
        known_hosts: Field<String>,
        /// Containers beside each space, as entries `<name>/<part>`. See [`Service`].
        services: Map<String, String>,
        /// The engine's runtime for the space, such as `sysbox-runc`; empty for the default.
        runtime: Field<String>,
        /// Whether the space has all rights of root on its host.
        privileged: Field<bool>,
        /// The files that outlast a stop.
        persist: Field<Persist>,
        /// Whether a space may run a Docker engine of its own.
        allow_docker: Field<bool>,
        /// How long users may postpone a stop by the schedule or the maximum uptime, in seconds; an hour by default.
        max_postponement: Field<Option<u64>>,
        /// The longest time to live of a new space, in seconds. It is also the default.
        max_ttl: Field<Option<u64>>,
        /// Seconds after which a stopped space is deleted.
        delete_after: Field<Option<u64>>,
        /// Whether the spaces can only connect to the hosts in `outgoing`. See [`Template::limits_outgoing`].
        outgoing_limited: Field<bool>,
        /// The hosts that the spaces may connect to.
        outgoing: Set<String> [RemovalWins],
        /// The ports that only the users of a space can open, whatever its owner shares.
        private_ports: Set<u16>,
        /// `Some(true)` if the file says `outgoing: any`, without which confined tokens need a limit. Never false, so
        /// that a removal wins.
        outgoing_any: Field<Option<bool>> [RemovalWins],
    }
}

/// Returns whether this is an absolute path other than `/`, without empty parts, `.` or `..`.
pub fn is_path(path: &str) -> bool {
    let inner = path.strip_prefix('/').unwrap_or_default();
    !inner.is_empty()
        && !inner.split('/').any(|part| matches!(part, "" | "." | ".."))
        && !inner.contains('\0')
}

impl Template {
    /// The elements of `needs` that this version knows.
    ///
    /// An older home ignores fields that it does not know. If that is not safe for a new field, add
    /// its name here, and to the `needs` of each template that sets the field. `confined`, `repositories`
    /// and `ttl` are also needed by single spaces.
    pub const FEATURES: &[&str] = &[
        "allow_docker",
        "confined",
        "devcontainer",
        "entrypoint",
        "outgoing",
        "persist",
        "privileged",
        "pull",
        "repositories",
        "runtime",
        "services",
        "ttl",
    ];

    /// Returns the elements of [`Template::FEATURES`] that belong into `needs`, given the other
    /// fields.
    pub fn needed_features(&self) -> BTreeSet<String> {
        #[rustfmt::skip]
        let Self {
            pull, entrypoint, repositories, devcontainer, services, runtime, privileged, persist,
            allow_docker,
            // A method below reads these.
            outgoing_limited: _, outgoing: _,
            // Every home knows these, or can safely ignore them.
            name: _, description: _, retired: _, platform: _, image: _, registry_user: _,
            registry_password: _, command: _, environment: _, ports: _, any_port: _, mounts: _,
            volumes: _, volume_sizes: _, volume_kinds: _, volume_keeps: _, network: _,
            allow_sudo: _, memory: _, millicpus: _, max_processes: _, capabilities: _, devices: _,
            parameters: _, job: _, startup_script: _, shutdown_script: _, groups: _, everybody: _,
            zones: _, disabled_features: _, health: _, health_interval: _, health_timeout: _,
            health_failures: _, health_restarts: _, idle_timeout: _, schedule: _,
            schedule_starts: _, max_uptime: _, agent_links: _, start_on_connect: _,
            start_on_visit: _, needs: _, backup_disabled: _, backup_interval: _, backup_keep: _,
            backup_before: _, backup_after: _, icon: _, readme: _, comments: _, startup_timeout: _,
            shm_size: _, known_hosts: _, max_postponement: _, max_ttl: _, delete_after: _,
            keepers_disabled: _, private_ports: _, outgoing_any: _,
        } = self;
        let all = [
            ("allow_docker", *allow_docker),
            ("devcontainer", *devcontainer),
            ("entrypoint", *entrypoint),
            ("outgoing", self.limits_outgoing()),
            ("persist", *persist == Persist::All),
            ("privileged", *privileged),
            ("pull", *pull == Some(PullPolicy::Never)),
            ("repositories", !repositories.is_empty()),
            ("runtime", !runtime.is_empty()),
            ("services", !services.is_empty()),
        ];
        all.into_iter().filter(|(_, needed)| *needed).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns whether the spaces can only connect to the hosts in `outgoing`. A host that was added while
    /// another edit removed the limit keeps it in force.
    pub fn limits_outgoing(&self) -> bool {
        self.outgoing_limited || !self.outgoing.is_empty()
    }

    /// Returns whether the template allows its spaces in a zone.
    pub fn allows_zone(&self, zone: &str) -> bool {
        let mut included = self.zones.iter().filter(|zone| !zone.starts_with('!')).peekable();
        let excluded = self.zones.iter().filter_map(|zone| zone.strip_prefix('!'));
        (included.peek().is_none() || included.any(|name| name == zone))
            && !excluded.into_iter().any(|name| name == zone)
    }

    /// Returns the command of the health check, if it may contain expressions. A start fills them in.
    pub fn health_command(&self) -> Option<String> {
        match self.health.parse().ok().filter(Probe::has_expressions) {
            Some(Probe::Exec(command)) => Some(command),
            _ => None,
        }
    }

    /// Returns a hash of the fields that a start uses, as 16 hexadecimal digits. If it differs from
    /// the hash in a space's status, an update is available for the space.
    pub fn config_hash(&self) -> String {
        #[rustfmt::skip]
        let Self {
            platform, image, registry_user, registry_password, command, environment, ports, mounts,
            volumes, volume_sizes, volume_kinds, network, allow_sudo, memory, millicpus,
            max_processes, capabilities, devices, job, startup_script, shutdown_script,
            startup_timeout, pull, shm_size, entrypoint, repositories, devcontainer, known_hosts,
            services, runtime, privileged, persist, allow_docker,
            // Methods below read these.
            health: _, parameters: _, outgoing_limited: _, outgoing: _,
            // A change of these needs no restart.
            name: _, description: _, retired: _, any_port: _, volume_keeps: _, groups: _,
            everybody: _, zones: _, disabled_features: _, health_interval: _, health_timeout: _,
            health_failures: _, health_restarts: _, idle_timeout: _, schedule: _,
            schedule_starts: _, max_uptime: _, agent_links: _, start_on_connect: _,
            start_on_visit: _, needs: _, backup_disabled: _, backup_interval: _, backup_keep: _,
            backup_before: _, backup_after: _, icon: _, readme: _, comments: _, max_postponement: _,
            max_ttl: _, delete_after: _, keepers_disabled: _, private_ports: _, outgoing_any: _,
        } = self;
        let mut hash = ConfigHasher(Sha256::new());
        let texts = [
            ("platform", platform),
            ("image", image),
            ("registry_user", registry_user),
            ("network", network),
            ("job", job),
            ("startup_script", startup_script),
            ("shutdown_script", shutdown_script),
            ("known_hosts", known_hosts),
            ("runtime", runtime),
        ];
        for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            hash.put(name, text);
        }
        if let Some(password) = registry_password {
            hash.put("registry_password", &password.to_string());
        }
        command.iter().for_each(|part| hash.put("command", part));
        // Other health checks need no restart: servers send them to running agents.
        if let Some(command) = self.health_command() {
            hash.put("health", &command);
        }
        hash.map("environment", environment);
        hash.map("services", services);
        hash.map("mounts", mounts);
        hash.map("volumes", volumes);
        hash.map("volume_sizes", volume_sizes);
        hash.map("volume_kinds", volume_kinds);
        // Unpublished ports need no restart: the server reads them when they are used.
        let published = ports.iter().filter(|(_, port)| port.published.is_some());
        published.for_each(|(name, port)| hash.put(name, &format!("port {port}")));
        capabilities.iter().for_each(|capability| hash.put("capabilities", capability));
        devices.iter().for_each(|device| hash.put("devices", device));
        // Only defaults belong to the template. Values that a space sets are part of the space.
        for (name, parameter) in self.declared() {
            if let Some(default) = parameter.default {
                hash.put("parameter", &name);
                hash.put("=", &default);
            }
        }
        let switches = [
            ("allow_sudo", *allow_sudo),
            ("entrypoint", *entrypoint),
            ("repositories", !repositories.is_empty()),
            ("devcontainer", *devcontainer),
            ("privileged", *privileged),
            ("persist", *persist == Persist::All),
            ("allow_docker", *allow_docker),
            // The list itself needs no restart.
            ("outgoing", self.limits_outgoing()),
        ];
        switches.iter().filter(|(_, is_on)| *is_on).for_each(|(name, _)| hash.put(name, "true"));
        if let Some(pull) = *pull {
            hash.put("pull", pull.as_str());
        }
        let limits = [
            ("memory", *memory),
            ("millicpus", *millicpus),
            ("max_processes", *max_processes),
            ("shm_size", *shm_size),
            ("startup_timeout", *startup_timeout),
        ];
        for (name, limit) in limits {
            if let Some(limit) = limit {
                hash.put(name, &limit.to_string());
            }
        }
        hex::encode(hash.0.finalize().split_at(8).0)
    }
}

struct ConfigHasher(Sha256);

impl ConfigHasher {
    fn put(&mut self, name: &str, value: &str) {
        for part in [name, value] {
            self.0.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
            self.0.update(part);
        }
    }

    fn map<T: ToString>(&mut self, name: &str, map: &std::collections::BTreeMap<String, T>) {
        for (key, value) in map {
            self.put(name, key);
            self.put("=", &value.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_config_hash_covers_only_fields_that_a_start_uses() {
        let plain = Template::default();
        let described = Template {
            description: "new".to_owned(),
            icon: "rust".to_owned(),
            readme: "# New".to_owned(),
            health: "exec:true".to_owned(),
            comments: [("above/name".to_owned(), "# New".to_owned())].into(),
            ..plain.clone()
        };
        assert_eq!(plain.config_hash(), described.config_hash());
        let image = Template { image: "busybox".to_owned(), ..plain.clone() };
        let network = Template { network: "busybox".to_owned(), ..plain.clone() };
        let limited = Template { memory: Some(1), ..plain.clone() };
        let privileged = Template { allow_sudo: true, ..plain.clone() };
        let patient = Template { startup_timeout: Some(1), ..plain.clone() };
        let shared = Template { shm_size: Some(1), ..plain.clone() };
        let pulled = Template { pull: Some(PullPolicy::Always), ..plain.clone() };
        let entered = Template { entrypoint: true, ..plain.clone() };
        let checked = Template { health: "exec:ls ${{ .var.a }}".to_owned(), ..plain.clone() };
        // Fields that are not set add nothing, so this is the start of SHA-256 of no bytes.
        assert_eq!(plain.config_hash(), "e3b0c44298fc1c14");
        let hashes =
            [plain, image, network, limited, privileged, patient, shared, pulled, entered, checked]
                .map(|template| template.config_hash());
        for (at, hash) in hashes.iter().enumerate() {
            assert!(!hashes.iter().skip(at + 1).any(|other| other == hash));
        }
    }
}

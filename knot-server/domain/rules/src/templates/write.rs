//! Writes a complete template into its document.

use std::collections::BTreeSet;

use knot_core::{
    model,
    schema::{Edit, MapKey, Set},
};

/// Writes all fields of a template. Fields that already have the value do not change; conflicts are
/// resolved.
pub(super) fn put(edit: &mut Edit<'_, model::Template>, wanted: model::Template) {
    use model::Template as T;
    let current: T = (**edit).clone();
    edit.replace(T::environment, &current.environment, &wanted.environment);
    edit.replace(T::ports, &current.ports, &wanted.ports);
    edit.replace(T::mounts, &current.mounts, &wanted.mounts);
    edit.replace(T::volumes, &current.volumes, &wanted.volumes);
    edit.replace(T::volume_sizes, &current.volume_sizes, &wanted.volume_sizes);
    edit.replace(T::volume_kinds, &current.volume_kinds, &wanted.volume_kinds);
    edit.replace(T::parameters, &current.parameters, &wanted.parameters);
    edit.replace(T::services, &current.services, &wanted.services);
    edit.replace(T::schedule, &current.schedule, &wanted.schedule);
    edit.replace(T::backup_keep, &current.backup_keep, &wanted.backup_keep);
    edit.replace(T::comments, &current.comments, &wanted.comments);
    replace(edit, T::volume_keeps, &current.volume_keeps, &wanted.volume_keeps);
    replace(edit, T::capabilities, &current.capabilities, &wanted.capabilities);
    replace(edit, T::devices, &current.devices, &wanted.devices);
    replace(edit, T::groups, &current.groups, &wanted.groups);
    replace(edit, T::repositories, &current.repositories, &wanted.repositories);
    replace(edit, T::outgoing, &current.outgoing, &wanted.outgoing);
    replace(edit, T::zones, &current.zones, &wanted.zones);
    replace(edit, T::disabled_features, &current.disabled_features, &wanted.disabled_features);
    // A feature that this version does not know stays, as does the field that needs it.
    let known = current.needs.iter().filter(|need| T::FEATURES.contains(&need.as_str()));
    replace(edit, T::needs, &known.cloned().collect(), &wanted.needed_features());
    edit.set_sparse(T::name, wanted.name);
    edit.set_sparse(T::description, wanted.description);
    edit.set_sparse(T::icon, wanted.icon);
    edit.set_sparse(T::readme, wanted.readme);
    edit.set_sparse(T::everybody, wanted.everybody);
    edit.set_sparse(T::retired, wanted.retired);
    edit.set_sparse(T::platform, wanted.platform);
    edit.set_sparse(T::any_port, wanted.any_port);
    edit.set_sparse(T::image, wanted.image);
    edit.set_sparse(T::pull, wanted.pull);
    edit.set_sparse(T::entrypoint, wanted.entrypoint);
    edit.set_sparse(T::registry_user, wanted.registry_user);
    edit.set_sparse(T::registry_password, wanted.registry_password);
    edit.set_sparse(T::command, wanted.command);
    edit.set_sparse(T::network, wanted.network);
    edit.set_sparse(T::allow_sudo, wanted.allow_sudo);
    edit.set_sparse(T::runtime, wanted.runtime);
    edit.set_sparse(T::privileged, wanted.privileged);
    edit.set_sparse(T::allow_docker, wanted.allow_docker);
    edit.set_sparse(T::persist, wanted.persist);
    edit.set_sparse(T::devcontainer, wanted.devcontainer);
    edit.set_sparse(T::known_hosts, wanted.known_hosts);
    edit.set_sparse(T::memory, wanted.memory);
    edit.set_sparse(T::shm_size, wanted.shm_size);
    edit.set_sparse(T::millicpus, wanted.millicpus);
    edit.set_sparse(T::max_processes, wanted.max_processes);
    edit.set_sparse(T::job, wanted.job);
    edit.set_sparse(T::startup_script, wanted.startup_script);
    edit.set_sparse(T::startup_timeout, wanted.startup_timeout);
    edit.set_sparse(T::shutdown_script, wanted.shutdown_script);
    edit.set_sparse(T::health, wanted.health);
    edit.set_sparse(T::health_interval, wanted.health_interval);
    edit.set_sparse(T::health_timeout, wanted.health_timeout);
    edit.set_sparse(T::health_failures, wanted.health_failures);
    edit.set_sparse(T::health_restarts, wanted.health_restarts);
    edit.set_sparse(T::idle_timeout, wanted.idle_timeout);
    edit.set_sparse(T::schedule_starts, wanted.schedule_starts);
    edit.set_sparse(T::max_uptime, wanted.max_uptime);
    edit.set_sparse(T::max_postponement, wanted.max_postponement);
    edit.set_sparse(T::max_ttl, wanted.max_ttl);
    edit.set_sparse(T::delete_after, wanted.delete_after);
    edit.set_sparse(T::outgoing_limited, wanted.outgoing_limited);
    edit.set_sparse(T::backup_disabled, wanted.backup_disabled);
    edit.set_sparse(T::backup_interval, wanted.backup_interval);
    edit.set_sparse(T::backup_before, wanted.backup_before);
    edit.set_sparse(T::backup_after, wanted.backup_after);
    edit.set_sparse(T::agent_links, wanted.agent_links);
    edit.set_sparse(T::start_on_connect, wanted.start_on_connect);
    edit.set_sparse(T::start_on_visit, wanted.start_on_visit);
}

/// Changes a set to `wanted` by adding and removing single elements.
fn replace<K: MapKey>(
    edit: &mut Edit<'_, model::Template>,
    set: Set<model::Template, K>,
    current: &BTreeSet<K>,
    wanted: &BTreeSet<K>,
) {
    for element in current.difference(wanted) {
        edit.remove(set, element);
    }
    for element in wanted {
        edit.insert(set, element);
    }
}

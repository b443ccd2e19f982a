//! Runs spaces: the reconciler, the drivers of engines, and the rules of templates.
//!
//! This crate exports `knot-reconciler`, `knot-drivers` and `knot-templates`. Other programs can rely on these names,
//! and on no others of those crates.

pub use knot_reconciler::{
    CopyRequest, Engines, Options, Service, backups, current, desired_changes, engine_id, engines,
    freshness, home_queries, host_policy, indexes, last_backup, logs, persistent_paths, placement,
    plan, policy, port_variables, rendezvous, resolved_template, restart, schedule, secrets, stale,
    stand_in, tally, usage,
};
pub use knot_templates::{render, rules, validity};

/// Drivers, which start and stop instances of spaces on one kind of engine.
pub mod drivers {
    pub use knot_drivers::{
        Archive, Docker, Isolation, IsolationError, IsolationSettings, Level, Local, Manual, Nomad,
        NomadSettings, NomadTls, ParseIsolationError, ParseUserRangeError, RequiredIsolation,
        UserRange, config, launcher, setting,
    };
    pub use knot_reconciler::drivers::{
        BindMount, BuildSpec, Check, DesiredChanges, Driver, Ended, Engine, Error, FailedCheck,
        FailedService, FoundVolume, HomeDirectory, INSTANCE_VARIABLE, ImageDetails, Images,
        Instance, InstanceId, InstanceSpec, InvalidSpec, Inventory, Job, Kept, Labels,
        LeftoversError, MAX_LOG, MilliCpus, Mount, OwnImage, Owner, ParsePlatformError, Platform,
        Progress, Readiness, RegistryAuth, Service, ServiceSpec, Services, StartError, State,
        StopError, Stopped, VolumeError, VolumeSpec,
    };
}

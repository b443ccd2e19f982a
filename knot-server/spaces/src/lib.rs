//! Runs spaces: the reconciler, the drivers of engines, and the rules of templates.
//!
//! This crate exports names of `knot-templates`, `knot-engine`, `knot-drivers`, `knot-facts` and `knot-reconciler`, one
//! by one. Other programs can rely on these names, and on no others of those crates.

pub use knot_facts::{
    Options, backups::last_backup, persistence::persistent_paths, volumes::engine_id,
};
pub use knot_reconciler::{CopyRequest, Engines, Service};

/// Drivers, which start and stop instances of spaces on one kind of engine.
pub mod drivers {
    pub use knot_drivers::{
        Archive, Docker, Isolation, IsolationError, IsolationSettings, Level, Local, Manual, Nomad,
        NomadCsi, NomadSettings, NomadTls, ParseIsolationError, ParseUserRangeError,
        RequiredIsolation, UserRange,
    };
    pub use knot_engine::{
        BindMount, BuildSpec, Check, DesiredChanges, Driver, Ended, Engine, Error, FailedCheck,
        FailedService, FoundVolume, HomeDirectory, INSTANCE_VARIABLE, ImageDetails, Images,
        Instance, InstanceId, InstanceSpec, InvalidSpec, Inventory, Job, Kept, Labels,
        LeftoversError, MAX_LOG, MilliCpus, Mount, Neighbour, Neighbourhood, OwnImage, Owner,
        ParsePlatformError, Platform, Progress, Readiness, RegistryAuth, Service, ServiceSpec,
        Services, StartError, State, StopError, Stopped, VolumeError, VolumeSpec,
    };

    /// The settings that choose the drivers.
    pub mod config {
        pub use knot_drivers::config::{DriverConfig, DriverFlags, InvalidSetting};
    }

    /// The program that isolates a local space.
    pub mod launcher {
        pub use knot_drivers::launcher::{ARGUMENT, THIS_PROGRAM, run};
    }

    /// Reading the values of settings.
    pub mod setting {
        pub use knot_drivers::setting::{InvalidSetting, boolean, list, parsed};
    }
}

/// Which files of spaces the backups cover.
pub mod backups {
    pub use knot_facts::backups::{Coverage, NotCovered, Trouble, troubles};
}

/// The revision of a template that a start uses.
pub mod current {
    pub use knot_facts::current::{Current, Invalid, NoValidRevision, current};
}

/// The changes of desired states that a server holds.
pub mod desired_changes {
    pub use knot_reconciler::life::desired_changes::HeldDesiredChanges;
}

/// The engines of a server.
pub mod engines {
    pub use knot_facts::servers::share_engine;
    pub use knot_reconciler::context::engines::Engines;
}

/// Whether a server's data is fresh enough to act on.
pub mod freshness {
    pub use knot_facts::freshness::{DataFreshness, Freshness, mark_restored};
}

/// The questions that only the home of a space can answer.
pub mod home_queries {
    pub use knot_facts::home_queries::{HomeQuery, HomeReply, Start};
    pub use knot_reconciler::home_queries::HomeQueryServer;
}

/// The limits on what templates may ask of the host.
pub mod host_policy {
    pub use knot_facts::host_policy::{current, violations, violations_when_saved};
}

/// Finding spaces and volumes.
pub mod indexes {
    pub use knot_facts::indexes::{
        Among, Sorted, created_volumes, placed_with, released_volumes, repositories_of,
        volumes_naming, volumes_of, volumes_on, with_alt_name,
    };
}

/// The logs of spaces.
pub mod logs {
    pub use knot_facts::logs::Kind;
    pub use knot_reconciler::context::logs::{Log, Logs};
}

/// The choice of a home.
pub mod placement {
    pub use knot_facts::placement::{Candidate, choose, choose_by_key, rank, reservation};
}

/// The next step of a space.
pub mod plan {
    pub use knot_reconciler::plan::{
        Cause, DEPENDENCY_DEADLINE, ENGINE_DEADLINE, FilesStep, Inputs, LINK_DEADLINE,
        MOVE_DEADLINE, RESTARTS_RESET_AFTER, STOP_DEADLINE, Step, Target, next_step,
        waits_for_data,
    };
}

/// Starts and stops that no user has requested.
pub mod policy {
    pub use knot_reconciler::plan::policy::{Action, Inputs, decide};
}

/// The addresses of ports, as variables in a space.
pub mod port_variables {
    pub use knot_facts::port_variables::{PLACEHOLDER, PortUrls};
}

/// The expressions in templates.
pub mod render {
    pub use knot_templates::render::{
        Named, Names, health_command, names_in, parse_command, render, split_command, text,
        variables, violation_when_saved, violations,
    };
}

/// Choosing a server without coordination.
pub mod rendezvous {
    pub use knot_facts::rendezvous::{choose, rank};
}

/// A template's values for one start.
pub mod resolved_template {
    pub use knot_facts::resolved_template::{
        ResolvedTemplate, accepts, resolve, variable, variables_token,
    };

    pub use knot_facts::resolved_template::obstacle;
}

/// The delays between restarts.
pub mod restart {
    pub use knot_reconciler::plan::restart::next_retry;
}

/// The rules for the fields of templates.
pub mod rules {
    pub use knot_templates::rules::{Violation, check_path, check_size, misread};
}

/// The hours in which spaces run.
pub mod schedule {
    pub use knot_reconciler::plan::schedule::{Edge, Schedule};
}

/// The secrets that a space gets.
pub mod secrets {
    pub use knot_facts::secrets::{
        Grants, Holder, MAX_VARIABLES_SIZE, Reach, RequestRate, answer, grants, in_scope, is_void,
        remove_ended_consents, serve,
    };
}

/// Tracking what must be computed again.
pub mod stale {
    pub use knot_facts::stale::{AT_ONCE, Stale, Tracker};
}

/// Acting for an unreachable home on a shared engine.
pub mod stand_in {
    pub use knot_reconciler::plan::stand_in::{Actor, Inputs, Step, next_step};
}

/// Counting spaces.
pub mod tally {
    pub use knot_facts::tally::{Class, Owned, Tally};
}

/// The resource usage of spaces.
pub mod usage {
    pub use knot_facts::usage::Sample;
    pub use knot_reconciler::context::usage::Usages;
}

/// Whether a revision of a template is valid.
pub mod validity {
    pub use knot_templates::validity::{matches, violations};
}

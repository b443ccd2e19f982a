//! Deprecated names in `model`.

use super::old_names;
use crate::{
    model::{
        DesiredState, ObservedState, ParameterKind, ParsePartError, Placement, PortAccess,
        Protocol, Reattach, ScheduleCursor, Server, Space, SpaceStatus, StandInStatus, Template,
        TimeRange, Volume, is_path,
    },
    schema::{Field, Set},
};

old_names! {
    "DesiredState" pub type Desired = DesiredState;
    "ObservedState" pub type Observed = ObservedState;
    "Reattach" pub type Adopted = Reattach;
    "ScheduleCursor" pub type ScheduleMark = ScheduleCursor;
    "StandInStatus" pub type Witness = StandInStatus;
    "TimeRange" pub type Hours = TimeRange;
    "knot_engine::Platform" pub type Platform = platform::Platform;
    "knot_engine::Platform" pub type ParsePlatformError = platform::ParsePlatformError;
    "is_path" pub fn check_path(what: &str, path: &str) -> Result<(), String> {
        let why = || format!("invalid path `{path}` of {what}: expected an absolute one, such as /data");
        is_path(path).then_some(()).ok_or_else(why)
    }
}

macro_rules! from_word {
    ($( $type:ty ),+) => {
        $(impl $type {
            old_names! {
                "from_name" pub fn from_word(word: &str) -> Option<Self> { Self::from_name(word) }
            }
        })+
    };
}

from_word!(DesiredState, ObservedState, ParameterKind, platform::Platform, PortAccess, Protocol);

impl ParsePartError {
    old_names! { "TimeRange" pub const Hours: Self = Self::TimeRange; }
}

impl Server {
    old_names! { "compromised" pub const stolen: Field<Self, bool> = Self::compromised; }
}

impl Space {
    old_names! {
        "volumes_reset_at" pub const emptied: Field<Self, Placement> = Self::volumes_reset_at;
    }
}

impl SpaceStatus {
    old_names! {
        "is_stand_in_only" pub fn is_witness_only(&self) -> bool { self.is_stand_in_only() }
    }
}

impl Template {
    old_names! {
        "agent_links" pub const links: Field<Self, Option<u64>> = Self::agent_links;
        "disabled_features" pub const without: Set<Self, String> = Self::disabled_features;
        "idle_timeout" pub const idle_stop: Field<Self, Option<u64>> = Self::idle_timeout;
        "config_hash" pub fn revision(&self) -> String { self.config_hash() }
    }
}

impl Volume {
    old_names! { "reattach" pub const adopted: Field<Self, Option<Reattach>> = Self::reattach; }
}

/// The platforms of that release. Today's belong to the drivers, in a crate above this one.
mod platform {
    use std::str::FromStr;

    use crate::model::string_enum;

    string_enum! {
        /// A kind of engine.
        pub enum Platform {
            /// An agent that a user starts.
            #[default]
            Manual = "manual",
            /// Processes on a server's machine.
            Local = "local",
            /// Docker.
            Docker = "docker",
            /// Podman.
            Podman = "podman",
            /// Nomad.
            Nomad = "nomad",
        }
    }

    impl Platform {
        /// All platforms.
        pub const ALL: [Self; 5] =
            [Self::Manual, Self::Local, Self::Docker, Self::Podman, Self::Nomad];

        /// Returns whether the engine limits the size of volumes.
        pub fn bounds_volumes(self) -> bool {
            self == Self::Nomad
        }

        /// Returns whether several servers use one engine.
        pub fn is_shared(self) -> bool {
            self == Self::Nomad
        }

        /// Returns whether spaces are containers.
        pub fn runs_containers(self) -> bool {
            !matches!(self, Self::Manual | Self::Local)
        }
    }

    /// A name that no platform has.
    #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
    #[error("unknown platform `{0}`: expected manual, local, docker, podman or nomad")]
    pub struct ParsePlatformError(String);

    impl FromStr for Platform {
        type Err = ParsePlatformError;

        fn from_str(name: &str) -> Result<Self, ParsePlatformError> {
            Self::from_name(name).ok_or_else(|| ParsePlatformError(name.to_owned()))
        }
    }
}

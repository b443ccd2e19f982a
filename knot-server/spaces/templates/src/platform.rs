//! Container platforms, by their names in templates and settings.

use std::{fmt, str::FromStr};

/// A platform that runs spaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Platform {
    /// None: users start the agent themselves.
    Manual,
    /// Child processes of the server itself.
    Local,
    /// Docker.
    Docker,
    /// Podman.
    Podman,
    /// Nomad.
    Nomad,
}

impl Platform {
    /// All platforms.
    pub const ALL: [Self; 5] = [Self::Manual, Self::Local, Self::Docker, Self::Podman, Self::Nomad];

    /// Returns the name in templates and records, and of the section in the configuration file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Local => "local",
            Self::Docker => "docker",
            Self::Podman => "podman",
            Self::Nomad => "nomad",
        }
    }

    /// Returns whether the engine can limit the size of a volume.
    #[must_use]
    pub fn bounds_volumes(self) -> bool {
        match self {
            Self::Nomad => true,
            Self::Manual | Self::Local | Self::Docker | Self::Podman => false,
        }
    }

    /// Returns why the engine rejects a memory limit, in bytes, that other engines accept.
    #[must_use]
    pub fn refuses_memory(self, bytes: u64) -> Option<String> {
        let is_too_low = self == Self::Nomad && bytes.div_ceil(1 << 20) < 10;
        is_too_low.then(|| "the limit is too low for Nomad: expected at least 10m".to_owned())
    }

    /// Returns whether servers in different partitions can use the same engine.
    #[must_use]
    pub fn is_shared(self) -> bool {
        match self {
            Self::Nomad => true,
            Self::Manual | Self::Local | Self::Docker | Self::Podman => false,
        }
    }

    /// Returns whether a template can choose the kind of a volume.
    #[must_use]
    pub fn has_volume_kinds(self) -> bool {
        match self {
            Self::Nomad => true,
            Self::Manual | Self::Local | Self::Docker | Self::Podman => false,
        }
    }

    /// Returns whether a template can define a `job` in the engine's own language.
    #[must_use]
    pub fn runs_jobs(self) -> bool {
        match self {
            Self::Nomad => true,
            Self::Manual | Self::Local | Self::Docker | Self::Podman => false,
        }
    }

    /// Returns whether the platform runs containers, rather than processes of the server or the
    /// user.
    #[must_use]
    pub fn runs_containers(self) -> bool {
        match self {
            Self::Docker | Self::Podman | Self::Nomad => true,
            Self::Manual | Self::Local => false,
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A string that does not name a platform.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid platform `{0}`: expected one of {names}", names = Platform::ALL.map(Platform::as_str).join(", "))]
pub struct ParsePlatformError(String);

impl FromStr for Platform {
    type Err = ParsePlatformError;

    fn from_str(word: &str) -> Result<Self, ParsePlatformError> {
        let found = Self::ALL.into_iter().find(|platform| platform.as_str() == word);
        found.ok_or_else(|| ParsePlatformError(word.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::Platform;

    #[test]
    fn platform_names_round_trip() {
        for platform in Platform::ALL {
            assert_eq!(platform.to_string().parse(), Ok(platform));
        }
        let error = "Docker".parse::<Platform>().unwrap_err().to_string();
        assert!(error.ends_with("manual, local, docker, podman, nomad"), "{error}");
    }
}

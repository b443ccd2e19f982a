//! Chooses the version of the API, and corrects two faults in bollard's requests.

use std::fmt;

use bollard::{API_DEFAULT_VERSION, BollardRequest, models::SystemVersion};

use super::{EngineResult, Failure};

/// What an engine says about itself.
pub(crate) struct About {
    pub(crate) version: String,
    /// The version of the API to speak with it.
    pub(crate) api: ApiVersion,
    /// Its platform as Go names it, such as `linux/arm64`; `None` if it does not say.
    pub(crate) platform: Option<String>,
    /// Whether it is Podman, which can also serve Docker's socket.
    pub(crate) is_podman: bool,
}

/// The major and minor number of a version of Docker's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ApiVersion(usize, usize);

impl About {
    pub(crate) fn new(engine: SystemVersion) -> EngineResult<Self> {
        let newest =
            ApiVersion::parse(engine.api_version).ok_or(Failure::APIVersionParseError {})?;
        let known =
            ApiVersion(API_DEFAULT_VERSION.major_version, API_DEFAULT_VERSION.minor_version);
        let common = newest.min(known);
        Ok(Self {
            version: engine.version.unwrap_or_else(|| "unknown version".to_owned()),
            // An engine that has dropped all known versions may still understand the requests.
            api: ApiVersion::parse(engine.min_api_version)
                .map_or(common, |oldest| oldest.max(common)),
            platform: engine.os.zip(engine.arch).map(|(os, arch)| format!("{os}/{arch}")),
            is_podman: engine
                .components
                .iter()
                .flatten()
                .any(|part| part.name.starts_with("Podman")),
        })
    }

    /// Returns whether the engine can mount a part of a volume, as Docker can since version 26.
    pub(crate) fn mounts_parts(&self) -> bool {
        !self.is_podman && self.api >= ApiVersion(1, 45)
    }
}

impl ApiVersion {
    fn parse(version: Option<String>) -> Option<Self> {
        let (major, minor) = version.as_deref()?.split_once('.')?;
        Some(Self(major.parse().ok()?, minor.parse().ok()?))
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// Puts the version into the path, from which bollard drops it. Also converts a registry's credentials
/// from the standard alphabet of base64 to the URL-safe one, which engines expect.
pub(super) fn correct(mut request: BollardRequest, version: ApiVersion) -> BollardRequest {
    let uri = request.uri();
    if let (Some(scheme), Some(host), Some(path)) =
        (uri.scheme(), uri.authority(), uri.path_and_query())
        && !path.as_str().starts_with("/v1.")
        && let Ok(versioned) = format!("{scheme}://{host}/v{version}{path}").parse()
    {
        *request.uri_mut() = versioned;
    }
    if let Some(header) = request.headers_mut().get_mut("x-registry-auth")
        && let Ok(standard) = header.to_str()
        && let Ok(url_safe) = standard.replace('+', "-").replace('/', "_").parse()
    {
        *header = url_safe;
    }
    request
}

/// Turns a request into one for another path of the same engine.
pub(super) fn redirect(
    mut request: BollardRequest,
    method: &reqwest::Method,
    path: &str,
) -> BollardRequest {
    if let (Some(scheme), Some(host)) = (request.uri().scheme(), request.uri().authority())
        && let Ok(other) = format!("{scheme}://{host}{path}").parse()
    {
        *request.uri_mut() = other;
        *request.method_mut() = method.clone();
    }
    request
}

//! Images: their names, and what their configuration says.

use crate::{report::quote, variables::Variables};

/// The `PATH` that engines set if an image has none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The name of an image in a registry. An engine cannot take it for the id of an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageName {
    /// The registry in lower case, with its port if it has one; `docker.io` for Docker Hub.
    pub host: String,
    /// The registry, the repository, and the tag or digest.
    pub full: String,
}

/// The configuration of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// The name under which omissions list the image.
    pub name: String,
    /// Its `USER`; empty for root.
    pub user: String,
    /// Its variables, each as `NAME=value`.
    pub environment: Vec<String>,
    /// Its `ENTRYPOINT`.
    pub entrypoint: Vec<String>,
    /// Its `CMD`.
    pub command: Vec<String>,
    /// Its `WORKDIR`.
    pub directory: String,
    /// Its label `devcontainer.metadata`.
    pub metadata: Option<String>,
}

impl ImageConfig {
    /// Returns the variables that a container of the image has.
    pub(crate) fn variables(&self) -> Variables {
        let own = self.environment.iter().filter_map(|entry| entry.split_once('='));
        let pairs = [("PATH", DEFAULT_PATH)].into_iter().chain(own);
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }
}

impl ImageName {
    /// Parses a name as Docker does, or returns why a repository cannot use it.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let invalid = |why| format!("invalid image `{}`: {why}", quote(text));
        if !text.is_empty() && text.bytes().all(|c| c.is_ascii_hexdigit())
            || text.starts_with("sha256:")
        {
            return Err(invalid("it could be an id; name its registry, repository and tag"));
        }
        let reference = Reference::parse(text)
            .ok_or_else(|| invalid("expected [HOST/]NAME[:TAG], with the name in lower case"))?;
        if reference.host == "localhost" {
            return Err(invalid(
                "`localhost/` names the engine's own images, also those of other users, so no host policy \
                 allows it; push the image to a registry, or let an admin tag it with the name of an allowed \
                 registry and set `pull: never`",
            ));
        }
        let Reference { host, repository, version } = reference;
        let separator = if version.contains(':') { '@' } else { ':' };
        Ok(Self { full: format!("{host}/{repository}{separator}{version}"), host })
    }
}

/// The parts of a name in an OCI registry.
pub(crate) struct Reference {
    pub(crate) host: String,
    pub(crate) repository: String,
    /// The digest, or else the tag.
    pub(crate) version: String,
}

impl Reference {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (name, digest) = text.split_once('@').map_or((text, None), |(a, b)| (a, Some(b)));
        let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (name, tag) = tagged.unwrap_or((name, "latest"));
        let hosted = name.split_once('/').filter(|(first, _)| names_host(first));
        let (host, repository) = hosted.unwrap_or(("docker.io", name));
        let host = match host.to_ascii_lowercase().as_str() {
            "index.docker.io" | "registry-1.docker.io" => "docker.io".to_owned(),
            host => host.to_owned(),
        };
        let is_word =
            |word: &str| word.bytes().all(|c| c.is_ascii_alphanumeric() || b"_.-".contains(&c));
        let is_segment = |segment: &str| {
            let is_end = |c: char| c.is_ascii_alphanumeric();
            is_word(segment) && segment.starts_with(is_end) && segment.ends_with(is_end)
        };
        let is_valid = is_host(&host)
            && name.len() <= 255
            && repository.split('/').all(is_segment)
            && !repository.contains(|c: char| c.is_ascii_uppercase())
            && (1..=128).contains(&tag.len())
            && is_word(tag)
            && !tag.starts_with(['.', '-'])
            && digest.is_none_or(is_digest);
        let library =
            if host == "docker.io" && !repository.contains('/') { "library/" } else { "" };
        let (repository, version) =
            (format!("{library}{repository}"), digest.unwrap_or(tag).to_owned());
        is_valid.then_some(Self { host, repository, version })
    }
}

/// Returns whether the first segment of a name is a registry.
pub(crate) fn names_host(segment: &str) -> bool {
    segment.contains(['.', ':']) || segment.eq_ignore_ascii_case("localhost")
}

/// Returns whether a text is a host name or an address, with an optional port.
pub(crate) fn is_host(text: &str) -> bool {
    let with_port = text.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
    let (host, port) = with_port.unwrap_or((text, "443"));
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && label.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
    };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => host.split('.').all(is_label),
    };
    is_host && port.bytes().all(|c| c.is_ascii_digit()) && port.parse::<u16>().is_ok()
}

pub(crate) fn is_digest(text: &str) -> bool {
    let is_hex = |hex: &str| hex.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'));
    text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && is_hex(hex))
}

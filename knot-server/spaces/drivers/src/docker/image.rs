//! Finds images on the engine, and fetches them by the template's policy.

use std::time::Duration;

use bollard::models::ImageInspect;
use knot_core::model::PullPolicy;
use knot_engine::{Error, InstanceSpec, Progress, RegistryAuth, ServiceSpec, StartError};
use tokio::time::Instant;

use super::{
    empty,
    engine::{
        Client, EngineResult, STALL_TIMEOUT,
        failure::{engine_message, is_invalid, is_missing, is_timeout, needs_login},
    },
    pull::Pull,
    pulled, shipped,
};

/// How long a registry may send nothing if the engine has an earlier version of the image.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(4);

/// The settings of an image that a start needs.
#[derive(Clone)]
pub(super) struct Image {
    pub(super) id: String,
    /// Its `USER`; empty for root.
    pub(super) user: String,
    /// The value of `HOME` in its `ENV`.
    pub(super) home: Option<String>,
    /// Its `WORKDIR`.
    pub(super) directory: String,
    entrypoint: Vec<String>,
    command: Vec<String>,
    /// The repositories that it came from, each with a digest.
    pub(super) origins: Vec<String>,
    /// The hashes of its layers.
    pub(super) layers: Vec<String>,
    /// The paths of its `VOLUME`s.
    pub(super) volumes: Vec<String>,
    /// Its `ENV`, as words of the form `NAME=value`.
    pub(super) variables: Vec<String>,
    /// The ports of its `EXPOSE`s, with their protocols.
    pub(super) exposed: Option<Vec<String>>,
    /// The kind of its `HEALTHCHECK`, and the arguments.
    pub(super) check: Vec<String>,
}

impl Image {
    pub(super) fn new(details: ImageInspect) -> Self {
        let config = details.config.unwrap_or_default();
        let mut variables = config.env.iter().flatten();
        let directory = config.working_dir.filter(|directory| !directory.is_empty());
        Self {
            id: details.id.unwrap_or_default(),
            user: config.user.unwrap_or_default(),
            home: variables.find_map(|line| line.strip_prefix("HOME=")).map(str::to_owned),
            directory: directory.unwrap_or_else(|| "/".to_owned()),
            entrypoint: config.entrypoint.unwrap_or_default(),
            command: config.cmd.unwrap_or_default(),
            volumes: config.volumes.unwrap_or_default(),
            variables: config.env.unwrap_or_default(),
            exposed: config.exposed_ports,
            check: config.healthcheck.and_then(|check| check.test).unwrap_or_default(),
            origins: details.repo_digests.unwrap_or_default(),
            layers: details.root_fs.and_then(|root| root.layers).unwrap_or_default(),
        }
    }

    /// Returns what a service runs.
    pub(super) fn command_of(&self, spec: &ServiceSpec) -> Vec<String> {
        let arguments = spec.command.clone().unwrap_or_default();
        match &spec.entrypoint {
            // `[""]` removes that of the image. Any later empty word is an argument.
            Some(words) => {
                words.iter().skip_while(|word| word.is_empty()).cloned().chain(arguments).collect()
            }
            None => self.command_with(&arguments),
        }
    }

    /// Returns what `docker run` would run, given these arguments.
    pub(super) fn command_with(&self, arguments: &[String]) -> Vec<String> {
        let arguments = if arguments.is_empty() { &self.command } else { arguments };
        // `ENTRYPOINT [""]` removes that of the base image.
        let entrypoint = if self.entrypoint == [""] { &[][..] } else { &self.entrypoint };
        [entrypoint, arguments].concat()
    }
}

/// Returns an image that the engine has, by its name or id.
pub(super) async fn inspect(client: &Client, name: &str) -> EngineResult<Image> {
    client.image(name).await.map(Image::new)
}

/// Returns the image of an instance, after fetching it if its policy says so.
pub(super) async fn ensure(
    client: &Client,
    spec: &InstanceSpec,
    progress: &Progress,
) -> Result<Image, StartError> {
    let found = find_or_fetch(client, spec, progress).await;
    let Err(StartError::Image { image: name, cause }) = &found else { return found };
    let failed = |failure| client.flavour.engine("look for the image", failure);
    let Some(image) =
        shipped::below_system(client, &spec.image).await.map_err(failed)?.map(Image::new)
    else {
        return found;
    };
    progress.line(format!(
        "the image {name} is not available: {cause}; using the version that a system holds"
    ));
    shipped::note(client, name, &image.id).await.map_err(failed)?;
    Ok(image)
}

async fn find_or_fetch(
    client: &Client,
    spec: &InstanceSpec,
    progress: &Progress,
) -> Result<Image, StartError> {
    let (name, policy) = (full_name(&spec.image), spec.pull.unwrap_or_default());
    let login = spec.registry.as_ref();
    let unavailable = |cause| StartError::Image { image: name.clone(), cause };
    let failed = |failure| match is_invalid(&failure) || is_missing(&failure) {
        true => unavailable(engine_message(&failure)),
        false => client.flavour.engine("look for the image", failure).into(),
    };
    if spec.image == empty::NAME {
        let id = empty::ensure(client).await.map_err(failed)?;
        return inspect(client, &id).await.map_err(failed);
    }
    let present = match inspect(client, &name).await {
        Ok(image) if policy == PullPolicy::Always && can_move(&name, &image.origins) => {
            if !pulled::is_from_registry(client, &name, &image.id).await {
                progress.line(format!("the image {name} is not updated: knot has not fetched it"));
                return Ok(image);
            }
            image
        }
        Err(failure) if is_missing(&failure) => {
            if let Some(image) = shipped::find(client, &name).await.map_err(failed)?.map(Image::new)
            {
                if policy == PullPolicy::Always
                    && fetch(client, &name, login, REGISTRY_TIMEOUT, progress).await.is_ok()
                {
                    return inspect(client, &name).await.map_err(failed);
                }
                return Ok(image);
            }
            if policy == PullPolicy::Never {
                return Err(unavailable("the template has `pull: never`".to_owned()));
            }
            progress.line(format!("fetching the image {name}"));
            fetch(client, &name, login, STALL_TIMEOUT, progress).await.map_err(|failure| {
                match client.flavour.engine("fetch the image", failure) {
                    Error::Unknown { cause, .. } => unavailable(explain_refusal(cause, spec)),
                    other => other.into(),
                }
            })?;
            progress.line(format!("fetched the image {name}"));
            return inspect(client, &name).await.map_err(failed);
        }
        found => return found.map_err(failed),
    };
    progress.line(format!("looking for a newer version of the image {name}"));
    let fetched = fetch(client, &name, login, REGISTRY_TIMEOUT, progress).await;
    let image = inspect(client, &name).await.map_err(failed)?;
    progress.line(match fetched {
        _ if image.id != present.id => format!("fetched a newer version of the image {name}"),
        Ok(()) => "the image is up to date".to_owned(),
        Err(failure) => {
            let cause = match failure {
                _ if is_timeout(&failure) => {
                    format!("the registry sent nothing for {} s", REGISTRY_TIMEOUT.as_secs())
                }
                other => explain_refusal(engine_message(&other), spec),
            };
            format!("updating the image failed: {cause}; starting from the image on this machine")
        }
    });
    Ok(image)
}

/// Adds where credentials come from, if the registry has asked for them.
fn explain_refusal(cause: String, spec: &InstanceSpec) -> String {
    if !needs_login(&cause) {
        return cause;
    }
    match spec.registry {
        Some(_) => {
            format!("{cause}; check the template's `registry`, whose password may have expired")
        }
        None => {
            format!("{cause}; set `registry` in the template: knot does not use `docker login`")
        }
    }
}

/// Returns an image's name with its tag. If the name has none, engines would fetch all tags, but
/// create containers from `latest`.
pub(super) fn full_name(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    if last.contains([':', '@']) { image.to_owned() } else { format!("{image}:latest") }
}

/// Returns whether a full name is a tag in a repository that the image came from. An image that was built
/// or named on the machine must not be replaced by whatever a registry has under its name.
fn can_move(name: &str, origins: &[String]) -> bool {
    fn short(repository: &str) -> &str {
        let hub = ["docker.io/", "index.docker.io/"];
        let name = hub.iter().find_map(|host| repository.strip_prefix(host)).unwrap_or(repository);
        name.strip_prefix("library/").unwrap_or(name)
    }
    let Some((repository, _)) = name.rsplit_once(':') else { return false };
    let mut origins = origins.iter().filter_map(|origin| origin.split_once('@'));
    // Podman gives a digest to all images, and the host `localhost` to those of the machine.
    !name.contains('@')
        && !name.starts_with("localhost/")
        && origins.any(|(origin, _)| short(origin) == short(repository))
}

/// Fetches an image. Gives up once the registry has sent nothing for the time `patience`.
pub(super) async fn fetch(
    client: &Client,
    name: &str,
    login: Option<&RegistryAuth>,
    patience: Duration,
    progress: &Progress,
) -> EngineResult<()> {
    let name = full_name(name);
    let mut steps = client.fetch(&name, login);
    let mut pull = Pull::new(client.flavour);
    let setback = progress.setback();
    let mut deadline = Instant::now() + patience;
    while let Some(step) = steps.next(deadline).await? {
        let now = Instant::now();
        // Docker counts down the seconds to each retry.
        let is_retry = step.status.as_ref().is_some_and(|status| status.starts_with("Retrying"));
        let why = || {
            format!(
                "the engine retries the download of {name}, because its registry has not sent a layer"
            )
        };
        setback.send_replace(is_retry.then(why));
        if let Some(line) = pull.step(step, now) {
            progress.line(line);
        }
        if pull.is_unpacking() {
            deadline = now + STALL_TIMEOUT;
        } else if !is_retry {
            deadline = now + patience;
        }
    }
    if let Some(line) = pull.end() {
        progress.line(line);
    }
    if login.is_some() {
        pulled::note_private(client, &name).await?;
    }
    pulled::note(client, &name).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Image, ImageInspect, ServiceSpec, can_move, full_name};

    #[test]
    fn an_entrypoint_keeps_its_empty_arguments() {
        let words = |all: &[&str]| Vec::from_iter(all.iter().map(|word| (*word).to_owned()));
        let runs = |entrypoint: &[&str], command: &[&str]| {
            let (entrypoint, command) = (Some(words(entrypoint)), Some(words(command)));
            let spec = ServiceSpec { entrypoint, command, ..ServiceSpec::default() };
            Image::new(ImageInspect::default()).command_of(&spec)
        };
        assert_eq!(runs(&["cache", "--save", ""], &["-v"]), ["cache", "--save", "", "-v"]);
        assert_eq!(runs(&[""], &["cache", ""]), ["cache", ""]);
    }

    #[test]
    fn only_a_tag_that_came_from_a_registry_can_move() {
        for (name, origin, expected) in [
            ("debian:13", "debian@sha256:01", true),
            ("debian:13", "docker.io/library/debian@sha256:01", true),
            ("docker.io/team/dev:1", "team/dev@sha256:01", true),
            ("localhost:5000/dev:latest", "localhost:5000/dev@sha256:01", true),
            ("debian@sha256:01", "debian@sha256:01", false),
            ("debian:13@sha256:01", "debian@sha256:01", false),
            ("mine:1", "debian@sha256:01", false),
            ("mine:1", "localhost/mine@sha256:01", false),
            ("localhost/mine:1", "localhost/mine@sha256:01", false),
        ] {
            assert_eq!(can_move(name, &[origin.to_owned()]), expected, "{name} from {origin}");
        }
        assert!(!can_move("mine:1", &[]));
    }

    #[test]
    fn a_name_without_a_tag_means_latest() {
        for (image, full) in [
            ("debian", "debian:latest"),
            ("debian:13", "debian:13"),
            ("host:5000/team/dev", "host:5000/team/dev:latest"),
            ("host:5000/team/dev:1", "host:5000/team/dev:1"),
            ("dev@sha256:0123", "dev@sha256:0123"),
        ] {
            assert_eq!(full_name(image), full);
        }
    }
}

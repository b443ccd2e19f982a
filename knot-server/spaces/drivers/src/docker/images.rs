//! The images that this server fetches, builds and saves for repositories.

use std::{io, time::Duration};

use bollard::{
    errors::Error as Failure,
    models::{ContainerConfig, ImageInspect},
    query_parameters::{CommitContainerOptionsBuilder, RemoveImageOptions, TagImageOptionsBuilder},
};
use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use knot_core::clock::Timestamp;
use knot_reconciler::drivers::{
    BuildSpec, Error, ImageDetails, Images, InstanceSpec, Labels, OwnImage, Progress, RegistryAuth,
    StartError, State, error::is_rate_limit,
};
use uuid::Uuid;

use super::{
    Docker, OPERATION_TIMEOUT,
    build::{self, remove_unnamed},
    catalogue,
    container::DESCRIPTION,
    failure::{engine_message, is_status, refusal, with_timeout},
    find::find,
    flavour::Client,
    image::{self, STALL_TIMEOUT},
    lenient, network,
    protocol::EngineResult,
    survey::Survey,
};

/// The variable that engines add if an image lacks it.
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How long an engine may take to save a container.
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

impl Docker {
    /// Does something with the engine. `action` describes it in errors.
    pub(super) async fn ask<T, F: Future<Output = EngineResult<T>>>(
        &self,
        action: &'static str,
        request: impl FnOnce(Client) -> F,
    ) -> Result<T, Error> {
        let done = async { request(self.client().await?).await };
        done.await.map_err(|failure| self.flavour.engine(action, failure))
    }

    /// Splits the full name for a short one into repository and tag.
    fn repository_and_tag(&self, short: &str) -> (String, String) {
        let (repository, tag) = short.split_once(':').unwrap_or((short, "latest"));
        (self.own_name(repository), tag.to_owned())
    }

    async fn commit(&self, client: &Client, space: Uuid, short: &str) -> EngineResult<u64> {
        let found = find(client, Labels::filters_by_space(self.owner.cluster, space)).await?;
        let mut found = found.into_iter();
        let running =
            found.find(|one| one.labels.owner == self.owner && one.state == State::Running);
        let id = running.ok_or_else(|| refusal("the container no longer runs"))?.id.0;
        let base = lenient::inspect(client, &id).await?.and_then(|container| container.image);
        let before = inspect(client, &self.own_name(short)).await?;
        let (repository, tag) = self.repository_and_tag(short);
        let options = CommitContainerOptionsBuilder::new().container(&id).pause(false);
        let options = options.repo(&repository).tag(&tag).build();
        let patient = client.api.clone().with_timeout(SAVE_TIMEOUT);
        let saved = patient.commit_container(options, ContainerConfig::default());
        let saved = with_timeout(SAVE_TIMEOUT, saved).await?;
        remove_replaced(client, before).await;
        let size = |image: Option<ImageInspect>| image.and_then(|image| image.size).unwrap_or(0);
        let base = size(inspect(client, &base.unwrap_or_default()).await?);
        Ok(u64::try_from(size(inspect(client, &saved.id).await?) - base).unwrap_or(0))
    }
}

impl Images for Docker {
    /// Repositories cannot name images of the host `localhost`.
    fn own_name(&self, short: &str) -> String {
        format!("localhost/knot/{}/{short}", self.owner.home.simple())
    }

    fn inspect<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<ImageDetails>, Error>> {
        Box::pin(self.ask("look for an image", move |client| async move {
            Ok(inspect(&client, name).await?.map(details))
        }))
    }

    fn provide<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, StartError>> {
        Box::pin(async move {
            let client = self.ask("look for an image", |client| async { Ok(client) }).await?;
            let id = image::ensure(&client, spec, progress).await?.id;
            Ok(self
                .ask("look for an image", |client| async move { require(&client, &id).await })
                .await?)
        })
    }

    fn pull<'a>(
        &'a self,
        name: &'a str,
        login: Option<&'a RegistryAuth>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, Error>> {
        Box::pin(self.ask("fetch the image", move |client| async move {
            let spec = InstanceSpec {
                image: name.to_owned(),
                registry: login.cloned(),
                ..Default::default()
            };
            progress.line(format!("fetching the image {name}"));
            let fetched = async {
                image::check_right(&client, &spec).await?;
                image::fetch(&client, &spec, STALL_TIMEOUT, progress).await
            };
            let Err(failure) = fetched.await else {
                return require(&client, name).await;
            };
            let (cause, remedy) = match failure {
                Failure::RequestTimeoutError => {
                    ("its registry sent nothing".to_owned(), "try again later")
                }
                _ if is_rate_limit(&engine_message(&failure)) => (
                    engine_message(&failure),
                    "its registry limits requests: try again later, or add a login with \
                     `knot secret add HOST --kind registry --user NAME --scope '*'`",
                ),
                _ if image::is_refusal(&engine_message(&failure)) => {
                    (engine_message(&failure), "check its name, and your login in `knot secret ls`")
                }
                _ => (engine_message(&failure), "check its name, and that its registry runs"),
            };
            Err(refusal(&format!("{name}: {cause}; {remedy}")))
        }))
    }

    fn home_directory<'a>(
        &'a self,
        image: &'a str,
        user: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(self.ask("read the users of an image", move |client| async move {
            let mut image = image::inspect(&client, image).await?;
            if let Some(home) = image.home.take().filter(|home| !matches!(&**home, "/" | "/root")) {
                return Ok(Some(home));
            }
            image.user = if user.is_empty() { "0" } else { user }.to_owned();
            let mut survey = Survey::new(self, &client, &image, Vec::new());
            let found = survey.user().await;
            survey.end().await;
            Ok(found?.map(|user| user.home))
        }))
    }

    fn build<'a>(
        &'a self,
        spec: BuildSpec<'a>,
        context: BoxStream<'static, io::Result<Bytes>>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, StartError>> {
        Box::pin(async move {
            let client = self.ask("build the image", |client| async { Ok(client) }).await?;
            let network = network::ensure(&client, self.owner, spec.like).await?;
            let name = self.own_name(spec.short);
            let built = async {
                build::run(&client, spec, &name, &network.mode, context, progress).await?;
                require(&client, &name).await
            };
            Ok(built.await.map_err(|failure| self.flavour.engine("build the image", failure))?)
        })
    }

    fn save<'a>(&'a self, space: Uuid, short: &'a str) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(self.ask("save the container", move |client| async move {
            self.commit(&client, space, short).await
        }))
    }

    fn keep<'a>(&'a self, image: &'a str, short: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("name an image", move |client| async move {
            let before = inspect(&client, &self.own_name(short)).await?;
            let (repository, tag) = self.repository_and_tag(short);
            let options = TagImageOptionsBuilder::new().repo(&repository).tag(&tag).build();
            with_timeout(OPERATION_TIMEOUT, client.api.tag_image(image, Some(options))).await?;
            remove_replaced(&client, before).await;
            Ok(())
        }))
    }

    fn list_own(&self) -> BoxFuture<'_, Result<Vec<OwnImage>, Error>> {
        Box::pin(self.ask("list images", move |client| async move {
            let (prefix, mut own) = (self.own_name(""), Vec::new());
            for image in catalogue::images(&client).await? {
                let created = Timestamp(image.created.saturating_mul(1_000));
                let names = image.repo_tags.iter().filter_map(|name| name.strip_prefix(&prefix));
                own.extend(names.map(|short| OwnImage { short: short.to_owned(), created }));
            }
            Ok(own)
        }))
    }

    fn remove_own<'a>(&'a self, short: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("remove an image", move |client| async move {
            let name = self.own_name(short);
            let removed = client.api.remove_image(&name, None::<RemoveImageOptions>, None);
            match with_timeout(OPERATION_TIMEOUT, removed).await {
                Err(failure) if !is_status(&failure, 404) && !is_status(&failure, 409) => {
                    Err(failure)
                }
                _ => Ok(()),
            }
        }))
    }
}

pub(super) async fn inspect(client: &Client, name: &str) -> EngineResult<Option<ImageInspect>> {
    match catalogue::image(client, name).await {
        Err(failure) if is_status(&failure, 404) => Ok(None),
        found => found.map(Some),
    }
}

async fn require(client: &Client, name: &str) -> EngineResult<ImageDetails> {
    catalogue::image(client, name).await.map(details)
}

/// Removes an image whose name another one has taken.
async fn remove_replaced(client: &Client, image: Option<ImageInspect>) {
    if let Some(id) = image.and_then(|image| image.id) {
        remove_unnamed(client, &id).await;
    }
}

/// Returns the TCP ports among those that an image declares.
pub(super) fn tcp_ports(exposed: Option<Vec<String>>) -> Vec<u16> {
    exposed.iter().flatten().filter_map(|port| port.trim_end_matches("/tcp").parse().ok()).collect()
}

fn details(image: ImageInspect) -> ImageDetails {
    let config = image.config.unwrap_or_default();
    let mut labels = config.labels.unwrap_or_default();
    let mut environment = config.env.unwrap_or_default();
    if !environment.iter().any(|variable| variable.starts_with("PATH=")) {
        environment.push(DEFAULT_PATH.to_owned());
    }
    let mut details = ImageDetails::default();
    details.id = image.id.unwrap_or_default();
    details.user = config.user.unwrap_or_default();
    details.environment = environment;
    // `ENTRYPOINT [""]` removes that of the base image.
    details.entrypoint = config.entrypoint.filter(|words| *words != [""]).unwrap_or_default();
    details.command = config.cmd.unwrap_or_default();
    details.directory = config.working_dir.unwrap_or_default();
    details.metadata = labels.remove("devcontainer.metadata");
    details.description = labels.remove(DESCRIPTION);
    details.volumes = config.volumes.unwrap_or_default();
    details.ports = tcp_ports(config.exposed_ports);
    details.has_triggers = config.on_build.is_some_and(|triggers| !triggers.is_empty());
    details
}

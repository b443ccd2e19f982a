//! The images that this server fetches, builds and saves for repositories.

use std::io;

use bollard::models::ImageInspect;
use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use knot_core::clock::Timestamp;
use knot_engine::{
    BuildSpec, Error, ImageDetails, Images, InstanceSpec, Labels, OwnImage, Progress, RegistryAuth,
    Shipping, StartError, State, error::is_rate_limit,
};
use uuid::Uuid;

use super::{
    Docker, empty,
    engine::{
        Client, EngineResult, Entry, Kind, STALL_TIMEOUT,
        failure::{engine_message, is_conflict, is_timeout, needs_login, refusal},
    },
    find::find,
    image,
    labels::DESCRIPTION,
    network,
    ownership::blocking_file,
    pulled,
    scratch::Scratch,
    survey::{Place, Survey},
    user::UserSpec,
    volume,
};

/// The variable that engines add if an image lacks it.
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Maximum size of the archive of an empty volume, in bytes.
const MAX_EMPTY_ARCHIVE: usize = 16 << 10;

impl Docker {
    /// Splits the full name for a short one into repository and tag.
    fn repository_and_tag(&self, short: &str) -> (String, String) {
        let (repository, tag) = short.split_once(':').unwrap_or((short, "latest"));
        (self.own_name(repository), tag.to_owned())
    }

    /// Gives an image a short name. Removes the image that had the name, unless it has another one.
    pub(super) async fn name_own(
        &self,
        client: &Client,
        image: &str,
        short: &str,
    ) -> EngineResult<()> {
        let before = client.find_image(&self.own_name(short)).await?;
        let (repository, tag) = self.repository_and_tag(short);
        client.tag(image, &repository, &tag).await?;
        if let Some(replaced) = before.and_then(|image| image.id) {
            client.remove_unnamed(&replaced).await;
        }
        Ok(())
    }

    /// Returns a scratch container with a volume, and the path of the volume.
    async fn open_volume(&self, client: &Client, id: Uuid) -> EngineResult<(Scratch, String)> {
        let name = volume::name(self.owner, id);
        // The container would create a missing volume, without labels.
        client.volume(&name).await?.ok_or_else(|| refusal("the volume does not exist"))?;
        let (top, image) = (Scratch::path_of(&name), empty::ensure(client).await?);
        Ok((self.scratch(client, &image, &[name]).await?, top))
    }

    async fn commit(&self, client: &Client, space: Uuid, short: &str) -> EngineResult<u64> {
        let found = find(client, Labels::filters_by_space(self.owner.cluster, space)).await?;
        let mut found = found.into_iter();
        let running =
            found.find(|one| one.labels.owner == self.owner && one.state == State::Running);
        let id = running.ok_or_else(|| refusal("the container no longer runs"))?.id.0;
        let base = client.inspect(&id).await?.and_then(|container| container.image);
        let (repository, tag) = self.repository_and_tag(short);
        let saved = self.save_running(client, &id, &repository, &tag).await?;
        let size = |image: Option<ImageInspect>| image.and_then(|image| image.size).unwrap_or(0);
        let base = size(client.find_image(&base.unwrap_or_default()).await?);
        Ok(u64::try_from(size(client.find_image(&saved).await?) - base).unwrap_or(0))
    }
}

impl Images for Docker {
    /// Repositories cannot name images of the host `localhost`.
    fn own_name(&self, short: &str) -> String {
        format!("localhost/knot/{}/{short}", self.owner.home.simple())
    }

    fn inspect<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<ImageDetails>, Error>> {
        Box::pin(self.ask("look for an image", move |client| async move {
            Ok(client.find_image(name).await?.map(details))
        }))
    }

    fn provide<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, StartError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(self.failed("look for an image"))?;
            let id = image::ensure(&client, spec, progress).await?.id;
            Ok(require(&client, &id).await.map_err(self.failed("look for an image"))?)
        })
    }

    fn pull<'a>(
        &'a self,
        name: &'a str,
        login: Option<&'a RegistryAuth>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, Error>> {
        Box::pin(self.ask("fetch the image", move |client| async move {
            progress.line(format!("fetching the image {name}"));
            let fetched = async {
                client.check_right(name, login).await?;
                image::fetch(&client, name, login, STALL_TIMEOUT, progress).await
            };
            let Err(failure) = fetched.await else {
                return require(&client, name).await;
            };
            let (cause, remedy) = match failure {
                _ if is_timeout(&failure) => {
                    ("its registry sent nothing".to_owned(), "try again later; the engine itself may need a proxy")
                }
                _ if is_rate_limit(&engine_message(&failure)) => (
                    engine_message(&failure),
                    "its registry limits requests: try again later, or add a login with \
                     `knot secret add HOST --kind registry --user NAME --scope '*'`",
                ),
                _ if needs_login(&engine_message(&failure)) => {
                    (engine_message(&failure), "check its name, and your login in `knot secret ls`")
                }
                _ => (engine_message(&failure), "check its name, and that its registry runs; the engine itself may need a proxy \
                     or a CA"),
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

    fn has_user<'a>(&'a self, image: &'a str, user: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.ask("read the users of an image", move |client| async move {
            if UserSpec::new(user).is_root() {
                return Ok(true);
            }
            let mut image = image::inspect(&client, image).await?;
            user.clone_into(&mut image.user);
            let mut survey = Survey::new(self, &client, &image, Vec::new());
            let found = survey.user().await;
            survey.end().await;
            Ok(found?.is_some())
        }))
    }

    fn has_file<'a>(&'a self, image: &'a str, path: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.ask("read the files of an image", move |client| async move {
            let image = image::inspect(&client, image).await?;
            let mut survey = Survey::new(self, &client, &image, Vec::new());
            let found = survey.kind(Place::Image(path)).await;
            survey.end().await;
            Ok(matches!(found?, Kind::Other | Kind::Link(_)))
        }))
    }

    fn is_preloaded<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.ask("look for an image", move |client| async move {
            let Some(image) = client.find_image(name).await? else { return Ok(false) };
            Ok(!pulled::may_be_private(name, &image))
        }))
    }

    fn mounts_parts(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(self.ask("read the engine's version", |client| async move {
            Ok(client.about.mounts_parts())
        }))
    }

    fn blocking_file<'a>(
        &'a self,
        image: &'a str,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(self.ask("read the files of an image", move |client| async move {
            let image = image::inspect(&client, image).await?;
            let mut survey = Survey::new(self, &client, &image, Vec::new());
            let found = blocking_file(&mut survey, path).await;
            survey.end().await;
            found
        }))
    }

    fn build<'a>(
        &'a self,
        spec: BuildSpec<'a>,
        context: BoxStream<'static, io::Result<Bytes>>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, StartError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(self.failed("build the image"))?;
            let network = network::ensure(&client, self.owner, spec.like).await?;
            let name = self.own_name(spec.short);
            let built = async {
                client.build(spec, &name, &network.mode, context, progress).await?;
                require(&client, &name).await
            };
            Ok(built.await.map_err(self.failed("build the image"))?)
        })
    }

    fn save<'a>(&'a self, space: Uuid, short: &'a str) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(self.ask("save the container", move |client| async move {
            self.commit(&client, space, short).await
        }))
    }

    fn keep<'a>(&'a self, image: &'a str, short: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("name an image", move |client| async move {
            self.name_own(&client, image, short).await
        }))
    }

    fn is_volume_empty(&self, volume: Uuid) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(self.ask("read a volume", move |client| async move {
            let (scratch, top) = self.open_volume(&client, volume).await?;
            let archive = client.download(&scratch.name, &top, MAX_EMPTY_ARCHIVE).await;
            scratch.remove(&client).await;
            archive?.as_deref().map_or(Ok(false), is_empty_directory)
        }))
    }

    fn read_text<'a>(
        &'a self,
        volume: Uuid,
        name: &'a str,
        max: usize,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(self.ask("read a volume", move |client| async move {
            let (scratch, top) = self.open_volume(&client, volume).await?;
            let archive = client.download(&scratch.name, &format!("{top}/{name}"), max).await;
            scratch.remove(&client).await;
            archive?.as_deref().map(first_text).transpose()
        }))
    }

    fn write_text<'a>(
        &'a self,
        volume: Uuid,
        name: &'a str,
        text: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("write to a volume", move |client| async move {
            let (scratch, top) = self.open_volume(&client, volume).await?;
            let entries = [Entry::file(name, 0o644, text.as_bytes())];
            let written = client.overwrite(&scratch.name, &top, &entries).await;
            scratch.remove(&client).await;
            written
        }))
    }

    fn shipping(&self) -> Option<&dyn Shipping> {
        Some(self)
    }

    fn list_own(&self) -> BoxFuture<'_, Result<Vec<OwnImage>, Error>> {
        Box::pin(self.ask("list images", move |client| async move {
            let (prefix, mut own) = (self.own_name(""), Vec::new());
            for image in client.images().await? {
                let created = Timestamp(image.created.saturating_mul(1_000));
                let names = image.repo_tags.iter().filter_map(|name| name.strip_prefix(&prefix));
                own.extend(names.map(|short| OwnImage { short: short.to_owned(), created }));
            }
            Ok(own)
        }))
    }

    fn remove_own<'a>(&'a self, short: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("remove an image", move |client| async move {
            match client.remove_image(&self.own_name(short)).await {
                Err(failure) if is_conflict(&failure) => Ok(()),
                removed => removed,
            }
        }))
    }
}

/// Returns whether the archive of a directory has only that directory.
fn is_empty_directory(archive: &[u8]) -> EngineResult<bool> {
    let (mut archive, mut kinds) = (tar::Archive::new(archive), Vec::new());
    for entry in archive.entries()? {
        kinds.push(entry?.header().entry_type());
    }
    Ok(kinds == [tar::EntryType::Directory])
}

/// Returns the content of the first entry of a tar archive.
fn first_text(archive: &[u8]) -> EngineResult<String> {
    let (mut archive, mut content) = (tar::Archive::new(archive), Vec::new());
    if let Some(entry) = archive.entries()?.next() {
        io::copy(&mut entry?, &mut content)?;
    }
    Ok(String::from_utf8_lossy(&content).into_owned())
}

async fn require(client: &Client, name: &str) -> EngineResult<ImageDetails> {
    client.image(name).await.map(details)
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
    ImageDetails {
        id: image.id.unwrap_or_default(),
        user: config.user.unwrap_or_default(),
        environment,
        // `ENTRYPOINT [""]` removes that of the base image.
        entrypoint: config.entrypoint.filter(|words| *words != [""]).unwrap_or_default(),
        command: config.cmd.unwrap_or_default(),
        directory: config.working_dir.unwrap_or_default(),
        metadata: labels.remove("devcontainer.metadata"),
        description: labels.remove(DESCRIPTION),
        volumes: config.volumes.unwrap_or_default(),
        has_dns_port: config
            .exposed_ports
            .iter()
            .flatten()
            .any(|port| port.split('/').next() == Some("53")),
        ports: tcp_ports(config.exposed_ports),
        has_triggers: config.on_build.is_some_and(|triggers| !triggers.is_empty()),
    }
}

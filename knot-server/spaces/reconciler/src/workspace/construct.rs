//! The steps from a repository to the image in which its creation commands run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use knot_core::{
    agent::workspace::digest,
    model::{EngineAccess, Omission, PullPolicy, Repository, SetupProblemKind, Template},
};
use knot_devcontainer::{Base, Config, Files, ImageConfig, ImageName, Project, Reading, Recipe};
use knot_input::{
    address::HostPort,
    outgoing::{Entry, destination},
};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::{Origin, Setup, Watched, builder::Builder, saved::Saved};
use crate::{
    drivers::{ImageDetails, Images, InstanceSpec, Progress},
    failure::Failure,
    host_policy, images, secrets, volumes,
};

/// Maximum number of files that one configuration may need.
const MAX_FILES: usize = 64;

/// The state of one construction.
pub(super) struct Construction<'a> {
    pub(super) setup: &'a Setup<'a>,
    pub(super) images: &'a dyn Images,
    /// The builder with the checkout.
    pub(super) builder: &'a Builder,
    pub(super) repository: &'a Repository,
    /// The elements of the host policy that were granted so far.
    access: Mutex<BTreeSet<String>>,
}

impl Setup<'_> {
    /// Clones the repository, and provides the image that it describes. Adds each file that it reads to
    /// `watched`.
    pub(super) async fn construct(
        &self,
        images: &dyn Images,
        repository: &Repository,
        watched: &mut Watched,
    ) -> Result<Origin, Failure> {
        let step = self.journal.begin("clone").await;
        let builder = match self.start_with_checkout(images, &step.progress).await {
            Ok(builder) => builder,
            Err(failure) => return step.with(Err(failure)),
        };
        let construction = Construction {
            setup: self,
            images,
            builder: &builder,
            repository,
            access: Mutex::default(),
        };
        let work = async {
            let cloned = builder.clone_repository(&step.progress).await;
            let (head, problem) = step.with(cloned)?;
            // From the next record on, a pull request gets no more credentials.
            self.journal.update(|status| status.head = Some(head));
            if let Some(message) = problem {
                self.journal.problem(SetupProblemKind::IncompleteCheckout, "", message);
            }
            construction.run(watched).await
        };
        let origin = self.with_credentials(&builder, work).await?;
        *self.builder.lock() = Some(builder);
        Ok(origin)
    }

    /// Answers the builder's requests for credentials during some work.
    pub(super) async fn with_credentials<T>(
        &self,
        builder: &Builder,
        work: impl Future<Output = T>,
    ) -> T {
        let credentials = async {
            let (keyring, connection) = (self.context.net.keyring(), &builder.helper.connection);
            secrets::serve_builder(keyring, self.space.id(), connection).await;
            std::future::pending().await
        };
        tokio::select! {
            result = work => result,
            never = credentials => never,
        }
    }

    /// Starts a builder from the template's image. Certificates and proxies may be in its mounts and variables.
    pub(super) async fn start_with_checkout(
        &self,
        images: &dyn Images,
        progress: &Progress,
    ) -> Result<Builder, Failure> {
        let InstanceSpec { image, pull, registry, environment, bind_mounts, .. } =
            self.plain.clone();
        let pull = pull.filter(|pull| *pull == PullPolicy::Never).or(Some(PullPolicy::Missing));
        let mut spec =
            InstanceSpec { image, pull, registry, environment, bind_mounts, ..self.builder_spec() };
        images.provide(&spec, progress).await?;
        let path = self.checkout_path();
        let volumes = [(Repository::VOLUME.to_owned(), path.clone())].into();
        let template = Template { volumes, ..self.template.template.clone() };
        volumes::mount(self.context, self.space, &template, &**self.driver, &mut spec).await?;
        spec.mounts.truncate(1);
        spec.launch.workspace = Some(Box::new(self.workspace(path, true)));
        self.start_builder(spec).await
    }
}

impl Construction<'_> {
    async fn run(&self, watched: &mut Watched) -> Result<Origin, Failure> {
        let Self { setup, images, .. } = *self;
        let step = setup.journal.begin("read").await;
        let parsed = self.parse(watched, &step.progress).await;
        let Some((path, config)) = step.with(parsed)? else {
            setup
                .journal
                .update(|status| status.without_config = Some(setup.plain.launch.generation));
            return Ok(Origin::unread(true));
        };
        let initialized = setup.initialize(self.builder, &path, &config).await;
        let (initializes, mut omissions) =
            (initialized == Ok(true), Vec::from_iter(initialized.err()));
        let mut project = self.read(&path, config, watched).await?;
        let described = match &project.base {
            Some(base) => self.image(&project, base, "", &path, &mut omissions).await?,
            None => None,
        };
        let template_image = described.is_none().then(|| setup.template.image.clone());
        let (name, base) = match described {
            Some(described) => described,
            None => (
                setup.template.image.clone(),
                images.provide(&setup.plain, &Progress::ignored()).await?,
            ),
        };
        let services = self.service_images(&project, &path, &mut omissions).await?;
        project.services.retain(|name, _| services.contains_key(name));
        let ImageDetails {
            id, user, environment, entrypoint, command, directory, metadata, ..
        } = base;
        let config =
            ImageConfig { name, user, environment, entrypoint, command, directory, metadata };
        let (features, image) = self.add_features(&project, &config, id, &mut omissions).await?;
        for (name, image) in &services {
            images.keep(image, &images::of_service(setup.space.id(), name)).await?;
        }
        let mut saved = Saved {
            recipe: Recipe::new(&project, &config, &features),
            config: path,
            watched: watched.clone(),
            generation: setup.plain.launch.generation,
            volumes_reset_at: setup.space.volumes_reset_at,
            template_image,
            home: None,
            omissions,
            initializes,
            access: std::mem::take(&mut self.access.lock()),
        };
        saved.home = images.home_directory(&image, &setup.plan(&saved).remote_user).await?;
        saved.description()?;
        Box::pin(setup.settle_binds(images, self.builder, &image, &mut saved)).await?;
        Ok(Origin::Repository { saved: Box::new(saved), image, is_new: true })
    }

    /// Reads the files that a configuration names.
    async fn read(
        &self,
        path: &str,
        config: Config,
        watched: &mut Watched,
    ) -> Result<Project, Failure> {
        let (mut files, inputs) = (Files::new(), Arc::new((config, self.setup.place())));
        loop {
            let (inputs, reading) = (Arc::clone(&inputs), files);
            let read = spawn_blocking(move || (inputs.0.read(&inputs.1, &reading), reading));
            let reading;
            (reading, files) = read.await?;
            let needed = match reading? {
                Reading::Done(project) => return Ok(*project),
                Reading::Needs(needed) => needed,
            };
            let is_new = needed.iter().any(|file| !files.contains_key(file));
            if !is_new || files.len() + needed.len() > MAX_FILES {
                return Err(Failure(format!(
                    "{path} needs more than {MAX_FILES} files: name fewer"
                )));
            }
            for file in needed {
                files.insert(file.clone(), self.read_file(file, watched).await?);
            }
        }
    }

    /// Returns the configuration with its path; `None` if the repository has none.
    async fn parse(
        &self,
        watched: &mut Watched,
        progress: &Progress,
    ) -> Result<Option<(String, Config)>, Failure> {
        let found = self.builder.configurations().await?;
        let Some(path) = knot_devcontainer::choose(&found, self.repository.config.as_deref())?
        else {
            progress.line(
                "the repository has no devcontainer.json: the space runs the template's image",
            );
            return Ok(None);
        };
        let paths = knot_devcontainer::alternatives(&path);
        for path in paths.clone() {
            if let Some(content) = self.read_file(path.clone(), watched).await? {
                progress.line(format!("reading {path}"));
                let config = spawn_blocking({
                    let path = path.clone();
                    move || Config::parse(&path, &content)
                });
                return Ok(Some((path, config.await??)));
            }
        }
        Err(Failure(format!(
            "the checkout has no file {}: create it, or choose another with --config",
            paths.join(" or ")
        )))
    }

    async fn read_file(
        &self,
        path: String,
        watched: &mut Watched,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let content = self.builder.read(&path).await?;
        watched.insert(path, content.as_deref().map(digest));
        Ok(content)
    }

    /// Returns the ids of the services' images. The space starts without a service whose image fails, unless
    /// that would reset the service's system.
    async fn service_images(
        &self,
        project: &Project,
        path: &str,
        omissions: &mut Vec<Omission>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut ids = BTreeMap::new();
        for (name, base) in &project.services {
            match self.image(project, base, name, path, omissions).await {
                Ok(image) => ids.extend(image.map(|(_, image)| (name.clone(), image.id))),
                Err(Failure(why)) => {
                    if self.setup.needs_described_image(name).await? {
                        return Err(Failure(format!("service {name} has no image: {why}")));
                    }
                    let why = format!("{why}; then rebuild the space");
                    let message = format!("service {name} has no image: {why}");
                    self.setup.journal.problem(SetupProblemKind::NoImage, name, message);
                    omissions.push(Omission {
                        source: path.to_owned(),
                        what: format!("service {name}"),
                        why,
                    });
                }
            }
        }
        Ok(ids)
    }

    /// Fetches or builds the image of the space, or of the `service` with this name. Returns it with its
    /// name for users, or `None` if the host policy does not allow it.
    async fn image(
        &self,
        project: &Project,
        base: &Base,
        service: &str,
        source: &str,
        omissions: &mut Vec<Omission>,
    ) -> Result<Option<(String, ImageDetails)>, Failure> {
        let (name, bases, is_build) = match base {
            Base::Image(image) => (&image.full, std::slice::from_ref(image), false),
            Base::Build(build) => (&build.source, &build.images[..], true),
        };
        let registries = bases.iter().map(|image| EngineAccess::Registry(image.host.clone()));
        let wanted = is_build.then_some(EngineAccess::Build).into_iter().chain(registries);
        let beyond = "the template drops capabilities, chooses a runtime or limits `outgoing`, and a build would \
                      ignore that; name an image, or use another template";
        let beyond = (is_build && !self.setup.allows_builds()).then(|| beyond.to_owned());
        let is_needed = self.setup.needs_described_image(service).await?;
        if let Some(why) =
            beyond.or_else(|| self.denial(wanted, if is_needed { "restart" } else { "rebuild" }))
        {
            if is_needed {
                return Err(Failure(format!("{name}: {why}")));
            }
            let what = match service {
                "" => format!("{name}, in whose place the space runs the template's image"),
                _ => format!("service {service}, from {name}"),
            };
            omissions.push(Omission { source: source.to_owned(), what, why });
            return Ok(None);
        }
        let mut pulled = Vec::new();
        if !bases.is_empty() {
            let step = self.setup.journal.begin(format!("pull {service}").trim_end()).await;
            let all = self.pull(bases, &step.progress).await;
            pulled = step.with(all)?;
        }
        let file = project.dockerfile(Some(service).filter(|name| !name.is_empty()));
        let (Base::Build(build), Some(file)) = (base, file) else {
            return Ok(pulled.pop().map(|image| (name.clone(), image)));
        };
        let step = self.setup.journal.begin(format!("build {service}").trim_end()).await;
        let built =
            self.build((build, file), &pulled, service.is_empty(), omissions, &step.progress).await;
        Ok(Some((name.clone(), step.with(built)?)))
    }

    /// Fetches images with the owner's logins. That proves the owner's right to those that the engine has.
    async fn pull(
        &self,
        names: &[ImageName],
        progress: &Progress,
    ) -> Result<Vec<ImageDetails>, Failure> {
        let mut pulled = Vec::new();
        for ImageName { host, full, .. } in names {
            if let Some(image) = self.present(full).await? {
                progress.line(format!("using the engine's {full}: the template has `pull: never`"));
                pulled.push(image);
                continue;
            }
            pulled.push(
                self.images.pull(full, self.setup.grants.registries.get(host), progress).await?,
            );
        }
        Ok(pulled)
    }

    /// Under `pull: never`, returns an image of the engine that needs no proof: the template's, or an operator's.
    async fn present(&self, name: &str) -> Result<Option<ImageDetails>, Failure> {
        if self.setup.template.pull != Some(PullPolicy::Never) {
            return Ok(None);
        }
        let Some(image) = self.images.inspect(name).await? else { return Ok(None) };
        let of_template = self.images.inspect(&self.setup.plain.image).await?;
        let is_free = of_template.is_some_and(|own| own.id == image.id)
            || self.images.is_preloaded(name).await?;
        Ok(is_free.then_some(image))
    }

    /// Returns a host that the engine or this server would dial for the repository, although the space may not.
    fn unlisted(&self, wanted: &[EngineAccess]) -> Option<HostPort> {
        let allowed = &self.setup.plain.outgoing.as_ref()?.allowed;
        let entries: Vec<_> = allowed.iter().filter_map(|entry| Entry::parse(entry).ok()).collect();
        let mut hosts = wanted.iter().filter_map(|access| match access {
            EngineAccess::Registry(host) => Some(
                destination(host, 443)
                    .unwrap_or_else(|| HostPort { host: host.clone(), port: 443 }),
            ),
            _ => None,
        });
        hosts.find(|host| !entries.iter().any(|entry| entry.covers(host)))
    }

    /// Returns what an admin must do, if the template or the host policy does not grant all of this. `command`
    /// applies the change to the space.
    pub(super) fn denial(
        &self,
        wanted: impl IntoIterator<Item = EngineAccess>,
        command: &str,
    ) -> Option<String> {
        let wanted = Vec::from_iter(wanted);
        if let Some(host) = self.unlisted(&wanted) {
            return Some(format!(
                "the space may not connect to {host}: ask an admin to add it to `outgoing` of the template, \
                 and {command} the space"
            ));
        }
        let policy = host_policy::current(&self.setup.context.replica);
        let (granted, denied): (Vec<_>, Vec<_>) =
            wanted.into_iter().partition(|access| policy.grants(access));
        if denied.is_empty() {
            self.access.lock().extend(granted.iter().map(ToString::to_string));
        }
        // Admins paste the command into their shell.
        let quoted =
            |access: EngineAccess| Some(shlex::try_quote(&access.to_string()).ok()?.into_owned());
        let mut elements: Vec<_> = denied.into_iter().filter_map(quoted).collect();
        elements.dedup();
        (!elements.is_empty()).then(|| {
            format!(
                "the host policy does not allow it: ask an admin to run `knot host-policy allow {}`, and \
                 {command} the space",
                elements.join(" ")
            )
        })
    }
}

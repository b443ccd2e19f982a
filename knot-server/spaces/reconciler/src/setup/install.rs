//! Fetches the Features of a repository, and installs them in a builder that becomes an image.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::FutureExt as _;
use knot_core::{
    agent::builder::{Pack, Request},
    model::{EngineAccess, Omission, PullPolicy},
};
use knot_devcontainer::{Features, ImageConfig, Install, Project, Resolver, Source};
use knot_engine::{InstanceSpec, Progress};
use knot_facts::{failure::Failure, host_policy};
use tokio::task::spawn_blocking;

use super::{
    builder::Builder,
    construct::Construction,
    downloads::advise,
    features::{self, Fetcher, Package},
    notices::Notices,
};
use crate::context::own_images;

/// Maximum size of the archives of all Features in the repository itself, in bytes.
const MAX_LOCAL: usize = 64 << 20;
/// Where a Feature is unpacked.
const DIRECTORY: &str = "/tmp/knot-feature";
/// Runs a Feature's script. An earlier Feature may have created the users whose home directories it gets.
const SCRIPT: &str = r#"home() {
    while IFS=: read -r name _ id _ _ directory _; do
        if [ "$name" = "$1" ] || [ "$id" = "$1" ]; then echo "$directory"; return; fi
    done </etc/passwd
    if [ "$1" = root ]; then echo /root; else echo "/home/$1"; fi
}
export _REMOTE_USER_HOME="$(home "$_REMOTE_USER")" _CONTAINER_USER_HOME="$(home "$_CONTAINER_USER")"
chmod +x install.sh && ./install.sh"#;

/// Archives by their digests.
type Archives = BTreeMap<String, Bytes>;

impl Construction<'_> {
    /// Returns the Features, and the id of the image that has them on top of `base`.
    pub(super) async fn add_features(
        &self,
        project: &Project,
        config: &ImageConfig,
        base: String,
        notices: &mut Notices<'_>,
    ) -> Result<(Features, String), Failure> {
        let resolver = Resolver::new(project);
        let own_engine = |features: &Features| {
            features.with_own_engine(project, config).filter(|_| self.setup.can_run_engine())
        };
        if resolver.wanted().is_none() && own_engine(&Features::default()).is_none() {
            return Ok((resolver.finish()?, base));
        }
        let step = self.setup.reporter.begin("features").await;
        let install = async |(features, archives): (Features, Archives)| {
            let steps = features.installs(project, config).steps;
            let image = self.install_all(base.clone(), steps, &archives, &step.progress).await?;
            Ok::<_, Failure>((features, image))
        };
        let added = async {
            let asked = self.fetch(resolver, &step.progress).await?;
            notices.add_of_files(asked.0.omissions());
            if let Some(resolver) = own_engine(&asked.0) {
                step.progress.line("the space gets an engine of its own, in place of the host's");
                // The repository has not chosen this Feature, so it must not cost the space its image.
                // The installation fails on Alpine, for example.
                match async { install(self.fetch(resolver, &step.progress).await?).await }.await {
                    Ok(added) => return Ok(added),
                    Err(Failure(why)) => notices.own.push(Omission {
                        source: "the repository".to_owned(),
                        what: "an engine in place of the host's".to_owned(),
                        why: format!("Docker is not available here: {why}"),
                    }),
                }
            }
            install(asked).await
        };
        let added = added.boxed().await;
        step.with(added)
    }

    async fn fetch(
        &self,
        mut resolver: Resolver,
        progress: &Progress,
    ) -> Result<(Features, Archives), Failure> {
        let policy = host_policy::current(&self.setup.context.replica);
        let mut fetcher = Fetcher::new(policy, self.setup.grants.registries.clone());
        fetcher.report_to(progress);
        let (mut archives, mut room) = (Archives::new(), MAX_LOCAL);
        while let Some(wanted) = resolver.wanted() {
            let package = match &wanted.source {
                Source::Oci { host, .. } | Source::Tarball { host, .. } => {
                    if let Some(why) =
                        self.denial([EngineAccess::Registry(host.clone())], "rebuild")
                    {
                        resolver.omit(&why);
                        continue;
                    }
                    progress.line(format!("fetching {}", wanted.id));
                    fetcher.fetch(&wanted.source).boxed().await
                }
                Source::Directory { path } => self.read_directory(path, &mut room).await,
            };
            let package = package.map_err(|Failure(why)| {
                Failure(format!("cannot read Feature {}: {why}", wanted.id))
            })?;
            resolver.add(&package.digest, &package.metadata)?;
            archives.insert(package.digest, package.archive);
        }
        Ok((resolver.finish()?, archives))
    }

    /// Reads a Feature of the repository itself. Its archive is subtracted from `room`.
    async fn read_directory(&self, path: &str, room: &mut usize) -> Result<Package, Failure> {
        let archive =
            self.builder.pack(Pack { directory: path.to_owned(), ..Pack::default() }).await?;
        let archive = archive.collect(*room).await?.unwrap_or_default();
        *room -= archive.len();
        self.note_input(path, &archive)?;
        spawn_blocking(move || features::unpack(archive.into())).await?
    }

    async fn install_all(
        &self,
        base: String,
        steps: Vec<Install>,
        archives: &Archives,
        progress: &Progress,
    ) -> Result<String, Failure> {
        if steps.is_empty() {
            return Ok(base);
        }
        let Self { setup, images, .. } = *self;
        let inputs: Vec<_> = steps.iter().map(|step| (&step.digest, &step.environment)).collect();
        let mut inputs = serde_json::to_vec(&(&base, inputs))?;
        inputs.extend(setup.outbound_inputs());
        let short = own_images::of_inputs(setup.space, &inputs);
        let name = images.own_name(&short);
        if let Some(cached) = images.inspect(&name).await? {
            progress.line("an earlier build had the same image and Features");
            return Ok(cached.id);
        }
        let (environment, description) = (setup.proxies(), Some(String::new()));
        let pull = Some(PullPolicy::Never);
        let spec =
            InstanceSpec { image: base, pull, environment, description, ..setup.builder_spec() };
        let builder = setup.start_builder(spec).await?;
        for step in steps {
            let id = step.id.clone();
            progress.line(format!("installing {id}"));
            let installed = install(&builder, step, archives, progress).await;
            installed.map_err(|Failure(why)| {
                advise(&format!("installing Feature {id} failed: {why}"))
            })?;
        }
        images.save(builder.helper.id, &short).await?;
        let saved = images.inspect(&name).await?;
        saved
            .map(|image| image.id)
            .ok_or_else(|| Failure("the image with the Features was removed at once".to_owned()))
    }
}

async fn install(
    builder: &Builder,
    step: Install,
    archives: &Archives,
    progress: &Progress,
) -> Result<(), Failure> {
    let archive = archives.get(&step.digest).cloned().unwrap_or_default();
    let directory = || DIRECTORY.to_owned();
    builder.perform(Request::Unpack { directory: directory() }, &archive, progress).await?;
    let removal = step.obstacle().map(|path| format!("rm -f {path}\n")).unwrap_or_default();
    let programs = vec![vec!["/bin/sh".to_owned(), "-c".to_owned(), removal + SCRIPT]];
    let run = Request::Run { programs, environment: step.environment, directory: directory() };
    builder.perform(run, &[], progress).await?;
    // A script may clean up `/tmp` by itself.
    builder.perform(Request::Remove { directory: directory() }, &[], progress).await.ok();
    Ok(())
}

//! Decides at a build which binds of services need a volume, and moves the files of the others into the checkout.
//!
//! If an engine can neither mount nor link a directory, it copies the files at each start. That would lose the
//! service's data. Release 0.2.0 has also put some binds into volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use knot_core::{
    agent::{builder::Request, files::OWN_PROGRAM},
    model::{Repository, Template},
};
use knot_devcontainer::{Service, volume_for_bind};
use knot_engine::{Images, Progress};
use knot_facts::failure::Failure;
use knot_records::Omission;
use tokio::time::timeout;

use super::{BUILD_DEADLINE, Origin, Setup, builder::Builder, saved::Saved};
use crate::{
    context::own_images,
    files::volumes::{self, OTHER_VOLUMES},
};

/// The argument of the agent's module `bind_volume`.
const ARGUMENT: &str = "--bind-volume";
/// Maximum number of such volumes. Existing ones always stay.
const MAX_VOLUMES: usize = 16;
const NO_MOUNT: &str = "this engine cannot mount the directory there, but Docker 26 and later can; with `:ro`, the \
                        service gets a new copy at each start";

/// A volume that replaces the binds of one source, or has done so.
#[derive(Default)]
struct Substitute {
    source: String,
    /// Whether the checkout has the source.
    has_source: bool,
    /// Whether the engine cannot provide one of the binds without it.
    is_needed: bool,
    /// The services, each with its target.
    binds: Vec<(String, String)>,
}

impl Setup<'_> {
    /// Completes the recipe of a new image. It is the last step, so a failed build moves no files. `builder` has the checkout.
    pub(super) async fn settle_binds(
        &self,
        images: &dyn Images,
        builder: &Builder,
        saved: &mut Saved,
    ) -> Result<(), Failure> {
        if images.mounts_parts().await? {
            saved.recipe.mount_binds();
        }
        let all = self.substitutes(images, builder, saved).await?;
        let has_work = all.values().any(|one| one.has_source || !one.is_needed);
        let carrier = if has_work { Some(self.start_carrier(&all).await?) } else { None };
        let log = self.reporter.progress("binds");
        for (name, Substitute { source, has_source, is_needed, binds }) in &all {
            let mut tell = |what: &str, why: String| {
                let (what, source) = (format!("{what} {source}"), saved.config.clone());
                saved.omissions.push(Omission { source, what, why });
            };
            let mut why = NO_MOUNT.to_owned();
            if let Some(carrier) = carrier.as_ref().filter(|_| !is_needed) {
                match carry(carrier, "empty", name, source, &log).await {
                    Ok(false) => continue,
                    Ok(true) => {
                        let why = "its files are now in the checkout, and .git/info/exclude hides them from git";
                        tell("the former volume for", why.to_owned());
                        continue;
                    }
                    Err(Failure(cause)) => {
                        why = format!("moving its files failed: {cause}; mend that, and rebuild");
                    }
                }
            }
            if let Some(carrier) = carrier.as_ref().filter(|_| *has_source)
                && let Err(Failure(cause)) = carry(carrier, "fill", name, source, &log).await
            {
                tell("the services' copy of", format!("{cause}; mend that, and rebuild"));
            }
            let place = path_of(name);
            tell("the bind of", format!("services use the copy {place}, and see no edits: {why}"));
            for (service, target) in binds {
                saved.recipe.replace_bind(service, target, name);
            }
        }
        Ok(())
    }

    /// Adapts the recipe of an earlier image. A later build may have moved files, and then not saved its own image.
    pub(super) async fn follow_moves(&self, images: &dyn Images, saved: &mut Saved) {
        let why = match timeout(BUILD_DEADLINE, self.bind_emptied(images, saved)).await {
            Ok(Ok(())) => return,
            Ok(Err(Failure(why))) => why,
            Err(_) => "it took too long".to_owned(),
        };
        self.reporter.omit([Omission {
            source: saved.config.clone(),
            what: "files of services that a rebuild may have moved into the checkout".to_owned(),
            why: format!("looking for them failed: {why}; restart the space"),
        }]);
    }

    /// Replaces each empty substitute by its binds, or fills it again if the engine needs it.
    async fn bind_emptied(&self, images: &dyn Images, saved: &mut Saved) -> Result<(), Failure> {
        let all = self.planned_substitutes(images, saved).await?;
        if all.is_empty() {
            return Ok(());
        }
        let (carrier, log) = (self.start_carrier(&all).await?, self.reporter.progress("binds"));
        let (mut next, mut has_changed) = (saved.clone(), false);
        next.recipe.restore_binds();
        for (name, Substitute { source, is_needed, binds, .. }) in &all {
            if carry(&carrier, "resume", name, source, &log).await? {
                if !is_needed {
                    let what = format!("the bind of {source}");
                    next.omissions.retain(|omission| omission.what != what);
                    has_changed = true;
                    continue;
                }
                carry(&carrier, "fill", name, source, &log).await?;
            }
            for (service, target) in binds {
                next.recipe.replace_bind(service, target, name);
            }
        }
        if has_changed {
            *saved = next;
        }
        Ok(())
    }

    /// Returns the volumes that replace binds in a complete recipe, by name.
    async fn planned_substitutes(
        &self,
        images: &dyn Images,
        saved: &Saved,
    ) -> Result<BTreeMap<String, Substitute>, Failure> {
        let mut all = BTreeMap::<String, Substitute>::new();
        for (service, asked) in &self.services_with_binds(saved) {
            for volume in service.volumes.iter().filter(|one| one.name != Repository::VOLUME) {
                let Some(source) = asked.binds.get(&volume.path) else { continue };
                let of_image = self.declared_volumes(images, service).await?;
                let is_blocked =
                    !images.mounts_parts().await? && blocks_link(asked, &of_image, &volume.path);
                let one = all.entry(volume.name.clone()).or_default();
                one.source.clone_from(source);
                one.is_needed |= is_blocked;
                one.binds.push((service.name.clone(), volume.path.clone()));
            }
        }
        Ok(all)
    }

    /// Returns the names of the volumes that replace binds in a start.
    pub(super) fn substitute_names(&self, origin: &Origin) -> BTreeSet<String> {
        let Origin::Repository { saved, .. } = origin else { return BTreeSet::new() };
        let mut names = BTreeSet::new();
        for (service, asked) in self.services_with_binds(saved) {
            let bound =
                service.volumes.into_iter().filter(|one| asked.binds.contains_key(&one.path));
            names.extend(bound.map(|volume| volume.name));
        }
        names
    }

    /// Returns each service that asks for binds: as the recipe plans it, and with all of them as mounts.
    fn services_with_binds(&self, saved: &Saved) -> Vec<(Service, Service)> {
        let mut mounted = saved.clone();
        mounted.recipe.restore_binds();
        mounted.recipe.mount_binds();
        let both = self.plan(saved).services.into_iter().zip(self.plan(&mounted).services);
        both.filter(|(_, asked)| !asked.binds.is_empty()).collect()
    }

    /// Returns the `VOLUME`s of a service's image.
    async fn declared_volumes(
        &self,
        images: &dyn Images,
        service: &Service,
    ) -> Result<Vec<String>, Failure> {
        let name = images.own_name(&own_images::of_service(self.space.id(), &service.name));
        Ok(images.inspect(&name).await?.map(|image| image.volumes).unwrap_or_default())
    }

    /// Returns the volumes that exist or are needed, by name.
    async fn substitutes(
        &self,
        images: &dyn Images,
        builder: &Builder,
        saved: &Saved,
    ) -> Result<BTreeMap<String, Substitute>, Failure> {
        let can_mount = saved.recipe.has_mounted_binds();
        let mut all = BTreeMap::<String, Substitute>::new();
        for (service, asked) in &self.services_with_binds(saved) {
            let read_only = saved.recipe.bind_options(Some(&service.name)).read_only;
            let of_image =
                if can_mount { Vec::new() } else { self.declared_volumes(images, service).await? };
            for (target, source) in &asked.binds {
                let name =
                    volume_for_bind(&service.name, target, source, |name| self.has_existed(name));
                let exists = self.has_existed(&name);
                let is_blocked = !can_mount && blocks_link(service, &of_image, target);
                let may_create =
                    is_blocked && service.binds.contains_key(target) && all.len() < MAX_VOLUMES;
                if read_only.contains(target) || !(exists || may_create) {
                    continue;
                }
                let Some(has_source) = has_directory(builder, source).await else { continue };
                let is_declared = of_image.iter().any(|one| Path::new(target).starts_with(one));
                if exists || is_declared || !has_source {
                    let one = all.entry(name).or_default();
                    (one.source, one.has_source) = (source.clone(), has_source);
                    one.is_needed |= is_blocked;
                    one.binds.push((service.name.clone(), target.clone()));
                }
            }
        }
        Ok(all)
    }

    /// Starts a builder with the checkout and these volumes.
    async fn start_carrier(&self, all: &BTreeMap<String, Substitute>) -> Result<Builder, Failure> {
        let mut spec = self.template_builder();
        let names = all.keys().map(String::as_str).chain([Repository::VOLUME]);
        let volumes = names.map(|name| (name.to_owned(), path_of(name))).collect();
        let template = Template { volumes, ..self.template.template.clone() };
        volumes::mount(self.context, self.space, &template, &**self.driver, &mut spec).await?;
        spec.mounts.truncate(template.volumes.len());
        self.start_builder(spec).await
    }
}

fn path_of(volume: &str) -> String {
    format!("{OTHER_VOLUMES}/{volume}")
}

/// Returns whether another mount of a service keeps a target from being a link.
fn blocks_link(service: &Service, of_image: &[String], target: &str) -> bool {
    let mut around = service.volumes.iter().map(|volume| &volume.path).chain(of_image);
    let mut inside = service.binds.keys().filter(|other| *other != target).chain(of_image);
    around.any(|path| Path::new(target).starts_with(path))
        || inside.any(|path| Path::new(path).starts_with(target))
}

/// Returns whether the checkout has a directory at a path; `None` if it has a file there.
async fn has_directory(builder: &Builder, path: &str) -> Option<bool> {
    match builder.read(path).await {
        Ok(None) => Some(false),
        Ok(Some(_)) => None,
        // A large file fails too, but has no entry `.`.
        Err(_) => builder.read(&format!("{path}/.")).await.is_err().then_some(true),
    }
}

/// Runs a task of the agent, and returns whether files have arrived in the checkout.
async fn carry(
    carrier: &Builder,
    task: &str,
    volume: &str,
    source: &str,
    log: &Progress,
) -> Result<bool, Failure> {
    let has_moved = Arc::new(AtomicBool::new(false));
    let (shared, log, expected) = (Arc::clone(&has_moved), log.clone(), source.to_owned());
    let progress = Progress::new(move |text| {
        shared.fetch_or(text.lines().any(|line| line == expected), Ordering::Relaxed);
        log.line(text);
    });
    let (volume, checkout) = (path_of(volume), path_of(Repository::VOLUME));
    let program = [OWN_PROGRAM, ARGUMENT, task, &volume, &checkout, source];
    let programs = vec![program.map(str::to_owned).to_vec()];
    let request =
        Request::Run { programs, environment: BTreeMap::new(), directory: "/".to_owned() };
    carrier.perform(request, &[], &progress).await?;
    Ok(has_moved.load(Ordering::Relaxed))
}

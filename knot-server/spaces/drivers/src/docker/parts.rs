//! Finds the parts of a checkout that binds name, and mounts them in an instance.
//!
//! Docker itself refuses a part that is missing or leads out of its volume, but then fails the whole container.
//! So the checks here only keep one bind from failing a start. Podman 5.8 ignores the part in Docker's API.
//!
//! While a mounted part is missing, Docker's archive API fails for the whole container.

use std::path::Path;

use bollard::models::Mount;
use knot_reconciler::drivers::{InstanceSpec, Progress, ServiceSpec};

use super::{
    Docker, empty,
    engine::{Access, Client, EngineResult, Entry, Kind, failure::is_internal},
    scratch::{Scratch, bare, mount_as_is},
    volume,
};

/// Maximum size of the archive of a link, in bytes.
const MAX_LINK: usize = 16 << 10;
/// Both the space's user and a service's must be able to fill a new source.
const OPEN: Access = Access { mode: 0o777, ..Access::ROOT };

/// A file or directory of the checkout.
pub(super) struct Part {
    /// Its absolute path, without links.
    pub(super) path: String,
    pub(super) is_directory: bool,
}

/// A container that has the checkout.
pub(super) struct View<'a> {
    pub(super) client: &'a Client,
    pub(super) container: &'a str,
    /// The specification that has the binds.
    pub(super) spec: &'a InstanceSpec,
}

impl View<'_> {
    /// Returns the part at an absolute path, or why there is none. Creates it if the specification says so.
    async fn find(&self, source: &str) -> EngineResult<Result<Part, &'static str>> {
        let Self { client, container, spec } = *self;
        let top = spec.checkout.as_ref().map(|mount| mount.path.as_str());
        let top = top.filter(|top| Path::new(source).starts_with(top)).unwrap_or_default();
        let (mut path, mut kind) = (top.to_owned(), Kind::Directory);
        let names = source.strip_prefix(top).unwrap_or(source).split('/');
        for name in names.filter(|name| !name.is_empty()) {
            if kind != Kind::Directory {
                return Ok(Err("lies below a file; correct the path, and rebuild the space"));
            }
            path.extend(["/", name]);
            kind = client.kind(container, &path).await?;
            if let Kind::Link(real) = kind.clone() {
                if !Path::new(&real).starts_with(top) {
                    return Ok(Err(
                        "leads out of the repository; replace the link, and restart the space",
                    ));
                }
                kind = client.kind(container, &real).await?;
                path = real;
            }
            if kind == Kind::Missing {
                if !spec.new_sources.contains(source) {
                    return Ok(Err("does not exist; create it, and restart the space"));
                }
                let (parent, name) = path.rsplit_once('/').unwrap_or_default();
                if client.kind(container, parent).await? != Kind::Directory {
                    return Ok(Err("is a broken link; mend it, and restart the space"));
                }
                let directory = Entry { path: name, access: OPEN, content: None };
                match client.unpack(container, parent, &[directory]).await {
                    // Podman reports a link that leads out as missing, and does not replace it.
                    Err(failure) if is_internal(&failure) => {
                        return Ok(Err(
                            "cannot be created; put a directory there, and restart the space",
                        ));
                    }
                    created => created?,
                }
                kind = Kind::Directory;
            }
        }
        Ok(Ok(Part { path, is_directory: kind == Kind::Directory }))
    }

    /// Replaces the links that a system has got for its binds on an older engine. A mount would follow them.
    pub(super) async fn end_links(&self) -> EngineResult<()> {
        for (target, source) in &self.spec.binds {
            if matches!(self.client.kind(self.container, target).await?, Kind::Link(_))
                && let Ok(part) = self.find(source).await?
            {
                self.make_room(target, &part).await?;
            }
        }
        Ok(())
    }

    /// Returns whether a part can be mounted over a path. Replaces the link that an agent has created there.
    async fn make_room(&self, path: &str, part: &Part) -> EngineResult<bool> {
        let Self { client, container, .. } = *self;
        match client.kind(container, path).await? {
            Kind::Directory => return Ok(part.is_directory),
            Kind::Other => return Ok(!part.is_directory),
            Kind::Link(real) if real == part.path => {}
            Kind::Link(_) | Kind::Missing => return Ok(true),
        }
        let bytes = client.download(container, path, MAX_LINK).await?.unwrap_or_default();
        // A repository's own link is relative.
        if is_absolute_link(&bytes) {
            let (parent, name) = path.rsplit_once('/').unwrap_or_default();
            let content = (!part.is_directory).then_some("".as_bytes());
            let entry = Entry { path: name, access: Access::ROOT, content };
            client.overwrite(container, &format!("{parent}/"), &[entry]).await?;
        }
        Ok(true)
    }
}

impl Docker {
    /// Returns the possible binds of a service, each with its target. `instance` is the container of its space.
    pub(super) async fn parts_of_service(
        &self,
        client: &Client,
        instance: &str,
        spec: &ServiceSpec,
        progress: &Progress,
    ) -> EngineResult<Vec<(String, Part)>> {
        let scratch = match &spec.container.checkout {
            // The instance runs already, and may delete the source of one of its own binds.
            Some(checkout) if client.about.mounts_parts() && !spec.copies.is_empty() => {
                let mount =
                    mount_as_is(volume::name(self.owner, checkout.volume.id), &checkout.path);
                let container = bare(&empty::ensure(client).await?, &["/nothing"], vec![mount]);
                Some(self.create_scratch(client, &container).await?)
            }
            _ => None,
        };
        let container = scratch.as_ref().map_or(instance, |scratch| scratch.name.as_str());
        let view = View { client, container, spec: &spec.container };
        let found = async {
            let mut parts = Vec::new();
            for (target, source) in &spec.copies {
                match view.find(source).await? {
                    Ok(part) => parts.push((target.clone(), part)),
                    Err(why) => {
                        progress.shortfall(&format!("{target} lacks {source}, which {why}"))
                    }
                }
            }
            EngineResult::Ok(parts)
        };
        let found = found.await;
        if let Some(scratch) = scratch {
            scratch.remove(client).await;
        }
        found
    }

    /// Returns the mounts for the binds of an instance, and creates their missing sources.
    pub(super) async fn mount_parts(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        image: &str,
        progress: &Progress,
    ) -> EngineResult<Vec<Mount>> {
        let has_work = !spec.binds.is_empty() || !spec.new_sources.is_empty();
        let Some(checkout) = spec.checkout.as_ref().filter(|_| has_work) else {
            return Ok(Vec::new());
        };
        // A mount point inside an empty volume would keep the engine from filling it, so they lie side by side.
        let (mut places, mut mounts) = (Vec::new(), Vec::new());
        for (number, one) in spec.mounts.iter().enumerate() {
            let aside = Scratch::path_of(&number.to_string());
            let place = if one == checkout { one.path.clone() } else { aside };
            mounts.push(mount_as_is(volume::name(self.owner, one.volume.id), &place));
            places.push((one.path.clone(), place));
        }
        let container = bare(image, &["/.knot/nothing"], mounts);
        let scratch = self.create_scratch(client, &container).await?;
        let view = View { client, container: &scratch.name, spec };
        let found = find_all(&view, places, progress).await;
        scratch.remove(client).await;
        let name = volume::name(self.owner, checkout.volume.id);
        let mounts = found?.into_iter().filter_map(|(target, source)| {
            let part = Path::new(&source).strip_prefix(&checkout.path).ok()?.to_str()?;
            Some(mount(name.clone(), part, &target, spec.read_only.contains(&target)))
        });
        Ok(mounts.collect())
    }
}

/// Returns each possible bind with its real source. `places` has the instance's mount points, each with its
/// path in the view.
async fn find_all(
    view: &View<'_>,
    mut places: Vec<(String, String)>,
    progress: &Progress,
) -> EngineResult<Vec<(String, String)>> {
    let (spec, volumes) = (view.spec, places.len());
    for source in spec.new_sources.iter().filter(|_| spec.binds.is_empty()) {
        // The agent reports a link that it cannot create.
        view.find(source).await.ok();
    }
    for (target, source) in &spec.binds {
        let why = match view.find(source).await? {
            Err(why) => why,
            Ok(_) if places.iter().any(|(point, _)| point == target) => {
                "would hide a volume; choose another target, and rebuild the space"
            }
            Ok(part) => {
                if view.make_room(&locate(&places, target), &part).await? {
                    places.push((target.clone(), part.path));
                    continue;
                }
                "has another type: expected two files or two directories; replace it, and restart the space"
            }
        };
        progress.shortfall(&format!("{target} lacks {source}, which {why}"));
    }
    Ok(places.split_off(volumes))
}

/// Returns the path in the view for one of the instance.
fn locate(places: &[(String, String)], path: &str) -> String {
    let around = places.iter().filter(|(point, _)| Path::new(path).starts_with(point));
    let nearest = around.max_by_key(|(point, _)| point.len());
    nearest.map_or_else(|| path.to_owned(), |(point, place)| path.replacen(point, place, 1))
}

fn is_absolute_link(archive: &[u8]) -> bool {
    let mut archive = tar::Archive::new(archive);
    let first = archive.entries().ok().and_then(|mut all| all.next()?.ok());
    first.is_some_and(|entry| entry.link_name_bytes().is_some_and(|to| to.starts_with(b"/")))
}

/// Returns the mount of a path in a volume; of the whole volume if the path is empty.
pub(super) fn mount(volume: String, part: &str, target: &str, is_read_only: bool) -> Mount {
    let mut mount = Mount { read_only: Some(is_read_only), ..mount_as_is(volume, target) };
    mount.volume_options.get_or_insert_default().subpath =
        (!part.is_empty()).then(|| part.to_owned());
    mount
}

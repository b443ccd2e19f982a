//! Finds the parts of a checkout that binds name, and mounts them in an instance.
//!
//! Docker itself refuses a part that is missing or leads out of its volume, but then fails the whole container.
//! So the checks here only keep one bind from failing a start. Podman 5.8 ignores the part in Docker's API.
//!
//! While a mounted part is missing, or a mount point has an absolute link in its path, Docker's archive API fails
//! for the whole container.

use std::path::Path;

use bollard::models::Mount;
use knot_engine::{InstanceSpec, Progress, ServiceSpec};
use uuid::Uuid;

use super::{
    Docker,
    engine::{Access, Client, EngineResult, Entry, Kind, failure::is_internal},
    scratch::{Scratch, bare, mount_as_is},
    volume,
};

/// Maximum size of the archive of a link, in bytes.
const MAX_LINK: usize = 16 << 10;
/// Maximum number of links in a row that lead from one mount into another.
const MAX_LINKS: usize = 8;
/// Both the space's user and a service's must be able to fill a new source.
const OPEN: Access = Access { mode: 0o777, ..Access::ROOT };

/// A file or directory of the checkout.
pub(super) struct Part {
    /// Its absolute path, without links.
    pub(super) path: String,
    pub(super) is_directory: bool,
}

/// A bind whose source exists.
pub(super) struct Bind {
    pub(super) target: String,
    /// The target without links.
    pub(super) point: String,
    pub(super) part: Part,
}

/// A container that has the checkout.
struct View<'a> {
    client: &'a Client,
    container: &'a str,
    /// The specification that has the binds.
    spec: &'a InstanceSpec,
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

    /// Returns a target without links, and its type; `None` below a file. `places` has the mount points, each with its path in the view.
    async fn resolve(
        &self,
        places: &[(String, String)],
        target: &str,
    ) -> EngineResult<Option<(String, Kind)>> {
        let (mut path, mut kind) = (String::new(), Kind::Directory);
        for name in target.split('/').skip(1) {
            path.extend(["/", name]);
            // The engine creates the directories on the way to a mount point.
            let is_given = places.iter().any(|(point, _)| Path::new(point).starts_with(&path));
            if is_given || kind == Kind::Missing {
                continue;
            } else if kind != Kind::Directory {
                return Ok(None);
            }
            for _ in 0..MAX_LINKS {
                let (point, place) = nearest(places, &path);
                kind = self.client.kind(self.container, &path.replacen(point, place, 1)).await?;
                let Kind::Link(real) = &kind else { break };
                path = match Path::new(real).starts_with(place) {
                    true => real.replacen(place, point, 1),
                    false => real.clone(),
                };
            }
        }
        Ok((!matches!(kind, Kind::Link(_))).then_some((path, kind)))
    }

    /// Replaces the link at a path of the view by a mount point, if an agent has created it. Returns whether it has.
    async fn end_link(&self, path: &str, part: &Part) -> EngineResult<bool> {
        let Self { client, container, .. } = *self;
        let bytes = client.download(container, path, MAX_LINK).await?.unwrap_or_default();
        // A repository's own link is relative.
        if !is_absolute_link(&bytes) {
            return Ok(false);
        }
        let (parent, name) = path.rsplit_once('/').unwrap_or_default();
        let content = (!part.is_directory).then_some("".as_bytes());
        let entry = Entry { path: name, access: Access::ROOT, content };
        client.overwrite(container, &format!("{parent}/"), &[entry]).await.map(|()| true)
    }

    /// Returns the mount point for a bind of an instance; `None` if a link provides the part there already.
    async fn mount_point(
        &self,
        places: &[(String, String)],
        target: &str,
        part: &Part,
    ) -> EngineResult<Result<Option<String>, &'static str>> {
        let Some((real, kind)) = self.resolve(places, target).await? else {
            return Ok(Err(
                "has a file or a loop of links in its way; remove that, and restart the space",
            ));
        };
        if real != target && locate(places, &real) == part.path {
            let is_in_volume = !nearest(places, target).0.is_empty();
            let has_ended = is_in_volume && self.end_link(&locate(places, target), part).await?;
            return Ok(Ok(has_ended.then(|| target.to_owned())));
        }
        Ok(if places.iter().any(|(point, _)| *point == real) {
            Err("would hide a volume; choose another target, and rebuild the space")
        } else if real != target && !may_follow(self.spec, &real) {
            Err("cannot follow the link there; choose another target, and rebuild the space")
        } else if kind != Kind::Missing && (kind == Kind::Directory) != part.is_directory {
            Err(
                "has another type: expected two files or two directories; replace it, and restart the space",
            )
        } else {
            Ok(Some(real))
        })
    }

    /// Returns the mount point for a bind of a service. The view has only its image and the checkout.
    async fn point_in_service(&self, service: &ServiceSpec, target: &str) -> EngineResult<String> {
        let is_around = |point: &str| point != target && Path::new(target).starts_with(point);
        if service.copies.keys().any(|point| is_around(point))
            || self.spec.mounts.iter().chain(&self.spec.checkout).any(|one| is_around(&one.path))
        {
            return Ok(target.to_owned());
        }
        let real = self.resolve(&[], target).await?.map(|(real, _)| real);
        Ok(real.filter(|real| may_follow(self.spec, real)).unwrap_or_else(|| target.to_owned()))
    }
}

impl Docker {
    /// Returns the possible binds of a service. `instance` is the container of its space.
    pub(super) async fn parts_of_service(
        &self,
        client: &Client,
        instance: &str,
        image: &str,
        spec: &ServiceSpec,
        progress: &Progress,
    ) -> EngineResult<Vec<Bind>> {
        let scratch = match &spec.container.checkout {
            // The instance runs already, and may delete the source of one of its own binds.
            Some(checkout) if client.about.mounts_parts() && !spec.copies.is_empty() => {
                let mount =
                    mount_as_is(volume::name(self.owner, checkout.volume.id), &checkout.path);
                let container = bare(image, &["/nothing"], vec![mount]);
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
                    Ok(part) => {
                        let point = match scratch.is_some() {
                            true => view.point_in_service(spec, target).await?,
                            false => target.clone(),
                        };
                        parts.push(Bind { target: target.clone(), point, part });
                    }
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
        let mounts = found?.into_iter().filter_map(|Bind { target, point, part }| {
            let part = Path::new(&part.path).strip_prefix(&checkout.path).ok()?.to_str()?;
            Some(mount(name.clone(), part, &point, spec.read_only.contains(&target)))
        });
        Ok(mounts.collect())
    }
}

/// Returns each possible bind. `places` has the instance's mount points, each with its path in the view.
async fn find_all(
    view: &View<'_>,
    mut places: Vec<(String, String)>,
    progress: &Progress,
) -> EngineResult<Vec<Bind>> {
    let (spec, mut found) = (view.spec, Vec::new());
    for source in spec.new_sources.iter().filter(|_| spec.binds.is_empty()) {
        // The agent reports a link that it cannot create.
        view.find(source).await.ok();
    }
    for (target, source) in &spec.binds {
        let why = match view.find(source).await? {
            Err(why) => why,
            Ok(part) => match view.mount_point(&places, target, &part).await? {
                Ok(None) => continue,
                Ok(Some(point)) => {
                    places.push((point.clone(), part.path.clone()));
                    found.push(Bind { target: target.clone(), point, part });
                    continue;
                }
                Err(why) => why,
            },
        };
        progress.shortfall(&format!("{target} lacks {source}, which {why}"));
    }
    Ok(found)
}

/// Returns the path in the view for one of the instance.
fn locate(places: &[(String, String)], path: &str) -> String {
    let (point, place) = nearest(places, path);
    path.replacen(point, place, 1)
}

/// Returns the innermost mount point around a path, with its place. Both are empty for the image.
fn nearest<'a>(places: &'a [(String, String)], path: &str) -> (&'a str, &'a str) {
    let around = places.iter().filter(|(point, _)| Path::new(path).starts_with(point));
    let found = around.max_by_key(|(point, _)| point.len());
    found.map_or(("", ""), |(point, place)| (point.as_str(), place.as_str()))
}

/// Returns whether a link may lead a bind to a path. Backups need a second mount of a volume that has a bind in it.
fn may_follow(spec: &InstanceSpec, path: &str) -> bool {
    let is_below = |top: &str| Path::new(path).starts_with(top);
    let count = |id: Uuid| spec.mounts.iter().filter(|one| one.volume.id == id).count();
    !(path == "/"
        || path.starts_with("/.")
        || ["/dev", "/proc", "/sys"].into_iter().any(is_below)
        || spec.bind_mounts.iter().any(|one| is_below(&one.path))
        || spec.mounts.iter().any(|one| is_below(&one.path) && count(one.volume.id) == 1))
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

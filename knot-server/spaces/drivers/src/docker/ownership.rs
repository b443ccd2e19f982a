//! Gives the image's user the directories that come into being because of knot.
//!
//! Engines create volumes, mount points and the directories above them as root. So before the container
//! starts, the driver creates them itself, or changes their owner. It changes only directories that hold
//! nothing but the way to other mounts, and never one of the image outside a volume, or one of the host.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::agent::profile;
use knot_engine::InstanceSpec;

use super::{
    Docker,
    engine::{Access, Client, EngineResult, Entry, Flavour, Kind, Skeleton, failure::is_internal},
    image::Image,
    survey::{Place, Survey},
    user::{User, UserSpec},
    volume,
};

/// The home directory of a user for whom the image names none.
/// It survives a stop only with `persist: all`.
pub(super) const SPARE_HOME: &str = "/.knot/home";
/// Where engines mount file systems of the kernel.
const KERNEL_MOUNTS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// The directories of a container that its user must get.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// Each comes after its parent.
    claims: Vec<Claim>,
    /// The paths of volumes without the image's links, by their paths in the template.
    mount_points: BTreeMap<String, String>,
    /// Whether to add [`profile::FILE`], which the agent of an ordinary user cannot write.
    needs_profile: bool,
}

#[derive(Debug)]
struct Claim {
    /// The absolute path in the container.
    path: String,
    access: Access,
    /// The mount point and the content of the volume that the directory is in.
    volume: Option<(String, Content)>,
}

/// The content of a volume when its container starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    /// It is empty, and gets at most a few directories from the image.
    Nothing,
    /// It is empty, and the engine copies the image's files into it.
    Image,
    /// What it contains now.
    Own,
}

/// A mount of the container.
enum Mounted {
    /// Something that knot must not change.
    Foreign,
    Volume(Volume),
}

struct Volume {
    name: String,
    content: Content,
    /// Whether the directories and their owners come from the image.
    is_copy: bool,
    /// The volume's top directory at the start, if it holds no files.
    skeleton: Option<Skeleton>,
}

impl Ownership {
    /// Returns whether the user gets [`SPARE_HOME`].
    pub(super) fn has_spare_home(&self) -> bool {
        self.claims.iter().any(|claim| claim.path == SPARE_HOME)
    }

    /// Returns where to mount a volume. At a link, Podman would give it to the link's owner.
    pub(super) fn mount_point<'a>(&'a self, path: &'a str) -> &'a str {
        self.mount_points.get(path).map_or(path, String::as_str)
    }

    /// Creates the directories in a container that has not started, or changes their owner.
    pub(super) async fn apply(&self, client: &Client, container: &str) -> EngineResult<()> {
        let mut archives: BTreeMap<&str, Vec<Entry<'_>>> = BTreeMap::new();
        let mut awaiting_copy = BTreeSet::new();
        for Claim { path, access, volume } in &self.claims {
            // Docker unpacks through mounts. Podman unpacks into either the root file system or one
            // volume. At a volume's first use, it copies owner and files from the former, but files
            // only if the volume is still empty.
            let bases = match volume.as_ref().filter(|_| client.flavour == Flavour::Podman) {
                None => vec!["/"],
                Some((mount, Content::Image)) => {
                    awaiting_copy.insert(mount.as_str());
                    vec!["/", mount]
                }
                Some((mount, Content::Nothing)) => vec!["/", mount],
                Some((mount, Content::Own)) => vec![mount.as_str()],
            };
            for base in bases {
                let inner = path.strip_prefix(base).unwrap_or(path).trim_start_matches('/');
                let path = if inner.is_empty() { "." } else { inner };
                archives.entry(base).or_default().push(Entry {
                    path,
                    access: *access,
                    content: None,
                });
            }
        }
        if self.needs_profile {
            let file = Entry::file(profile::FILE, 0o644, profile::SCRIPT.as_bytes());
            archives.entry("/").or_default().push(file);
        }
        // The content of one volume must not spoil the others.
        let mut result = Ok(());
        for (base, entries) in archives {
            // Podman 4 copies at the start, but Podman 5.8 has done so at the first upload.
            if awaiting_copy.contains(base) {
                let found = client.skeleton(container, base).await?;
                if found.is_some_and(|found| found.directories.is_empty()) {
                    continue;
                }
            }
            match client.unpack(container, base, &entries).await {
                Err(failure) if is_internal(&failure) => result = Err(failure),
                other => other?,
            }
        }
        result
    }
}

impl Docker {
    /// Finds the directories that the image's user must get. The volumes must exist.
    pub(super) async fn ownership(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        image: &Image,
    ) -> EngineResult<Ownership> {
        if spec.runs_as_root() || UserSpec::new(&image.user).is_root() {
            return Ok(Ownership::default());
        }
        let names = spec.mounts.iter().map(|mount| volume::name(self.owner, mount.volume.id));
        let names: Vec<_> = names.collect();
        let mut survey = Survey::new(self, client, image, names.clone());
        let found = find(&mut survey, spec, image, names).await;
        survey.end().await;
        found
    }
}

async fn find(
    survey: &mut Survey<'_>,
    spec: &InstanceSpec,
    image: &Image,
    volumes: Vec<String>,
) -> EngineResult<Ownership> {
    let Some(user) = survey.user().await?.filter(|user| user.uid != 0) else {
        return Ok(Ownership::default());
    };
    let mut mounts = BTreeMap::from(KERNEL_MOUNTS.map(|path| (path.to_owned(), Mounted::Foreign)));
    let volumes = spec.mounts.iter().zip(volumes).map(|(mount, name)| (&mount.path, Some(name)));
    let bind_mounts = spec.bind_mounts.iter().map(|mount| (&mount.path, None));
    let mut mount_points = BTreeMap::new();
    // Sorted, so that each mount comes after those that it is in.
    for (path, volume) in volumes.chain(bind_mounts).collect::<BTreeMap<_, _>>() {
        let Some(resolved) = resolve(survey, path, &mounts).await? else { continue };
        let mounted = match volume {
            Some(name) => Mounted::Volume(Volume::read(survey, name, &resolved).await?),
            None => Mounted::Foreign,
        };
        // Links can lead two mounts to one path. Only the engine knows which of them is on top.
        if mounts.insert(resolved.clone(), mounted).is_some() {
            mounts.insert(resolved.clone(), Mounted::Foreign);
            mount_points.retain(|_, other| *other != resolved);
            continue;
        }
        mount_points.insert(path.clone(), resolved);
    }
    let to_mounts: BTreeSet<String> = mounts.keys().flat_map(|path| way_to(path)).collect();
    let mut wanted = to_mounts.clone();
    let variable = spec.environment.get("HOME").or(image.home.as_ref());
    let mut has_home = variable.is_some();
    for home in variable.into_iter().chain([&user.home]) {
        if let Some(home) = resolve(survey, home, &mounts).await?
            && !KERNEL_MOUNTS.iter().any(|mount| is_within(&home, mount))
        {
            wanted.extend(way_to(&home));
            has_home = true;
        }
    }
    let profiles = profile::FILE.rsplit_once('/').map_or("", |(directory, _)| directory);
    let needs_profile = !mounts.keys().any(|mount| is_within(profile::FILE, mount))
        && resolve(survey, profiles, &mounts).await?.as_deref() == Some(profiles)
        && survey.kind(Place::Image(profiles)).await? == Kind::Directory;
    let mut finder = Finder { user, mounts, to_mounts, blocked: Vec::new(), claims: Vec::new() };
    for path in wanted {
        finder.visit(survey, path).await?;
    }
    if !has_home {
        finder.claim(SPARE_HOME.to_owned(), 0o700, None);
    }
    Ok(Ownership { claims: finder.claims, mount_points, needs_profile })
}

impl Volume {
    async fn read(survey: &mut Survey<'_>, name: String, path: &str) -> EngineResult<Self> {
        let skeleton = survey.skeleton(Place::Volume(&name, "")).await?;
        if !skeleton.as_ref().is_some_and(|found| found.directories.is_empty()) {
            return Ok(Self { name, content: Content::Own, is_copy: false, skeleton });
        }
        if survey.kind(Place::Image(path)).await? != Kind::Directory {
            return Ok(Self { name, content: Content::Nothing, is_copy: false, skeleton });
        }
        let skeleton = survey.skeleton(Place::Image(path)).await?;
        let is_empty = skeleton.as_ref().is_some_and(|found| found.directories.is_empty());
        let content = if is_empty { Content::Nothing } else { Content::Image };
        Ok(Self { name, content, is_copy: true, skeleton })
    }
}

/// Collects claims. It must visit each directory after its parent.
struct Finder {
    user: User,
    mounts: BTreeMap<String, Mounted>,
    /// The mount points, and all directories above them.
    to_mounts: BTreeSet<String>,
    /// Paths that are not directories. A space may have put a link there, which could lead to the host.
    blocked: Vec<String>,
    claims: Vec<Claim>,
}

impl Finder {
    async fn visit(&mut self, survey: &mut Survey<'_>, path: String) -> EngineResult<()> {
        if self.blocked.iter().any(|blocked| is_within(&path, blocked)) {
            return Ok(());
        }
        let (mount, volume) = match self.mounts.iter().rfind(|(mount, _)| is_within(&path, mount)) {
            Some((_, Mounted::Foreign)) => return Ok(()),
            Some((mount, Mounted::Volume(volume))) => (mount, volume),
            None => {
                if survey.kind(Place::Image(&path)).await? == Kind::Missing {
                    self.claim(path, 0o755, None);
                }
                return Ok(());
            }
        };
        let inner = path.strip_prefix(mount.as_str()).unwrap_or_default();
        let place =
            if volume.is_copy { Place::Image(&path) } else { Place::Volume(&volume.name, inner) };
        let mode = match inner {
            "" => self.unused_mode(&path, volume, volume.skeleton.clone()),
            _ => match survey.kind(place).await? {
                Kind::Missing => Some(0o755),
                Kind::Directory => self.unused_mode(&path, volume, survey.skeleton(place).await?),
                Kind::Link(_) | Kind::Other => {
                    self.blocked.push(path);
                    return Ok(());
                }
            },
        };
        if let Some(mode) = mode {
            self.claim(path, mode, Some((mount.clone(), volume.content)));
        }
        Ok(())
    }

    /// Returns the new mode of a directory in a volume, if nobody uses it and the user cannot.
    fn unused_mode(&self, path: &str, volume: &Volume, found: Option<Skeleton>) -> Option<u32> {
        let Skeleton { access, directories } = found?;
        let leads_to_mount = |inner: &String| self.to_mounts.contains(&format!("{path}/{inner}"));
        // An image gives a directory to one of its other users on purpose.
        let is_reserved = volume.is_copy && access.uid != 0;
        (directories.iter().all(leads_to_mount) && !is_reserved && !self.user.can_write(access))
            .then_some(access.mode | 0o700)
    }

    fn claim(&mut self, path: String, mode: u32, volume: Option<(String, Content)>) {
        let access = Access { uid: self.user.uid, gid: self.user.gid, mode };
        self.claims.push(Claim { path, access, volume });
    }
}

/// Replaces the image's links in a path by their targets, as an engine does with a mount point. Returns
/// `None` if the path cannot be a directory other than `/`.
async fn resolve(
    survey: &mut Survey<'_>,
    path: &str,
    mounts: &BTreeMap<String, Mounted>,
) -> EngineResult<Option<String>> {
    if !path.starts_with('/') || path.split('/').any(|part| part == "..") {
        return Ok(None);
    }
    let (mut resolved, mut exists) = (String::new(), true);
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        let is_hidden = mounts.keys().any(|mount| is_within(&resolved, mount));
        resolved = format!("{resolved}/{part}");
        if !exists || is_hidden {
            continue;
        }
        let mut kind = survey.kind(Place::Image(&resolved)).await?;
        if let Kind::Link(target) = kind {
            kind = survey.kind(Place::Image(&target)).await?;
            resolved = target.trim_end_matches('/').to_owned();
        }
        match kind {
            Kind::Directory => {}
            Kind::Missing => exists = false,
            Kind::Link(_) | Kind::Other => return Ok(None),
        }
    }
    Ok(Some(resolved).filter(|path| !path.is_empty()))
}

/// Returns the image's file at or above a path.
pub(super) async fn blocking_file(
    survey: &mut Survey<'_>,
    path: &str,
) -> EngineResult<Option<String>> {
    for step in way_to(path) {
        match survey.kind(Place::Image(&step)).await? {
            Kind::Directory => {}
            Kind::Missing | Kind::Link(_) => break,
            Kind::Other => return Ok(Some(step)),
        }
    }
    Ok(None)
}

/// Returns an absolute path and the directories above it, except for `/`.
fn way_to(path: &str) -> Vec<String> {
    let above = path.match_indices('/').skip(1).filter_map(|(end, _)| path.get(..end));
    above.chain([path]).map(str::to_owned).collect()
}

fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

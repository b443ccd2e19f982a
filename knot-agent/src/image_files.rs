//! Brings the files of a new image into a volume that an earlier image has filled, such as a home directory.
//!
//! The volume has a list of what the last image had there. A file that still matches the list is the image's, and
//! may be replaced. All others are the user's. Nothing is removed.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs::{self, File, Metadata},
    io::{self, Read as _, Write as _},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{MetadataExt as _, lchown, symlink},
    },
    path::{Path, PathBuf},
    process::ExitCode,
};

pub use knot_protocol::agent::workspace::UPDATE_VOLUME;
use knot_protocol::agent::workspace::{BOTH_CHANGED, FROM_IMAGE, digest};
use rustix::fs::OFlags;

use crate::tree::directory;

/// The name of the list, at the top of the volume. Each path and each fingerprint ends in a zero byte.
const LIST: &str = ".knot-image";
/// The name under which a file is written, before it takes its place.
const UNFINISHED: &str = ".knot-image-new";
/// Maximum number of entries in a list. Further files of an image do not arrive.
const MAX_ENTRIES: usize = 500_000;
/// Maximum size of a list, in bytes.
const MAX_LIST: u64 = 128 << 20;
/// Maximum size of a file that is known by its content, in bytes. Larger ones are known by their size and time.
const MAX_HASHED: u64 = 64 << 10;
/// The fingerprint of every directory.
const DIRECTORY: &str = "directory";

/// Fingerprints by relative path. Each directory comes before its entries.
type List = BTreeMap<PathBuf, String>;

/// Writes the list of a volume that the engine has just filled.
pub(crate) fn note(volume: &Path) -> io::Result<()> {
    let list = survey(volume)?;
    if list.is_empty() || list.contains_key(Path::new(LIST)) {
        Ok(())
    } else {
        write_list(volume, &list)
    }
}

/// Updates the volume in the second argument from the directory in the first one.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let [image, volume] = [(); 2].map(|()| PathBuf::from(arguments.next().unwrap_or_default()));
    let say =
        |path: &PathBuf| writeln!(io::stdout(), "{BOTH_CHANGED}{}", image.join(path).display());
    match update(&image, &volume).and_then(|kept| kept.iter().try_for_each(say)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(io::stderr(), "{error}").ok();
            ExitCode::FAILURE
        }
    }
}

/// Returns the paths that both the user and the image have changed.
fn update(image: &Path, volume: &Path) -> io::Result<Vec<PathBuf>> {
    let Some(top) = image.metadata().ok().filter(Metadata::is_dir) else { return Ok(Vec::new()) };
    let (before, now) = (read_list(volume), survey(image)?);
    let copier = Copier { image, volume, owners: (top, volume.metadata()?) };
    let mut kept = Vec::new();
    for (path, new) in now.iter().filter(|(path, new)| before.get(*path) != Some(new)) {
        let is_in_way =
            |above: &&Path| volume.join(above).symlink_metadata().is_ok_and(|one| !one.is_dir());
        if let Some(above) = path.ancestors().skip(1).filter(is_in_way).last() {
            kept.push(above.to_owned());
            continue;
        }
        match fingerprint(&volume.join(path)) {
            Some(own) if own == *new => {}
            Some(own) if before.get(path) != Some(&own) || own == DIRECTORY || new == DIRECTORY => {
                kept.push(path.clone());
                let mut beside = path.clone().into_os_string();
                beside.push(FROM_IMAGE);
                if new != DIRECTORY {
                    copier.copy(path, Path::new(&beside))?;
                }
            }
            _ => copier.copy(path, path)?,
        }
    }
    kept.dedup();
    if now != before {
        write_list(volume, &now)?;
    }
    Ok(kept)
}

struct Copier<'a> {
    image: &'a Path,
    volume: &'a Path,
    /// The tops of both. The files of the first one's owner go to the second one's.
    owners: (Metadata, Metadata),
}

impl Copier<'_> {
    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        // The user may have removed the directories above it.
        if let Some(above) = to.parent().filter(|above| !self.volume.join(above).exists()) {
            self.copy(above, above)?;
        }
        let (source, target) = (self.image.join(from), self.volume.join(to));
        let (found, new) = (source.symlink_metadata()?, target.with_file_name(UNFINISHED));
        let _ = fs::remove_file(&new).or_else(|_| fs::remove_dir(&new));
        if found.is_symlink() {
            symlink(fs::read_link(source)?, &new)?;
        } else if found.is_dir() {
            fs::create_dir(&new)?;
        } else {
            let mut file = File::create_new(&new)?;
            io::copy(&mut File::open(source)?, &mut file)?;
            file.set_modified(found.modified()?)?;
        }
        let owner = if found.uid() == self.owners.0.uid() { &self.owners.1 } else { &found };
        lchown(&new, Some(owner.uid()), Some(owner.gid()))?;
        if !found.is_symlink() {
            fs::set_permissions(&new, found.permissions())?;
        }
        fs::rename(new, &target)
            .map_err(|error| io::Error::other(format!("cannot write {}: {error}", to.display())))
    }
}

/// Lists a tree, without the mounts in it.
fn survey(top: &Path) -> io::Result<List> {
    let (mut list, mut waiting, root) =
        (List::new(), vec![PathBuf::new()], directory::open_root(top)?);
    while let Some(parent) = waiting.pop() {
        let way = Path::new(".").join(&parent);
        let Ok(opened) = directory::open(&root, way.as_os_str().as_bytes(), OFlags::DIRECTORY)
        else {
            continue;
        };
        for name in directory::names(&opened)?.iter().take(MAX_ENTRIES.saturating_sub(list.len())) {
            let path = parent.join(OsStr::from_bytes(name));
            let Some(fingerprint) = fingerprint(&top.join(&path)) else { continue };
            waiting.extend((fingerprint == DIRECTORY).then(|| path.clone()));
            list.insert(path, fingerprint);
        }
    }
    list.retain(|_, fingerprint| !fingerprint.is_empty());
    Ok(list)
}

/// Returns a text that changes with an entry; `None` if it is missing. It is empty for pipes and the like.
fn fingerprint(path: &Path) -> Option<String> {
    let found = path.symlink_metadata().ok()?;
    let mode = found.mode();
    let text = if found.is_dir() {
        Some(DIRECTORY.to_owned())
    } else if found.is_symlink() {
        fs::read_link(path).ok().map(|target| digest(target.as_os_str().as_bytes()))
    } else if !found.is_file() {
        None
    } else if found.len() <= MAX_HASHED {
        fs::read(path).ok().map(|content| format!("{mode:o} {}", digest(&content)))
    } else {
        Some(format!("{mode:o} {} {}", found.len(), found.mtime()))
    };
    Some(text.unwrap_or_default())
}

/// Returns an empty list if the volume has none. All its files are then the user's.
fn read_list(volume: &Path) -> List {
    let mut bytes = Vec::new();
    let root = directory::open_root(volume).ok();
    let file = root.and_then(|root| directory::open(&root, LIST.as_bytes(), OFlags::RDONLY).ok());
    file.and_then(|file| file.take(MAX_LIST).read_to_end(&mut bytes).ok());
    let mut parts = bytes.split(|byte| *byte == 0).map(OsStr::from_bytes);
    std::iter::from_fn(|| Some((parts.next()?.into(), parts.next()?.to_str()?.to_owned())))
        .collect()
}

fn write_list(volume: &Path, list: &List) -> io::Result<()> {
    let entries = list
        .iter()
        .flat_map(|(path, text)| [path.as_os_str().as_bytes(), b"\0", text.as_bytes(), b"\0"]);
    let (new, top) = (volume.join(UNFINISHED), volume.metadata()?);
    let _ = fs::remove_file(&new);
    File::create_new(&new)?.write_all(&entries.collect::<Vec<_>>().concat())?;
    lchown(&new, Some(top.uid()), Some(top.gid()))?;
    fs::rename(new, volume.join(LIST))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(top: &Path, files: &[(&str, &str)]) {
        for (path, content) in files {
            fs::create_dir_all(top.join(path).parent().unwrap()).unwrap();
            fs::write(top.join(path), content).unwrap();
        }
    }

    fn content(top: &Path) -> Vec<String> {
        let read = |path: PathBuf| {
            Some(format!("{}={}", path.display(), fs::read_to_string(top.join(&path)).ok()?))
        };
        survey(top)
            .unwrap()
            .into_keys()
            .filter(|path| path != Path::new(LIST))
            .filter_map(read)
            .collect()
    }

    #[test]
    fn a_new_image_replaces_only_its_own_files() {
        let [image, volume, outside] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (image, volume) = (image.path(), volume.path());
        let first = ["both", "dropped", "linked/a", "mine", "removed", "tool", "wiped/a"]
            .map(|name| (name, "1"));
        write(volume, &first);
        note(volume).unwrap();
        write(volume, &[("both", "user"), ("mine", "user"), ("own", "user")]);
        fs::remove_file(volume.join("removed")).unwrap();
        for name in ["linked", "wiped"] {
            fs::remove_dir_all(volume.join(name)).unwrap();
        }
        symlink(outside.path(), volume.join("linked")).unwrap();
        write(image, &first);
        fs::remove_file(image.join("dropped")).unwrap();
        write(
            image,
            &["both", "linked/a", "new/bin/cargo", "tool", "wiped/b"].map(|name| (name, "2")),
        );

        assert_eq!(update(image, volume).unwrap(), ["both", "linked"].map(PathBuf::from));
        assert_eq!(update(image, volume).unwrap().len(), 0);
        let expected = "both=user both.from-image=2 dropped=1 mine=user new/bin/cargo=2 own=user tool=2 wiped/b=2";
        assert_eq!(content(volume).join(" "), expected);
        assert_eq!(content(outside.path()).len(), 0);
    }

    #[test]
    fn all_files_of_a_volume_without_a_list_are_those_of_the_user() {
        let [image, volume] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        write(volume.path(), &[("same", "1"), ("tool", "1")]);
        write(image.path(), &[("new", "2"), ("same", "1"), ("tool", "2")]);
        assert_eq!(update(image.path(), volume.path()).unwrap(), [PathBuf::from("tool")]);
        assert_eq!(content(volume.path()), ["new=2", "same=1", "tool=1", "tool.from-image=2"]);
    }
}

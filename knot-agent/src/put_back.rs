//! Puts files of a backup back, and reads today's version of one. Both run as the user of the space's terminals.

use std::{
    env,
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io::{self, BufRead as _, BufReader, Read, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, chown},
    path::{Path, PathBuf},
    process::{self, ExitCode},
};

pub use knot_protocol::agent::files::{PUT_BACK, SHOW_FILE};
use rustix::fs::OFlags;
use tar::{Archive, Entry};

/// Does what [`PUT_BACK`] describes.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    report(unpack(BufReader::new(io::stdin()), &path_of(arguments)))
}

/// Does what [`SHOW_FILE`] describes.
pub fn show(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    // A named pipe would wait for a writer.
    let mut options = File::options();
    options.read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    report(match options.open(path_of(arguments)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => file.and_then(|mut file| io::copy(&mut file, &mut io::stdout()).map(drop)),
    })
}

fn path_of(mut arguments: impl Iterator<Item = OsString>) -> PathBuf {
    let path = PathBuf::from(arguments.next().unwrap_or_default());
    let in_home = path.strip_prefix("~").ok().zip(env::home_dir());
    in_home.map_or_else(|| path.clone(), |(rest, home)| home.join(rest))
}

fn report(result: io::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    writeln!(io::stderr(), "{error}").ok();
    ExitCode::FAILURE
}

fn unpack(from: impl Read, root: &Path) -> io::Result<()> {
    let (mut archive, is_root) = (Archive::new(from), rustix::process::geteuid().is_root());
    // With its old time, build tools would take the file for unchanged.
    archive.set_preserve_mtime(false);
    archive.set_preserve_ownerships(is_root);
    archive.set_preserve_permissions(is_root);
    let (mut first, mut failures) = (None, 0_usize);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = root.join(entry.path()?);
        if let Err(error) = place(&mut entry, &path, is_root) {
            first.get_or_insert_with(|| format!("{}: {}", path.display(), error.kind()));
            failures += 1;
        }
    }
    match (first, failures) {
        (None, _) => Ok(()),
        (Some(first), 1) => Err(io::Error::other(first)),
        (Some(first), _) => {
            Err(io::Error::other(format!("{first}, and {} more failed", failures - 1)))
        }
    }
}

fn place(entry: &mut Entry<'_, impl Read>, path: &Path, is_root: bool) -> io::Result<()> {
    let (header, parent) = (entry.header().clone(), path.parent().unwrap_or(path));
    fs::create_dir_all(parent)?;
    if header.entry_type().is_dir() {
        if path.is_dir() {
            return Ok(());
        }
        DirBuilder::new().mode(header.mode()? | 0o700).create(path)?;
        let [user, group] = [header.uid()?, header.gid()?].map(|id| u32::try_from(id).ok());
        return if is_root { chown(path, user, group) } else { Ok(()) };
    }
    // An interrupted stream must leave no half file under its name.
    let part = parent.join(format!(".knot-restore-{}", process::id()));
    let placed = entry.unpack(&part).and_then(|_| match has_same_content(&part, path) {
        // The file keeps its time and its other links.
        Ok(true) => fs::remove_file(&part),
        _ => fs::rename(&part, path),
    });
    placed.inspect_err(|_| drop(fs::remove_file(&part)))
}

/// Returns whether two paths are regular files with the same content and permissions.
fn has_same_content(a: &Path, b: &Path) -> io::Result<bool> {
    let (of_a, of_b) = (fs::symlink_metadata(a)?, fs::symlink_metadata(b)?);
    if !of_a.is_file() || (of_a.len(), of_a.permissions()) != (of_b.len(), of_b.permissions()) {
        return Ok(false);
    }
    let (mut a, mut b) = (BufReader::new(File::open(a)?), File::open(b)?);
    loop {
        let piece = a.fill_buf()?;
        let mut other = vec![0; piece.len()];
        b.read_exact(&mut other)?;
        if piece.is_empty() || piece != other {
            return Ok(piece.is_empty());
        }
        a.consume(other.len());
    }
}

#[cfg(test)]
mod tests {
    use tar::{Builder, Header};

    use super::*;

    fn archive(files: &[(&str, &str)]) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new());
        for (path, content) in files {
            let mut header = Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            builder.append_data(&mut header, path, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn files_are_replaced_whole_and_others_stay() {
        let root = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(root.path().join(name)).unwrap();
        for name in ["a", "new"] {
            fs::write(root.path().join(name), "today").unwrap();
        }
        let whole = archive(&[("a", "yesterday"), ("gone/b", "deleted")]);
        unpack(&whole[..515], root.path()).unwrap_err();
        assert_eq!((read("a"), fs::read_dir(&root).unwrap().count()), ("today".to_owned(), 2));
        unpack(&*whole, root.path()).unwrap();
        assert_eq!(["a", "gone/b", "new"].map(read), ["yesterday", "deleted", "today"]);

        fs::hard_link(root.path().join("a"), root.path().join("link")).unwrap();
        let blocked = archive(&[("gone", "a file"), ("a", "yesterday"), ("new", "older")]);
        let error = unpack(&*blocked, root.path()).unwrap_err().to_string();
        assert!(error.ends_with("gone: is a directory"), "{error}");
        fs::write(root.path().join("link"), "linked").unwrap();
        assert_eq!(["a", "new"].map(read), ["linked", "older"]);
    }
}

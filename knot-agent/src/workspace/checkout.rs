//! Reads a checkout.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
};

use knot_protocol::agent::{builder::MAX_FILE, workspace::Head};
use rustix::fs::{Mode, OFlags};

/// The directory of a clone in progress.
pub(super) const UNFINISHED: &str = ".knot-clone";
/// The clone in it, once git has succeeded.
pub(super) const COMPLETE: &str = "complete";

/// Returns whether a directory has a checkout.
pub(crate) fn is_complete(path: &Path) -> bool {
    let is_complete = fs::symlink_metadata(path.join(".git")).is_ok();
    if is_complete {
        // An interrupted clone may have left these, empty.
        let _ = fs::remove_dir(path.join(UNFINISHED).join(COMPLETE));
        let _ = fs::remove_dir(path.join(UNFINISHED));
    }
    is_complete
}

/// Reads a file of a checkout; `None` if it does not exist.
pub(crate) fn read(checkout: &Path, file: &str) -> io::Result<Option<Vec<u8>>> {
    let path = match inside(checkout, file) {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
        {
            return Ok(None);
        }
        path => path?,
    };
    // Opening a named pipe must not block.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    let mut content = Vec::new();
    file.take(MAX_FILE as u64 + 1).read_to_end(&mut content)?;
    match content.len() > MAX_FILE {
        true => Err(io::Error::other(format!("it is larger than {} MiB", MAX_FILE >> 20))),
        false => Ok(Some(content)),
    }
}

/// Returns the real path of something in a checkout. Fails if it is outside.
pub(crate) fn inside(checkout: &Path, relative: &str) -> io::Result<std::path::PathBuf> {
    let path = checkout.join(relative).canonicalize()?;
    match path.starts_with(checkout.canonicalize()?) {
        true => Ok(path),
        false => Err(io::Error::other("it leads out of the repository")),
    }
}

/// Returns the branch and the commit of a checkout, without running git.
pub(crate) fn head(checkout: &Path) -> Option<Head> {
    fs::symlink_metadata(checkout.join(".git")).ok()?;
    let text = |file: &str| String::from_utf8(read(checkout, &format!(".git/{file}")).ok()??).ok();
    let head = text("HEAD").unwrap_or_default();
    let Some(reference) = head.trim().strip_prefix("ref: ") else {
        return Some(Head { branch: None, commit: commit(&head) });
    };
    let packed = || {
        let all = text("packed-refs")?;
        all.lines().find_map(|line| commit(line.strip_suffix(reference)?.strip_suffix(' ')?))
    };
    // The format `reftable` has only a placeholder in this file.
    let branch = reference.strip_prefix("refs/heads/").filter(|name| *name != ".invalid");
    let commit = text(reference).and_then(|text| commit(&text)).or_else(packed);
    Some(Head { branch: branch.map(str::to_owned), commit })
}

fn commit(text: &str) -> Option<String> {
    let text = text.trim();
    (text.len() >= 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| text.to_owned())
}

#[cfg(test)]
pub(super) mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    pub(in crate::workspace) fn write(root: &Path, file: &str, content: &str) {
        fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        fs::write(root.join(file), content).unwrap();
    }

    #[test]
    fn no_link_leads_out_of_the_checkout() {
        let root = tempfile::tempdir().unwrap();
        let checkout = root.path().join("app");
        write(root.path(), "secret", "");
        write(&checkout, "real", "text");
        symlink("../secret", checkout.join("out")).unwrap();
        symlink("real", checkout.join("in")).unwrap();
        assert_eq!(read(&checkout, "in").unwrap().unwrap(), b"text");
        assert_eq!(read(&checkout, "real/missing").unwrap(), None);
        for outside in ["out", "../secret"] {
            assert!(read(&checkout, outside).unwrap_err().to_string().contains("leads out"));
        }
    }

    #[test]
    fn the_head_is_read_from_loose_and_packed_refs() {
        let root = tempfile::tempdir().unwrap();
        let (root, old, new) = (root.path(), "a".repeat(40), "b".repeat(40));
        let found = || head(root).map(|head| (head.branch, head.commit));
        assert_eq!(found(), None);
        write(root, ".git/HEAD", "ref: refs/heads/fix/it\n");
        write(root, ".git/packed-refs", &format!("# sorted\n{old} refs/heads/fix/it\n"));
        assert_eq!(found(), Some((Some("fix/it".to_owned()), Some(old.clone()))));
        write(root, ".git/refs/heads/fix/it", &format!("{new}\n"));
        assert_eq!(found().unwrap().1, Some(new));
        write(root, ".git/HEAD", &format!("{old}\n"));
        assert_eq!(found(), Some((None, Some(old))));
    }
}

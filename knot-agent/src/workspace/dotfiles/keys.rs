//! Finds private keys in the checkout of the dotfiles.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
};

/// Maximum number of entries to examine. Those near the top come first.
const MAX_ENTRIES: usize = 5_000;
/// The number of bytes that suffices for the first line of a key.
const HEAD_LEN: u64 = 64;

/// Returns the sorted paths of the private keys in a checkout. It skips the nested repositories of plugins, which have
/// keys for their tests.
pub(super) fn find(checkout: &Path) -> Vec<PathBuf> {
    let (mut keys, mut left) = (Vec::new(), MAX_ENTRIES);
    let mut directories = VecDeque::from([checkout.to_owned()]);
    while let Some(directory) = directories.pop_front() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten().take(left) {
            left -= 1;
            let (path, Ok(kind)) = (entry.path(), entry.file_type()) else { continue };
            if kind.is_file() && is_key(&path) {
                keys.push(path);
            } else if kind.is_dir()
                && entry.file_name() != ".git"
                && (directory == checkout || !path.join(".git").exists())
            {
                directories.push_back(path);
            }
        }
    }
    keys.sort();
    keys
}

fn is_key(path: &Path) -> bool {
    let mut head = Vec::new();
    let is_read =
        File::open(path).and_then(|file| file.take(HEAD_LEN).read_to_end(&mut head)).is_ok();
    let head = String::from_utf8_lossy(&head);
    let line = head.lines().next().unwrap_or_default();
    is_read
        && ((line.starts_with("-----BEGIN ") && line.contains("PRIVATE KEY"))
            || line.starts_with("PuTTY-User-Key-File-")
            || path.parent().is_some_and(|parent| parent.ends_with("private-keys-v1.d")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_by_its_content() {
        let checkout = tempfile::tempdir().unwrap();
        for (file, kind) in [
            (".ssh/work", "OPENSSH PRIVATE KEY"),
            (".ssh/id_rsa", "PUBLIC KEY"),
            ("tls/a/b.txt", "PRIVATE KEY"),
            (".vim/plugin/.git", ""),
            (".vim/plugin/test.pem", "RSA PRIVATE KEY"),
        ] {
            let path = checkout.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("-----BEGIN {kind}-----\n")).unwrap();
        }
        let expected = [".ssh/work", "tls/a/b.txt"].map(|file| checkout.path().join(file));
        assert_eq!(find(checkout.path()), expected);
    }
}

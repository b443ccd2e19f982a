//! The link `bin/knot` to this program, which is the `knot` command when it is started under that
//! name.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use knot_server_operations::data::make_private;

/// Creates the link in the directory of `knot-server dev`, or replaces an old one. Returns the
/// directory to add to `PATH`.
///
/// # Errors
/// Another file is in the way, or the link cannot be written.
pub(super) fn create(dir: &Path) -> io::Result<PathBuf> {
    let bin = dir.join("bin");
    make_private(&bin)?;
    let link = bin.join("knot");
    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    symlink(std::env::current_exe()?, &link)?;
    Ok(bin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_link_is_replaced_but_another_file_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("bin/knot");
        fs::create_dir(dir.path().join("bin")).unwrap();
        symlink("/nonexistent", &link).unwrap();
        assert_eq!(create(dir.path()).unwrap(), dir.path().join("bin"));
        assert_eq!(fs::read_link(&link).unwrap(), std::env::current_exe().unwrap());

        fs::remove_file(&link).unwrap();
        fs::write(&link, "another program").unwrap();
        assert_eq!(create(dir.path()).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&link).unwrap(), "another program");
    }
}

//! Clones a repository, and reads a checkout. Nothing here changes or removes a file of the user.
//!
//! git clones into [`UNFINISHED`] in the target, which may be a mount point. The files then move up, and
//! `.git` last. So a directory with `.git` is complete, and an interrupted clone can be repeated.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
};

use knot_protocol::agent::{
    builder::MAX_FILE,
    workspace::{Checkout, Head},
};
use rustix::fs::{Mode, OFlags};

use super::{
    extras::Extras,
    git::{Git, LIMIT},
    runner::Runner,
};
use crate::{process, program::CommandContext, script::Error};

/// The directory of a clone in progress.
const UNFINISHED: &str = ".knot-clone";
/// The clone in it, while git runs.
const PARTIAL: &str = "partial";
/// The clone in it, once git has succeeded.
const COMPLETE: &str = "complete";
/// How deep to look for files in a directory that may hold only mount points.
const MAX_DEPTH: usize = 8;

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

/// Clones into a directory without a checkout. `privilege` lasts for the repository itself, and not for
/// all its [extras](Extras::fetch).
pub(crate) async fn clone(
    runner: &Runner,
    wanted: &Checkout,
    path: &Path,
    privilege: impl Sized,
) -> Result<(), String> {
    clone_with(&Git::new(runner, &wanted.url, LIMIT), wanted, path, privilege).await
}

/// Like [`clone`], with the time limit of `git`.
pub(super) async fn clone_with(
    git: &Git,
    wanted: &Checkout,
    path: &Path,
    privilege: impl Sized,
) -> Result<(), String> {
    let (url, shown) = (&wanted.url, path.display());
    let failed = |error: io::Error| format!("cloning {url} into {shown} failed: {error}");
    let unfinished = path.join(UNFINISHED);
    let (partial, complete) = (unfinished.join(PARTIAL), unfinished.join(COMPLETE));
    if !unfinished.is_dir() && !has_no_files(path, MAX_DEPTH) {
        return Err(format!(
            "{url} was not cloned: {shown} has other files; move them away, and restart the space"
        ));
    }
    if !complete.is_dir() {
        create(&git.runner.shell.context, path, &unfinished).map_err(failed)?;
        if let Err(error) = clone_into(git, wanted, &partial).await {
            let _ = fs::remove_dir_all(&unfinished);
            return Err(explain(url, &error));
        }
        Extras::fetch(git, &partial, privilege).await;
        fs::rename(&partial, &complete).map_err(failed)?;
    }
    move_up(&complete, path).and_then(|()| fs::remove_dir_all(&unfinished)).map_err(failed)
}

fn explain(url: &str, error: &Error) -> String {
    match error {
        Error::Start(process::Error::Program(_)) => {
            format!(
                "cloning {url} failed: {error}; ask an admin for a template whose image has git"
            )
        }
        Error::Exit(_, output) if output.contains("Permission denied (publickey") => format!(
            "cloning {url} failed: git {error}; create a key with `knot secret add NAME --kind ssh-key \
             --scope HOST`, give it to the host, and restart the space"
        ),
        Error::Exit(_, advice) if advice.contains("`knot ") => {
            format!("cloning {url} failed: {advice}; then restart the space")
        }
        _ => format!(
            "cloning {url} failed: git {error}; check the address, the ref and `knot secret ls`, \
             and restart the space"
        ),
    }
}

async fn clone_into(git: &Git, wanted: &Checkout, path: &Path) -> Result<(), Error> {
    let (url, target) = (wanted.url.as_str(), path.to_string_lossy());
    let outside = path.parent().unwrap_or(path);
    let check_out = async |name: &str| {
        git.run(path, &["-c", "advice.detachedHead=false", "checkout", name, "--"]).await
    };
    match Reference::of(wanted.reference.as_deref()) {
        Reference::Default => git.run(outside, &["clone", "--", url, &target]).await,
        Reference::Named(name) => {
            git.run(outside, &["clone", &format!("--branch={name}"), "--", url, &target]).await
        }
        Reference::Other(name) => {
            git.run(outside, &["clone", "--no-checkout", "--", url, &target]).await?;
            // A clone has only the commits of branches and tags.
            if name.starts_with("refs/") || check_out(name).await.is_err() {
                git.run(path, &["fetch", "--", "origin", name]).await?;
                check_out("FETCH_HEAD").await?;
            }
            Ok(())
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Reference<'a> {
    Default,
    /// A branch or a tag.
    Named(&'a str),
    /// A commit, or a full ref such as that of a pull request.
    Other(&'a str),
}

impl<'a> Reference<'a> {
    fn of(reference: Option<&'a str>) -> Self {
        let Some(name) = reference.filter(|name| *name != "HEAD") else { return Self::Default };
        let is_commit = name.len() >= 7 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        match name.strip_prefix("refs/heads/").or_else(|| name.strip_prefix("refs/tags/")) {
            Some(short) => Self::Named(short),
            None if is_commit || name.starts_with("refs/") => Self::Other(name),
            None => Self::Named(name),
        }
    }
}

/// Creates the target, and an empty directory for the clone in it.
fn create(context: &CommandContext, path: &Path, unfinished: &Path) -> io::Result<()> {
    if !path.exists() {
        fs::create_dir_all(path)?;
        context.give(path)?;
    }
    match fs::remove_dir_all(unfinished.join(PARTIAL)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => fs::create_dir_all(unfinished)?,
    }
    context.give(unfinished)
}

/// Returns whether a directory is missing, or holds at most the mount points of empty volumes.
fn has_no_files(path: &Path, depth: usize) -> bool {
    fs::read_dir(path).into_iter().flatten().flatten().all(|entry| {
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        is_directory && depth > 0 && has_no_files(&entry.path(), depth - 1)
    })
}

/// Moves the entries of a directory into another one, `.git` last. What exists there stays.
fn move_up(from: &Path, to: &Path) -> io::Result<()> {
    let mut entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name() != UNFINISHED);
    entries.sort_by_key(|entry| entry.file_name() == ".git");
    for entry in entries {
        let target = to.join(entry.file_name());
        match fs::symlink_metadata(&target) {
            Err(_) => match fs::rename(entry.path(), &target) {
                // A volume hides this part of the repository.
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
                moved => moved?,
            },
            Ok(found) if found.is_dir() && entry.file_type()?.is_dir() => {
                move_up(&entry.path(), &target)?;
            }
            Ok(_) => {}
        }
    }
    Ok(())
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
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn write(root: &Path, file: &str, content: &str) {
        fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        fs::write(root.join(file), content).unwrap();
    }

    #[test]
    fn only_full_refs_and_commits_are_fetched() {
        assert_eq!(Reference::of(Some("refs/tags/v1")), Reference::Named("v1"));
        assert_eq!(Reference::of(Some("beef")), Reference::Named("beef"));
        assert_eq!(Reference::of(Some("changes/7")), Reference::Named("changes/7"));
        assert_eq!(Reference::of(Some("c0ffee1")), Reference::Other("c0ffee1"));
        assert_eq!(Reference::of(Some("refs/pull/7/head")), Reference::Other("refs/pull/7/head"));
    }

    #[test]
    fn moving_a_clone_up_replaces_no_file() {
        let root = tempfile::tempdir().unwrap();
        let (root, clone) = (root.path(), root.path().join("clone"));
        for file in ["notes", "src/a", "src/b", ".git/HEAD"] {
            write(&clone, file, "theirs");
        }
        write(root, "notes", "mine");
        write(root, "src/a", "mine");
        move_up(&clone, root).unwrap();
        let content = |file| fs::read_to_string(root.join(file)).unwrap();
        assert_eq!(["notes", "src/a", "src/b"].map(content), ["mine", "mine", "theirs"]);
        assert!(is_complete(root));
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

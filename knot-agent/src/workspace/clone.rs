//! Clones a repository. Nothing here changes or removes a file of the user.
//!
//! git clones into [`UNFINISHED`] in the target, which may be a mount point. The files then move up, and
//! `.git` last. So a directory with `.git` is complete, and an interrupted clone can be repeated.

mod branches;

use std::{fs, io, path::Path};

use knot_input::repository::Address;
use knot_protocol::agent::{outbound::ADVICE, workspace::Checkout};

use self::branches::Found;
use super::{
    checkout::{COMPLETE, UNFINISHED},
    extras::Extras,
    git::{Git, LIMIT},
    runner::Runner,
};
use crate::{process, program::CommandContext, script::Error};

/// The clone in [`UNFINISHED`], while git runs.
const PARTIAL: &str = "partial";
/// How deep to look for files in a directory that may hold only mount points.
const MAX_DEPTH: usize = 8;
/// How git reports a reset connection, also during a handshake of GnuTLS.
const RESET: [&str; 2] = ["Connection reset", "Error in the pull function"];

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

/// Returns the failure of a clone with its remedy.
fn explain(url: &str, error: &Error) -> String {
    let cause = cause(url, error);
    let Some(page) = Address::of_page(url) else { return cause };
    let reference = page.reference.map(|name| format!(", and name {name} as the ref"));
    format!(
        "if {url} is a page, create a space from {}{}; {cause}",
        page.url,
        reference.unwrap_or_default()
    )
}

fn cause(url: &str, error: &Error) -> String {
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
        Error::Exit(_, advice) if advice.contains("`knot ") || advice.contains("`outgoing`") => {
            // git's credential helper has named the address too.
            let advice = advice.replacen(&format!(" for {url}:"), ":", 1);
            format!("cloning {url} failed: {advice}; then restart the space")
        }
        Error::Exit(_, output) if RESET.iter().any(|words| output.contains(words)) => format!(
            "cloning {url} failed: git {error}; a local space cannot reach its own machine: if the \
             git host is there, ask an admin to add its IP:PORT to the template's `outgoing`, and \
             restart the space; otherwise, check the address, and any firewall or proxy"
        ),
        _ if url.starts_with("http") => format!(
            "cloning {url} failed: git {error}; check the address, the ref and `knot secret ls`, \
             and restart the space; {ADVICE}"
        ),
        _ => format!(
            "cloning {url} failed: git {error}; check the address, the ref and `knot secret ls`, \
             and restart the space; behind a proxy, use an https:// address"
        ),
    }
}

async fn clone_into(git: &Git, wanted: &Checkout, path: &Path) -> Result<(), Error> {
    let (url, target) = (wanted.url.as_str(), path.to_string_lossy());
    let outside = path.parent().unwrap_or(path);
    let without_files = ["clone", "--no-checkout", "--origin=origin", "--", url, &*target];
    let check_out = async |name: &str| {
        git.run(path, &["-c", "advice.detachedHead=false", "checkout", name, "--"]).await
    };
    match Reference::of(wanted.reference.as_deref()) {
        Reference::Default => git.run(outside, &["clone", "--", url, &target]).await,
        Reference::Named(name) if name.contains('/') => {
            git.run(outside, &without_files).await?;
            match branches::find(git, path, name).await {
                Some(Found::Branch(branch)) => branches::track(git, path, branch).await,
                Some(Found::Tag(tag)) => check_out(&format!("refs/tags/{tag}")).await,
                // git explains the failure.
                None => check_out(&format!("refs/heads/{name}")).await,
            }
        }
        Reference::Named(name) => {
            git.run(outside, &["clone", &format!("--branch={name}"), "--", url, &target]).await
        }
        Reference::Other(name) => {
            git.run(outside, &without_files).await?;
            // A clone has only the commits of branches and tags.
            if name.starts_with("refs/") || check_out(name).await.is_err() {
                git.run(path, &["fetch", "--", "origin", name]).await?;
                if name.starts_with("refs/")
                    && let Some(branch) = branches::of_fetched(git, path).await
                {
                    return branches::track(git, path, &branch).await;
                }
                check_out("FETCH_HEAD").await?;
            }
            Ok(())
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Reference<'a> {
    Default,
    /// A branch or a tag, perhaps with a path in it.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::checkout::{is_complete, tests::write};

    #[test]
    fn the_address_of_a_page_suggests_its_repository() {
        let repository = "https://git.example/src/app";
        let error = Error::Exit(knot_protocol::agent::Exit::Code(128), "not found".to_owned());
        for (page, name) in [("src/branch/main", "main"), ("pulls/1", "refs/pull/1/head")] {
            let message = explain(&format!("{repository}/{page}"), &error);
            let advice = format!("from {repository}, and name {name} as the ref; cloning");
            assert!(message.contains(&advice), "{message}");
        }
        assert_eq!(explain(repository, &error), cause(repository, &error));
    }

    #[test]
    fn a_missing_token_names_the_address_once() {
        let url = "https://git.example/team/app";
        let advice = format!("no token for {url}: add one with `knot secret add`");
        let error = Error::Exit(knot_protocol::agent::Exit::Code(128), advice);
        let message = cause(url, &error);
        assert!(message.starts_with(&format!("cloning {url} failed: no token: add")), "{message}");
    }

    #[test]
    fn a_reset_connection_names_the_isolation_of_local_spaces() {
        let output = "Recv failure: Connection reset by peer".to_owned();
        let error = Error::Exit(knot_protocol::agent::Exit::Code(128), output);
        let message = cause("http://192.0.2.1:8080/team/app", &error);
        assert!(message.contains("its own machine") && message.contains("`outgoing`"), "{message}");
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
}

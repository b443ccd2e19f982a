//! Clones the owner's dotfiles into `~/dotfiles`, installs them, and removes them again.

mod keys;
mod links;
mod removal;

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use knot_protocol::agent::workspace::Checkout;

use self::links::{Occasion, Outcome, Tracked};
use super::{
    checkout, clone,
    extras::Extras,
    git::Git,
    runner::{Runner, Task},
    volumes,
};
use crate::user;

/// The directory in the home directory.
pub(super) const DIRECTORY: &str = "dotfiles";
/// The scripts that install dotfiles. The first one that exists runs.
const SCRIPTS: [&str; 8] = [
    "install.sh",
    "install",
    "bootstrap.sh",
    "bootstrap",
    "script/bootstrap",
    "setup.sh",
    "setup",
    "script/setup",
];
/// The file that exists from the clone until the script has succeeded.
const UNFINISHED: &str = ".git/knot-not-installed";
/// The file with the address from which knot has installed the checkout.
const SOURCE: &str = ".git/knot-source";
/// Maximum number of paths that one message names.
const MAX_NAMED: usize = 5;
/// How long the clone may delay the space.
const CLONE_LIMIT: Duration = Duration::from_secs(120);
/// How long the script may take.
const SCRIPT_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Clones the dotfiles unless they exist, and runs their script until it has succeeded once: many scripts
/// fail on their own results. Without a script, it links the dot files.
pub(super) async fn install(runner: &Runner, url: &str) -> Result<(), String> {
    let context = &runner.shell.context;
    let path = context.home().join(DIRECTORY);
    let (is_new, unfinished) = (!checkout::is_complete(&path), path.join(UNFINISHED));
    if is_new {
        let wanted = Checkout { url: url.to_owned(), ..Checkout::default() };
        let git = Git::new(runner, url, CLONE_LIMIT);
        clone::clone_with(&git, &wanted, &path, ()).await?;
        // If this fails, only the repetition of a failed script is lost.
        let _ = fs::File::create_new(&unfinished).and_then(|_| context.give(&unfinished));
        note_source(runner, &path, url).await;
        for problem in Extras::read(&path).problems(&git, &path) {
            runner.say(&problem).await;
        }
    }
    let Some(script) = script_in(&path) else {
        let occasion = if is_new { Occasion::Clone } else { Occasion::Rebuild };
        let linked = link(runner, occasion, None).await;
        let Outcome { kept, failures, .. } =
            linked.map_err(|error| format!("linking them failed: {error}"))?;
        if !kept.is_empty() {
            runner.say(&format!("not linked, because they exist: {}", some_of(&kept))).await;
        }
        // `tend` warns of the failures further down, such as a directory of the image that belongs to root.
        let home = context.home();
        return match failures.iter().find(|(target, _)| target.parent() == Some(home.as_path())) {
            Some((target, error)) => Err(format!("linking {} failed: {error}", target.display())),
            None => Ok(()),
        };
    };
    if !is_new && !unfinished.exists() {
        runner.say(&format!("{} has run in this home directory before", script.display())).await;
        return Ok(());
    }
    if let Ok(file) = fs::metadata(&script) {
        // If this fails, so does the script, with the cause.
        let _ = fs::set_permissions(
            &script,
            fs::Permissions::from_mode(file.permissions().mode() | 0o100),
        );
    }
    // The shell also runs a script without a `#!` line.
    let programs =
        [["/bin/sh", "-c", r#""$0""#, &script.to_string_lossy()].map(str::to_owned).to_vec()];
    let task = Task { directory: Some(&path), ..Task::new(&programs, SCRIPT_LIMIT) };
    runner.run(task).await.map_err(|error| format!("{} {error}", script.display()))?;
    let _ = fs::remove_file(unfinished);
    Ok(())
}

/// Returns whether knot has cloned dotfiles into a home directory, and no script has installed them.
pub(super) fn are_linked(home: &Path) -> bool {
    home.join(DIRECTORY).join(UNFINISHED).exists()
}

/// Removes the dotfiles that knot has installed, unless they come from `wanted`. Returns a warning for users.
pub(super) async fn remove_unwanted(runner: &Runner, wanted: Option<&str>) -> Option<String> {
    let context = &runner.shell.context;
    let (home, path) = (context.home(), context.home().join(DIRECTORY));
    if !checkout::is_complete(&path) {
        return None;
    }
    match (checkout::read(&path, SOURCE).ok().flatten(), wanted) {
        (Some(source), Some(wanted)) if source == wanted.as_bytes() => return None,
        (Some(_), _) => {}
        // Releases up to 0.4 have noted no source, and users clone into this directory too.
        (None, None) => are_linked(&home).then_some(())?,
        (None, Some(wanted)) => {
            let git = Git::new(runner, "", Duration::ZERO).in_checkout(&path);
            if git.query(&path, &["config", "remote.origin.url"]).await?.trim() == wanted {
                note_source(runner, &path, wanted).await;
                return None;
            } else if !are_linked(&home) {
                let why = "~/dotfiles has another repository than your dotfiles: move it away, and restart the space";
                return Some(why.to_owned());
            }
        }
    }
    let mounts = volumes::current_mounts();
    let removed =
        user::run_as(context.owner(), move || removal::remove(&path, &home, &mounts)).await;
    Some(match removed {
        Ok(aside) => format!(
            "your former dotfiles no longer apply: their checkout is now {}",
            aside.display()
        ),
        Err(error) => {
            format!("removing your former dotfiles failed ({error}): move ~/dotfiles away yourself")
        }
    })
}

/// Notes the address of a checkout. If that fails, the next start asks git.
async fn note_source(runner: &Runner, checkout: &Path, url: &str) {
    let (file, url) = (checkout.join(SOURCE), url.to_owned());
    let _ = user::run_as(runner.shell.context.owner(), move || fs::write(file, url)).await;
}

/// Links the new files of existing dotfiles, and replaces links to directories. Returns the warnings for users.
pub(super) async fn tend(runner: &Runner) -> Vec<String> {
    let context = &runner.shell.context;
    let path = context.home().join(DIRECTORY);
    if !checkout::is_complete(&path) {
        return Vec::new();
    }
    let searched = path.clone();
    let keys = user::run_as(context.owner(), move || Ok(keys::find(&searched))).await;
    let linked = match script_in(&path) {
        Some(_) => Ok(Outcome::default()),
        None => replace_old_links(runner, &path).await,
    };
    let Outcome { old_links, moved, failures, .. } = linked
        .unwrap_or_else(|error| Outcome { failures: vec![(path, error)], ..Outcome::default() });
    let (present, former): (Vec<_>, Vec<_>) =
        keys.unwrap_or_default().into_iter().partition(|key| key.exists());
    let mut warnings = Vec::new();
    let mut warn = |paths: &[PathBuf], what: &str, remedy: &str| {
        if !paths.is_empty() {
            warnings.push(format!("{what}: {}; {remedy}", some_of(paths)));
        }
    };
    let replace = "replace each key that you have ever pushed";
    let remedy = format!("move them out, and {replace}");
    warn(&present, "private keys lie in the git checkout of your dotfiles", &remedy);
    warn(&former, "private keys lay in the git checkout of your dotfiles", replace);
    warn(
        &moved,
        "files that git does not track have moved from your dotfiles to your home directory",
        "programs find them there as before",
    );
    warn(
        &old_links,
        "programs still write into the git checkout of your dotfiles",
        "make `git -C ~/dotfiles ls-files` work, and restart the space",
    );
    if let Some((_, error)) = failures.first() {
        let paths = Vec::from_iter(failures.iter().map(|(path, _)| path.clone()));
        let remedy = "their files are in ~/dotfiles; mend that, and restart the space";
        warn(&paths, &format!("linking dotfiles failed ({error})"), remedy);
    }
    warnings
}

/// Completes the links. It runs git only if it finds a link to a directory.
async fn replace_old_links(runner: &Runner, path: &Path) -> io::Result<Outcome> {
    let outcome = link(runner, Occasion::Start, None).await?;
    if outcome.old_links.is_empty() {
        return Ok(outcome);
    }
    let git = Git::new(runner, "", Duration::ZERO).in_checkout(path);
    let Some(listed) = git.query(path, &["ls-files", "-z", "--recurse-submodules"]).await else {
        return Ok(outcome);
    };
    let tracked = Tracked(listed.split_terminator('\0').map(str::to_owned).collect());
    link(runner, Occasion::Start, Some(tracked)).await
}

/// Links the dot files with the rights of the space's user.
async fn link(
    runner: &Runner,
    occasion: Occasion,
    tracked: Option<Tracked>,
) -> io::Result<Outcome> {
    let (context, mounts) = (&runner.shell.context, volumes::current_mounts());
    let home = context.home();
    let work = move || {
        let checkout = home.join(DIRECTORY);
        links::link((&checkout, &home), occasion, tracked.as_ref(), &mounts)
    };
    user::run_as(context.owner(), work).await
}

fn script_in(dotfiles: &Path) -> Option<PathBuf> {
    SCRIPTS.into_iter().map(|name| dotfiles.join(name)).find(|file| file.is_file())
}

fn some_of(paths: &[PathBuf]) -> String {
    let named = Vec::from_iter(paths.iter().take(MAX_NAMED).map(|path| path.to_string_lossy()));
    match paths.len().saturating_sub(MAX_NAMED) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

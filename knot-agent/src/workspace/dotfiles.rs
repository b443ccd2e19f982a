//! Clones the owner's dotfiles into `~/dotfiles`, and installs them.

use std::{
    fs, io,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
    time::Duration,
};

use knot_protocol::agent::workspace::Checkout;

use super::{
    checkout, clone,
    extras::Extras,
    git::Git,
    runner::{Runner, Task},
};
use crate::program::CommandContext;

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
/// The entries that belong to the repository itself.
const OWN: [&str; 3] = [".git", ".github", ".gitmodules"];
/// The file that exists from the clone until the script has succeeded.
const UNFINISHED: &str = ".git/knot-not-installed";
/// The suffix of a file that a link has replaced.
const REPLACED: &str = ".before-dotfiles";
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
        for problem in Extras::read(&path).problems(&git, &path) {
            runner.say(&problem).await;
        }
    }
    let Some(script) = SCRIPTS.map(|name| path.join(name)).into_iter().find(|file| file.is_file())
    else {
        return link(&path, context).map_err(|error| format!("linking them failed: {error}"));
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

/// Links each dot file into the home directory. A file that is in the way gets another name.
fn link(dotfiles: &Path, context: &CommandContext) -> io::Result<()> {
    for entry in fs::read_dir(dotfiles)? {
        let (source, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let Some(name) = name.to_str().filter(|name| name.starts_with('.')) else { continue };
        let target = context.home().join(name);
        if OWN.contains(&name) || fs::read_link(&target).is_ok_and(|found| found == source) {
            continue;
        }
        if let Ok(found) = fs::symlink_metadata(&target) {
            let aside = context.home().join(format!("{name}{REPLACED}"));
            // Programs keep their state in directories like `.config`.
            if found.is_dir() || fs::symlink_metadata(&aside).is_ok() {
                link_missing(&source, &target, context)?;
                continue;
            }
            fs::rename(&target, aside)?;
        }
        symlink(&source, &target)?;
        context.give(&target)?;
    }
    Ok(())
}

/// Links those entries of a directory that another one lacks.
fn link_missing(source: &Path, target: &Path, context: &CommandContext) -> io::Result<()> {
    for entry in fs::read_dir(source).into_iter().flatten().flatten() {
        let link = target.join(entry.file_name());
        if target.is_dir() && fs::symlink_metadata(&link).is_err() {
            symlink(entry.path(), &link)?;
            context.give(&link)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linking_loses_no_file_and_can_be_repeated() {
        let home = tempfile::tempdir().unwrap();
        let (home, dotfiles) = (home.path(), home.path().join(DIRECTORY));
        for directory in [dotfiles.join(".git"), dotfiles.join(".config"), home.join(".config")] {
            fs::create_dir_all(directory).unwrap();
        }
        for file in [".bashrc", ".config/own", "dotfiles/.bashrc", "dotfiles/.config/new"] {
            fs::write(home.join(file), file).unwrap();
        }
        let context = CommandContext::new(String::new(), [("HOME".into(), home.into())].into());
        (0..2).for_each(|_| link(&dotfiles, &context).unwrap());
        let content = |file| fs::read_to_string(home.join(file)).unwrap();
        assert_eq!(
            [".bashrc", ".bashrc.before-dotfiles", ".config/own", ".config/new"].map(content),
            ["dotfiles/.bashrc", ".bashrc", ".config/own", "dotfiles/.config/new"]
        );
        assert!(!home.join(".git").exists());
    }
}

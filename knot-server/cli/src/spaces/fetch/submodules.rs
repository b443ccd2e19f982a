//! Fetches the commits of submodules into those that the clone has checked out, and names the others.
//!
//! Only the clone's own `.gitmodules` chooses a directory. The [large files](large_files) of each commit come with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path},
};

use knot_api::review::ProposedBranch;
use knot_input::repository::Url;

use super::{
    clone::{MAX_LISTING, Repository, Source},
    large_files,
};

/// Maximum depth of submodules.
const MAX_DEPTH: usize = 8;

/// The space, as a source of commits.
pub(super) trait Space {
    /// Makes sure that a repository has a commit, from this directory below `.git` in the space.
    async fn send(&self, from: &str, commit: &str, to: &Repository) -> Result<(), String>;

    /// Copies entries of that directory into a local one. Skips those that do not exist.
    async fn copy(&self, from: &str, entries: &[String], to: &Path) -> Result<(), String>;
}

/// The clone, or one of its submodules that is checked out.
struct Checkout {
    repository: Repository,
    /// Its path in the clone with a final slash; empty for the clone.
    prefix: String,
    /// Its usual directory below `.git`.
    git_directory: String,
    origin: Option<Url>,
    /// The paths of its submodules, whether they are checked out or not.
    declared: BTreeSet<String>,
}

/// The clone and its submodules.
pub(super) struct Checkouts(Vec<Checkout>);

/// The result of a fetch, apart from the space's own repository.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The verified commits, each after the path of its checkout.
    pub(super) fetched: BTreeSet<(String, String)>,
    /// A sentence for each commit or set of large files that is left out.
    pub(super) left_out: BTreeSet<String>,
    /// A sentence for each commit of a submodule that its git host lacks.
    pub(super) unpushed: BTreeSet<String>,
}

impl Checkouts {
    pub(super) async fn of(clone: &Repository) -> Self {
        let top = match clone.git(&["rev-parse", "--show-toplevel"]).await {
            Ok(top) => top.trim_end_matches('\n').into(),
            // The clone is bare.
            Err(_) => clone.0.clone(),
        };
        let (mut all, mut open) = (Vec::new(), vec![(top, String::new(), ".".to_owned(), 0)]);
        while let Some((directory, prefix, git_directory, depth)) = open.pop() {
            let (repository, mut declared) = (Repository(directory), BTreeSet::new());
            let list =
                ["config", "-z", "-f", ".gitmodules", "--get-regexp", r"^submodule\..*\.path$"];
            let listed = repository.git(&list).await.unwrap_or_default();
            for (name, path) in listed.split('\0').filter_map(name_and_path) {
                let inner = Repository(repository.0.join(path));
                if declared.insert(path.to_owned())
                    && depth < MAX_DEPTH
                    && is_checked_out(&inner).await
                {
                    let below = format!("{git_directory}/modules/{name}");
                    open.push((inner.0, format!("{prefix}{path}/"), below, depth + 1));
                }
            }
            let origin = repository.origin().await;
            all.push(Checkout { repository, prefix, git_directory, origin, declared });
        }
        Self(all)
    }

    /// Gets the submodules that these commits of the clone change, and the branches of other repositories.
    ///
    /// # Errors
    /// A commit has not arrived in a checkout of its repository. If it is that of a branch, `advice` ends the message.
    pub(super) async fn fetch(
        &self,
        space: &impl Space,
        commits: &[&str],
        others: &[ProposedBranch],
        advice: &str,
    ) -> Result<Outcome, String> {
        let (mut outcome, mut open) = (Outcome::default(), Vec::new());
        if let Some(clone) = self.0.first() {
            open.extend(commits.iter().map(|commit| (clone, (*commit).to_owned())));
        }
        for ProposedBranch { repository, branch, commit, .. } in others {
            let is_of_it = |checkout: &&Checkout| {
                checkout.origin.as_ref().is_some_and(|url| url.find_among([repository]).is_some())
            };
            let Some(checkout) = self.0.iter().find(is_of_it) else {
                outcome.left_out.insert(branch_left_out(repository, branch, commit));
                continue;
            };
            checkout.obtain(space, commit, &mut outcome).await.map_err(|cause| {
                format!("{branch} was pushed to {repository}, but {cause}{advice}")
            })?;
            open.push((checkout, commit.clone()));
        }
        while let Some((parent, commit)) = open.pop() {
            let copy = async |entries: &[String], to: &Path| {
                space.copy(&parent.git_directory, entries, to).await
            };
            if let Err(warning) = large_files::fetch(&parent.repository, &commit, copy).await {
                outcome.left_out.insert(warning);
            }
            for (path, link) in parent.changed_links(&commit).await? {
                let prefix = format!("{}{path}/", parent.prefix);
                let Some(checkout) = self.0.iter().find(|checkout| checkout.prefix == prefix)
                else {
                    outcome.left_out.insert(parent.left_out(&path, &link));
                    continue;
                };
                checkout.obtain(space, &link, &mut outcome).await.map_err(|cause| {
                    format!("{commit} changes a submodule, but {cause}; push that commit from the space, and try again")
                })?;
                if checkout.repository.origin_lacks(&link).await {
                    outcome.unpushed.insert(format!(
                        "the commit {link} of the submodule {} is not pushed; push it before you merge",
                        checkout.path()
                    ));
                }
                open.push((checkout, link));
            }
        }
        Ok(outcome)
    }

    /// [Holds](Repository::hold) these commits in the clone, and the fetched ones in their checkouts.
    pub(super) async fn hold(
        &self,
        space: &str,
        commits: &[&str],
        outcome: &Outcome,
    ) -> Result<(), String> {
        for checkout in &self.0 {
            let own = outcome.fetched.iter().filter(|(path, _)| path == checkout.path());
            let mut held = Vec::from_iter(own.map(|(_, commit)| commit.as_str()));
            if checkout.prefix.is_empty() {
                held.extend_from_slice(commits);
            }
            checkout.repository.hold(space, &held).await?;
        }
        Ok(())
    }
}

impl Checkout {
    /// Returns its path in the clone.
    fn path(&self) -> &str {
        self.prefix.strip_suffix('/').unwrap_or(".")
    }

    /// Gets a commit from the space, or else from the checkout's own remote.
    async fn obtain(
        &self,
        space: &impl Space,
        commit: &str,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let (to, origin) = (&self.repository, Source::host("origin"));
        let path = self.path();
        if to.obtain(commit, &[]).await.is_err()
            && let Err(first) = space.send(&self.git_directory, commit, to).await
            && let Err(second) = to.obtain(commit, &[&origin]).await
        {
            return Err(format!("{path} has not got {commit}: {first}; {second}"));
        }
        outcome.fetched.insert((path.to_owned(), commit.to_owned()));
        Ok(())
    }

    /// Returns the submodules that merging a commit would add or change, with their new commits.
    async fn changed_links(&self, commit: &str) -> Result<BTreeMap<String, String>, String> {
        let mut links = self.links(commit).await?;
        if let Ok(base) = self.repository.git(&["merge-base", "HEAD", commit]).await {
            let before = self.links(base.trim()).await?;
            links.retain(|path, link| before.get(path) != Some(&*link));
        }
        Ok(links)
    }

    async fn links(&self, commit: &str) -> Result<BTreeMap<String, String>, String> {
        let list = ["ls-tree", "-r", "-d", "-z", "--full-tree", commit];
        let listed = self.repository.git_within(MAX_LISTING, &list).await;
        let listed =
            listed.map_err(|cause| format!("cannot list the submodules of {commit}: {cause}"))?;
        let links = listed
            .split('\0')
            .filter_map(|entry| entry.strip_prefix("160000 commit ")?.split_once('\t'));
        Ok(links.map(|(link, path)| (path.to_owned(), link.to_owned())).collect())
    }

    /// Returns the warning about a submodule that is not checked out.
    fn left_out(&self, path: &str, commit: &str) -> String {
        let warning = format!("the submodule {}{path} is left out, at {commit}", self.prefix);
        let directory = self.repository.0.to_string_lossy();
        let words = ["git", "-C", &*directory, "submodule", "update", "--init", "--", path];
        match shlex::try_join(words) {
            Ok(command) if self.declared.contains(path) => {
                format!("{warning}: it is not checked out; run `{command}`, and fetch again")
            }
            Ok(command) => format!(
                "{warning}: it is new; read it in the review, and run `{command}` after the merge"
            ),
            Err(_) => warning,
        }
    }
}

/// Reads an entry of `git config -z`. A path that leaves its repository does not count.
fn name_and_path(entry: &str) -> Option<(&str, &str)> {
    let (name, path) = entry.strip_prefix("submodule.")?.split_once(".path\n")?;
    let mut parts = Path::new(path).components();
    let is_below = !path.is_empty() && parts.all(|part| matches!(part, Component::Normal(_)));
    is_below.then_some((name, path))
}

/// In the empty directory of a submodule, git would use the repository around it.
async fn is_checked_out(repository: &Repository) -> bool {
    let prefix = repository.git(&["rev-parse", "--show-prefix"]).await;
    prefix.is_ok_and(|prefix| prefix == "\n")
}

/// Returns the warning about a branch of another repository. The space chooses the names, so the command quotes them.
fn branch_left_out(repository: &str, branch: &str, commit: &str) -> String {
    let warning = format!("{branch} is left out: it was pushed to {repository}, at {commit}");
    match shlex::try_join(["git", "fetch", "--", repository, commit]) {
        Ok(command) => format!("{warning}; in a clone of that repository, run `{command}`"),
        Err(_) => warning,
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::{super::clone::UPLOAD_PACK, *};

    /// A space, by its directory `.git`.
    impl Space for PathBuf {
        async fn send(&self, from: &str, commit: &str, to: &Repository) -> Result<(), String> {
            let source = Source::served_by(UPLOAD_PACK, &self.join(from).to_string_lossy());
            to.obtain(commit, &[&source]).await
        }

        async fn copy(&self, _: &str, entries: &[String], _: &Path) -> Result<(), String> {
            panic!("the scene has no large files, but the fetch asks for {entries:?}")
        }
    }

    const SCENE: &str = r#"for name in deep lib app; do git init -q $name; git -C $name commit -q --allow-empty -m $name; done
        git -C lib submodule add -q ../deep deep; git -C lib commit -qm deep
        git -C app submodule add -q --name named ../lib 'a lib'; git -C app submodule add -q ../deep same
        git -C app commit -qm lib
        git clone -q app plain; git clone -q --recursive app owner; git clone -q --recursive app space
        for path in 'a lib/deep' 'a lib' .; do git -C "space/$path" commit -qa --allow-empty -m more; done
        git -C space update-index --add --cacheinfo "160000,$(git -C deep rev-parse HEAD),new"; git -C space commit -qm new
        for name in plain owner; do git -C $name fetch -q --no-recurse-submodules ../space HEAD; done
        git -C 'owner/a lib' config protocol.ssh.allow never
        git -C 'owner/a lib' remote set-url origin git@git.example:lib.git"#;

    #[tokio::test]
    async fn a_changed_submodule_arrives_or_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-ec", SCENE]).current_dir(directory.path()).env("HOME", directory.path());
        let settings = "'user.name=bot' 'user.email=bot@git.example' 'protocol.file.allow=always'";
        assert!(shell.env("GIT_CONFIG_PARAMETERS", settings).status().await.unwrap().success());
        let at = |path: &str| Repository(directory.path().join(path));
        let mut heads = Vec::new();
        for path in ["space", "space/a lib", "space/a lib/deep"] {
            heads.push(at(path).git(&["rev-parse", "HEAD"]).await.unwrap().trim().to_owned());
        }
        let (space, commits) = (directory.path().join("space/.git"), [heads[0].as_str()]);
        let mut pushed = [ProposedBranch::default()];
        pushed[0].repository = "https://git.example/lib".to_owned();
        pushed[0].commit.clone_from(&heads[1]);

        let plain =
            Checkouts::of(&at("plain")).await.fetch(&space, &commits, &pushed, "").await.unwrap();
        let warnings = Vec::from_iter(plain.left_out);
        assert!(plain.fetched.is_empty() && warnings.len() == 3, "{warnings:?}");
        assert!(warnings[1].ends_with("--init -- 'a lib'`, and fetch again"), "{warnings:?}");
        assert!(warnings[2].contains("it is new"), "{warnings:?}");

        let owner = Checkouts::of(&at("owner")).await;
        let outcome = owner.fetch(&space, &[], &pushed, "").await.unwrap();
        let expected = [("a lib", &heads[1]), ("a lib/deep", &heads[2])];
        let expected = BTreeSet::from(expected.map(|(path, id)| (path.to_owned(), id.clone())));
        assert!(outcome.fetched == expected && outcome.left_out.is_empty(), "{outcome:?}");
        let unpushed = Vec::from_iter(&outcome.unpushed);
        assert!(matches!(unpushed[..], [one] if one.contains("a lib/deep is not")), "{outcome:?}");
        owner.hold("box", &[], &outcome).await.unwrap();
        let deep = at("owner/a lib/deep");
        assert!(!deep.origin_lacks(deep.git(&["rev-parse", "HEAD"]).await.unwrap().trim()).await);
        deep.git(&["gc", "--quiet", "--prune=now"]).await.unwrap();
        deep.git(&["cat-file", "-e", &heads[2]]).await.unwrap();
        owner.hold("box", &[], &Outcome::default()).await.unwrap();
        assert_eq!(deep.git(&["for-each-ref", "refs/knot-held"]).await.unwrap(), "");
        assert_eq!(owner.fetch(&space, &commits, &[], "").await.unwrap().fetched, expected);

        at("plain").git(&["clone", "-q", "../lib", "a lib"]).await.unwrap();
        let lost = directory.path().join("lost");
        let cause =
            Checkouts::of(&at("plain")).await.fetch(&lost, &commits, &[], "").await.unwrap_err();
        assert!(cause.contains(&format!("a lib has not got {}", heads[1])), "{cause}");
    }

    #[test]
    fn a_path_stays_in_its_repository() {
        assert_eq!(name_and_path("submodule.a.b.path\nc/d"), Some(("a.b", "c/d")));
        for path in ["", ".", "../c", "/c"] {
            assert_eq!(name_and_path(&format!("submodule.a.path\n{path}")), None);
        }
    }

    #[test]
    fn a_branch_of_another_repository_comes_with_its_git_command() {
        for url in ["https://git.example/lib.git", "https://git.example/a b;$(c)"] {
            let warning = branch_left_out(url, "knot/fix", "abc123");
            let words = shlex::split(warning.split('`').nth(1).unwrap()).unwrap();
            assert_eq!(words, ["git", "fetch", "--", url, "abc123"]);
        }
    }
}

//! The clone in which `knot space fetch` runs. git's exit code proves nothing here: each step checks its result.

use std::{path::PathBuf, process::Stdio};

use knot_api::review::visible;
use knot_input::repository::Url;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    process::Command,
};

/// Maximum size of git's output and of its messages, in bytes. A space can add to both.
const MAX_OUTPUT: u64 = 64 << 10;
/// Maximum size of a list of directories or objects, in bytes.
pub(super) const MAX_LISTING: u64 = 64 << 20;
/// The command that serves a repository, including the commits that no ref names.
pub(super) const UPLOAD_PACK: &str = "git -c uploadpack.allowAnySHA1InWant=true upload-pack";

/// A repository, by a directory in it.
pub(super) struct Repository(pub(super) PathBuf);

/// A place to fetch from, as arguments of git.
pub(super) struct Source(Vec<String>);

impl Source {
    /// Returns the source that a shell command serves. git appends the path.
    pub(super) fn served_by(command: &str, path: &str) -> Self {
        Self(["--upload-pack", command, "--", path].map(str::to_owned).into())
    }

    /// Returns a git host, which the user reaches with her own credentials.
    pub(super) fn host(url: &str) -> Self {
        Self(["--", url].map(str::to_owned).into())
    }

    fn between<'a>(&'a self, before: &[&'a str], after: &'a str) -> Vec<&'a str> {
        before.iter().copied().chain(self.0.iter().map(String::as_str)).chain([after]).collect()
    }
}

impl Repository {
    /// Returns the address of the remote `origin`.
    pub(super) async fn origin(&self) -> Option<Url> {
        Url::parse(self.git(&["config", "remote.origin.url"]).await.ok()?.trim()).ok()
    }

    /// Returns the commit that a source has for a ref, if it has that ref.
    pub(super) async fn look_up(
        &self,
        source: &Source,
        name: &str,
    ) -> Result<Option<String>, String> {
        let listed = self.git(&source.between(&["ls-remote"], name)).await?;
        let mut refs = listed.lines().filter_map(|line| line.split_once('\t'));
        Ok(refs.find(|(_, found)| *found == name).map(|(commit, _)| commit.to_owned()))
    }

    /// Makes sure that the clone has a commit with all its files and history, from the first source that has them.
    pub(super) async fn obtain(&self, commit: &str, sources: &[&Source]) -> Result<(), String> {
        if commit.is_empty() || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err("that is not the id of a commit".to_owned());
        }
        let fetch = [
            "-c",
            "fetch.fsckObjects=true",
            "fetch",
            "--quiet",
            "--no-tags",
            "--no-recurse-submodules",
        ];
        let (mut sources, mut causes) = (sources.iter(), Vec::new());
        let peeled = format!("{commit}^{{commit}}");
        while self
            .git(&["rev-list", "--quiet", "--objects", &peeled, "--not", "--all"])
            .await
            .is_err()
        {
            let Some(source) = sources.next() else { return Err(causes.join("; ")) };
            causes.push(match self.git(&source.between(&fetch, commit)).await {
                Ok(_) => "its history is incomplete, as in a shallow clone; run `git fetch` here, and try again".to_owned(),
                Err(cause) => cause,
            });
        }
        Ok(())
    }

    /// Returns whether `origin` answers, and lacks a commit of the clone. A negotiation prints the commits that both have.
    pub(super) async fn origin_lacks(&self, commit: &str) -> bool {
        let tip = format!("--negotiation-tip={commit}");
        let ask = ["fetch", "--no-recurse-submodules", "--negotiate-only", tip.as_str(), "origin"];
        self.git(&ask).await.is_ok_and(|common| !common.contains(commit))
    }

    /// Gives each of these commits a ref, so that `git gc` spares it. Removes the refs of the space's last fetch.
    pub(super) async fn hold(&self, space: &str, commits: &[&str]) -> Result<(), String> {
        let prefix = format!("refs/knot-held/{space}/");
        for &commit in commits {
            self.git(&["update-ref", &format!("{prefix}{commit}"), commit]).await?;
        }
        let list = ["for-each-ref", "--format=%(refname)", prefix.as_str()];
        for name in self.git_within(MAX_LISTING, &list).await?.lines() {
            if name.strip_prefix(prefix.as_str()).is_some_and(|id| !commits.contains(&id)) {
                self.git(&["update-ref", "-d", name]).await?;
            }
        }
        Ok(())
    }

    /// Runs git. Returns its output, or the cause of its failure.
    pub(super) async fn git(&self, arguments: &[&str]) -> Result<String, String> {
        self.git_within(MAX_OUTPUT, arguments).await
    }

    /// Like [`Self::git`], with another limit for the output, in bytes.
    pub(super) async fn git_within(
        &self,
        limit: u64,
        arguments: &[&str],
    ) -> Result<String, String> {
        let failed = |error: std::io::Error| format!("cannot run git: {error}");
        let mut git = Command::new("git")
            .args(arguments)
            .current_dir(&self.0)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        let (output, messages) =
            tokio::join!(text(git.stdout.take(), limit), text(git.stderr.take(), MAX_OUTPUT));
        if output.len() as u64 >= limit {
            return Err(format!("git has printed more than {limit} bytes"));
        }
        if git.wait().await.map_err(failed)?.success() {
            return Ok(output);
        }
        // Further lines only report the lost connection.
        let is_cause =
            |line: &&str| ["knot:", "fatal:", "error:"].iter().any(|mark| line.starts_with(mark));
        Err(visible(messages.lines().find(is_cause).unwrap_or(messages.trim())))
    }
}

async fn text(stream: Option<impl AsyncRead + Unpin>, limit: u64) -> String {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        stream.take(limit).read_to_end(&mut bytes).await.ok();
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_commit_counts_only_with_its_history() {
        let directory = tempfile::tempdir().unwrap();
        let script = "git init -q host; git -C host commit -q --allow-empty -m one; git clone -q host owner
            git -C host commit -q --allow-empty -m two; git -C host commit -q --allow-empty -m three
            git clone -q --depth 1 file://$PWD/host space; git -C space commit -q --allow-empty -m four
            git -C space update-ref refs/heads/a/HEAD HEAD^";
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(directory.path()).env("HOME", directory.path());
        shell.env("GIT_CONFIG_PARAMETERS", "'user.name=bot' 'user.email=bot@git.example'");
        assert!(shell.status().await.unwrap().success());
        let owner = Repository(directory.path().join("owner"));
        let space = Source::served_by(UPLOAD_PACK, "../space");
        let head = owner.look_up(&space, "HEAD").await.unwrap().unwrap();
        let pushed = owner.look_up(&space, "refs/heads/a/HEAD").await.unwrap().unwrap();
        assert_ne!(head, pushed);
        assert_eq!(owner.look_up(&space, "refs/heads/none").await, Ok(None));

        let cause = owner.obtain(&head, &[&space]).await.unwrap_err();
        assert!(cause.contains("shallow"), "{cause}");
        owner.obtain(&pushed, &[&space, &Source::host("../host")]).await.unwrap();
        owner.git(&["fetch"]).await.unwrap();
        owner.obtain(&head, &[&space]).await.unwrap();
        assert!(!owner.0.join(".git/shallow").exists());
        assert!(owner.obtain(&"1".repeat(40), &[&space]).await.is_err());
    }
}

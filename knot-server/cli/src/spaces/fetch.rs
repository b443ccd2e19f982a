//! `knot space fetch`: fetches the commits of a space into the clone in the current directory.
//!
//! git runs the same command line again with `--upload-pack`, as its connection to the space. The space is a remote
//! that may be hostile: it chooses no name in the clone, git checks its objects, and nothing is checked out.
//!
//! The space's commit goes to `refs/knot/NAME`, and replaces an earlier fetch. The clone also gets the commit of each
//! branch that the review lists for the space's repository, from the git host if necessary. If one of these commits is
//! missing or incomplete, the command fails, and the ref stays as it was.
//!
//! If a space is stopped or has no checkout, a pushed commit replaces one that it cannot give. Without a repository, the
//! pushes to the clone's `origin` count. The address of a push is one that the owner has named for the token, and git
//! gets only the id of its commit, never its branch's name.
//!
//! It starts a space only if that has neither a known checkout nor a pushed branch, and never a confined one.
//!
//! The same holds for the [submodules] that the clone has checked out. Their commits and the pushed ones get refs in
//! `refs/knot-held/NAME`. The [files of Git LFS](large_files) come from the space.
//!
//! If it has to leave out other work, it keeps what has arrived, names the rest, and fails. The unpushed work of a space
//! that it cannot read counts as such, unless the user has named a pushed branch.
//!
//! Like any remote, the space learns the ids of the clone's recent commits. The confined token of the space needs
//! no right to push.

mod clone;
mod large_files;
mod stopped;
mod submodules;

use std::{collections::BTreeMap, env, path::Path};

use knot_api::{
    Desired, Observed, Space,
    exec::Open,
    review::{ProposedBranch, Review, visible},
    routes,
};
use knot_input::repository::Url;
use serde_json::json;

use self::{
    clone::{Repository, Source, UPLOAD_PACK},
    stopped::{Snapshot, git_directory},
    submodules::{Checkouts, Outcome},
};
use crate::client::{ApiResponse, Client};
use crate::context::Context;
use crate::cp;
use crate::ensure_running::{Entry, ensure_running};
use crate::exec;
use crate::failure::Failure;
use crate::ssh_config::started_path;
use crate::text::clean;

pub(super) async fn run(
    context: &Context,
    name: &str,
    branch: Option<&str>,
) -> Result<(), Failure> {
    let client = context.client()?;
    let space: ApiResponse<Space> = client.get(&routes::GET_SPACE.at([name])).await?;
    let (space, clone) = (space.value, Repository(".".into()));
    let failed = |cause: String| Failure::operation(format!("cannot fetch from {name}: {cause}"));
    clone.git(&["rev-parse", "--git-dir"]).await.map_err(failed)?;
    let mut pushed = pushed_branches(&client, &space).await?;
    pushed.retain(|one| branch.is_none_or(|branch| one.branch == branch));
    let own = space.repository.as_ref().and_then(|own| Url::parse(&own.url).ok());
    let origin = clone.origin().await;
    let is_origin =
        |url: &String| origin.as_ref().is_some_and(|origin| origin.find_among([url]).is_some());
    let (pushed, others): (Vec<_>, Vec<_>) = pushed.into_iter().partition(|one| match &own {
        Some(own) => Url::parse(&one.repository).is_ok_and(|url| url.same_repository(own)),
        None => is_origin(&one.repository),
    });

    let has_checkout = space.repository.as_ref().is_some_and(|one| one.folder.is_some());
    let runs = match (space.desired, space.observed) {
        (Desired::Running, Observed::Failed) if space.enterable => true,
        (Desired::Stopped, _) | (_, Observed::Failed)
            if has_checkout || space.confined_to.is_some() || !pushed.is_empty() =>
        {
            false
        }
        _ => {
            ensure_running(context, &client, space.clone(), Entry::Program).await?;
            true
        }
    };
    let remote = Remote { context, space: &space, runs };
    let wanted = branch.map_or_else(|| "HEAD".to_owned(), |branch| format!("refs/heads/{branch}"));
    let opened = remote.open(".", &clone).await;
    let found = match &opened {
        Ok((source, _)) => clone.look_up(source, &wanted).await,
        Err(failure) => Err(failure.to_string()),
    };
    // The next attempt may get the newer commit.
    if let Some(cause) = found.as_ref().err().filter(|_| runs && has_checkout) {
        return Err(failed(clean(cause)));
    }
    let source = opened.as_ref().ok().filter(|_| found.is_ok()).map(|(source, _)| source);
    let unread = found.clone().err();
    let commit = match (choose(found, branch, &pushed, &others), &opened) {
        (Ok(commit), _) => commit,
        (Err(_), Err(failure)) if pushed.is_empty() && others.is_empty() => {
            let hint = format!("no push of this work is known, so run `knot space start {name}`");
            return Err(failure.clone().with_hint("operation_failed", &hint));
        }
        (Err(cause), _) => return Err(failed(clean(&cause))),
    };
    let advice = if branch.is_none() { "; name a branch to fetch only that one" } else { "" };
    for ProposedBranch { repository, branch, commit, .. } in &pushed {
        // The user's credentials may work only for her own spelling of the address.
        let host = Source::host(if is_origin(repository) { "origin" } else { repository.as_str() });
        let obtained =
            clone.obtain(commit, &Vec::from_iter(source.into_iter().chain([&host]))).await;
        obtained.map_err(|cause| {
            failed(visible(&format!(
                "{branch} was pushed at {commit}, which this clone has not got: {cause}{advice}"
            )))
        })?;
    }
    let obtained = clone.obtain(&commit, source.as_slice()).await;
    obtained
        .map_err(|cause| failed(visible(&format!("this clone has not got {commit}: {cause}"))))?;
    let mut commits = vec![commit.as_str()];
    commits.extend(pushed.iter().map(|one| one.commit.as_str()));
    let checkouts = Checkouts::of(&clone).await;
    let outcome = checkouts.fetch(&remote, &commits, &others, advice).await;
    let mut outcome = outcome.map_err(|cause| failed(visible(&cause)))?;
    let lack = lack(&outcome, unread.is_some(), branch);
    outcome.left_out.extend(unread.map(|cause| format!("unpushed work is left out: {cause}")));
    for warning in outcome.left_out.iter().chain(&outcome.unpushed) {
        eprintln!("knot: warning: {}", clean(warning));
    }
    checkouts.hold(&space.name, &commits, &outcome).await.map_err(failed)?;
    let (target, reference) = (format!("knot/{}", space.name), format!("refs/knot/{}", space.name));
    clone.git(&["update-ref", &reference, &commit]).await.map_err(failed)?;

    let listed = pushed.iter().map(|one| json!({"branch": one.branch, "commit": one.commit}));
    let inner =
        outcome.fetched.iter().map(|(path, commit)| json!({"path": path, "commit": commit}));
    let result = json!({
        "ref": reference, "commit": commit, "pushed": Vec::from_iter(listed),
        "submodules": Vec::from_iter(inner), "left_out": outcome.left_out,
    });
    context.output.show(&result, |_| visible(&text(&target, &commit, &pushed, &outcome)))?;
    lack.map_or(Ok(()), |lack| Err(Failure::operation(format!("{target} is incomplete: {lack}"))))
}

/// Returns why the fetch is incomplete, if it is. `is_unread` means that a pushed commit has replaced the space's.
fn lack(outcome: &Outcome, is_unread: bool, branch: Option<&str>) -> Option<&'static str> {
    if is_unread && branch.is_none() {
        return Some(
            "only its pushed commits have arrived, for the reason above; name a pushed branch to fetch only that one",
        );
    }
    (!outcome.left_out.is_empty())
        .then_some("the warnings above name what is missing, and how to get it")
}

/// Returns the commit that was `found` in the space, or else the pushed one. `others` are in other repositories.
fn choose(
    found: Result<Option<String>, String>,
    branch: Option<&str>,
    pushed: &[ProposedBranch],
    others: &[ProposedBranch],
) -> Result<String, String> {
    let cause = match found {
        Ok(Some(commit)) => return Ok(commit),
        Ok(None) => branch
            .map_or("it has no HEAD".to_owned(), |name| format!("it has no refs/heads/{name}")),
        Err(cause) => cause,
    };
    match (pushed, others) {
        ([one, rest @ ..], _) if rest.is_empty() || branch.is_some() => Ok(one.commit.clone()),
        ([], []) => Err(cause),
        ([], [other, ..]) => Err(format!("{cause}; fetch in a clone of {}", other.repository)),
        _ => {
            let names = Vec::from_iter(pushed.iter().map(|one| one.branch.as_str()));
            Err(format!("{cause}; name one of its pushed branches: {}", names.join(", ")))
        }
    }
}

/// The way to the repositories of a space.
struct Remote<'a> {
    context: &'a Context,
    space: &'a Space,
    runs: bool,
}

impl Remote<'_> {
    /// Returns the source for a directory below `.git` in the space. Keep the snapshot while you use the source.
    async fn open(
        &self,
        below: &str,
        to: &Repository,
    ) -> Result<(Source, Option<Snapshot>), Failure> {
        if !self.runs {
            let snapshot = Snapshot::take(self.context, to, self.space, below).await?;
            return Ok((snapshot.source(), Some(snapshot)));
        }
        let command = transport().ok_or_else(|| {
            Failure::local("cannot pass this command to git: its path or the current directory is missing, or not UTF-8")
        })?;
        Ok((Source::served_by(&command, below), None))
    }
}

impl submodules::Space for Remote<'_> {
    async fn send(&self, from: &str, commit: &str, to: &Repository) -> Result<(), String> {
        let (source, _snapshot) =
            self.open(from, to).await.map_err(|failure| failure.to_string())?;
        to.obtain(commit, &[&source]).await
    }

    async fn copy(&self, from: &str, entries: &[String], to: &Path) -> Result<(), String> {
        let folder = self.space.repository.as_ref().and_then(|one| one.folder.as_deref());
        let name = git_directory(from);
        let (place, entries) = (
            (folder.unwrap_or("."), name.as_str()),
            Vec::from_iter(entries.iter().map(String::as_str)),
        );
        let copied = cp::from_nearest(self.context, &self.space.id, place, &entries, to).await;
        copied.map_err(|failure| failure.to_string())
    }
}

/// Returns the branches that a space has pushed through the git gate.
async fn pushed_branches(client: &Client, space: &Space) -> Result<Vec<ProposedBranch>, Failure> {
    let (target, query) = (routes::REVIEW_SPACE.at([&space.id]), [("no_diff", "true")]);
    let response: Result<ApiResponse<Review>, Failure> = client.query(&target, &query).await;
    let review = match response {
        // A confined token may read no review.
        Err(failure) if failure.has_code("forbidden") => return Ok(Vec::new()),
        response => response?.value,
    };
    if space.confined_to.is_some() {
        review
            .warnings()
            .iter()
            .for_each(|warning| eprintln!("knot: warning: {}", visible(warning)));
    }
    Ok(review.branches)
}

fn text(target: &str, commit: &str, pushed: &[ProposedBranch], outcome: &Outcome) -> String {
    let mut text = format!(
        "Fetched {target}; read it with `git diff HEAD...{target}`\nIt is at {commit}; run `git pull` before you compare\n"
    );
    for one in pushed {
        // Without a diff, each note is about the branch's state on the git host.
        let verb = if one.changes.notes.is_empty() { "is" } else { "was" };
        text += &match one.commit == commit {
            true => format!("{} {verb} pushed at this commit\n", one.branch),
            false => format!(
                "{} {verb} pushed at another commit; read it with `git diff HEAD...{}`\n",
                one.branch, one.commit
            ),
        };
        text.extend(one.changes.notes.iter().map(|note| format!("  {note}\n")));
    }
    for (path, commit) in &outcome.fetched {
        text += &format!("{path} has {commit}; read it there with `git diff HEAD...{commit}`\n");
    }
    text
}

/// Connects stdin and stdout to `git upload-pack` in the space, for a directory below its `.git`.
pub(super) async fn upload_pack(context: &Context, name: &str, below: &str) -> Result<(), Failure> {
    let script =
        format!(r#"directory=$(git rev-parse --git-dir) && exec {UPLOAD_PACK} "$directory/$1""#);
    let open = Open {
        command: ["sh", "-c", script.as_str(), "sh", below].map(str::to_owned).into(),
        environment: BTreeMap::new(),
        directory: None,
        terminal: None,
        timeout: None,
    };
    match exec::run_without_start(context, name, open).await? {
        0 => Ok(()),
        code => Err(Failure::operation(format!("git has ended with exit code {code} in {name}"))),
    }
}

/// Returns the shell command that repeats this one, with the same options. git appends a path.
fn transport() -> Option<String> {
    let directory = env::current_dir().ok()?;
    let program = started_path(&env::args_os().next()?, &env::var_os("PATH").unwrap_or_default());
    let mut line = format!("cd {} && exec", shlex::try_quote(directory.to_str()?).ok()?);
    for word in std::iter::once(program.into_os_string()).chain(env::args_os().skip(1)) {
        line = format!("{line} {}", shlex::try_quote(word.to_str()?).ok()?);
    }
    Some(line + " --upload-pack")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_branch_is_not_called_pushed() {
        let shown = |notes: &[&str]| {
            let one = json!([{"branch": "a", "commit": "0a", "changes": {"notes": notes}}]);
            let pushed: Vec<ProposedBranch> = serde_json::from_value(one).unwrap();
            text("knot/box", "0a", &pushed, &Outcome::default())
        };
        assert!(shown(&[]).ends_with("\na is pushed at this commit\n"));
        assert!(shown(&["Gone."]).ends_with("\na was pushed at this commit\n  Gone.\n"));
    }

    #[test]
    fn missing_work_is_a_failure_unless_only_a_pushed_branch_was_wanted() {
        let mut outcome = Outcome::default();
        outcome.unpushed.insert("a submodule's commit has arrived, but is not pushed".to_owned());
        assert_eq!([lack(&outcome, false, None), lack(&outcome, true, Some("a"))], [None, None]);
        assert!(lack(&outcome, true, None).unwrap().contains("name a pushed branch"));
        outcome.left_out.insert("a file of Git LFS".to_owned());
        assert!(lack(&outcome, false, None).is_some() && lack(&outcome, true, Some("a")).is_some());
    }

    #[test]
    fn a_pushed_commit_replaces_one_that_the_space_cannot_give() {
        let both = [("a", "0a"), ("b", "0b")].map(|(branch, commit)| {
            let one = json!({"repository": "lib", "branch": branch, "commit": commit});
            serde_json::from_value::<ProposedBranch>(one).unwrap()
        });
        let (one, gone) = (&both[..1], || Err("gone".to_owned()));
        assert_eq!(choose(Ok(Some("0c".to_owned())), Some("a"), one, &[]).unwrap(), "0c");
        for (found, branch) in [(Ok(None), Some("a")), (gone(), Some("a")), (gone(), None)] {
            assert_eq!(choose(found, branch, one, &[]).unwrap(), "0a");
        }
        assert!(choose(gone(), None, &both, &[]).unwrap_err().ends_with("branches: a, b"));
        assert_eq!(choose(gone(), None, &[], one).unwrap_err(), "gone; fetch in a clone of lib");
        assert_eq!(choose(gone(), None, &[], &[]).unwrap_err(), "gone");
    }
}

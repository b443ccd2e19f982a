//! `knot space fetch`: fetches the commits of a space into the clone in the current directory.
//!
//! git runs the same command line again with `--upload-pack`, as its connection to the space. The space is a remote
//! that may be hostile: it chooses no name in the clone, git checks its objects, and nothing is checked out.
//!
//! The space's commit goes to `refs/knot/NAME`, and replaces an earlier fetch. The clone also gets the commit of each
//! branch that the review lists for the space's repository, from the git host if necessary. If one of these commits is
//! missing or incomplete, the command fails, and the ref stays as it was.
//!
//! It starts a space only if that has no known checkout to read, and never a confined one.
//!
//! The same holds for the [submodules] that the clone has checked out. Their commits and the pushed ones get refs in
//! `refs/knot-held/NAME`. The [files of Git LFS](large_files) come from the space, or a warning names them.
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
    let (pushed, others): (Vec<_>, Vec<_>) = pushed.into_iter().partition(|one| {
        let url = Url::parse(&one.repository).ok();
        url.zip(own.as_ref()).is_some_and(|(url, own)| url.same_repository(own))
    });

    let has_checkout = space.repository.as_ref().is_some_and(|one| one.folder.is_some());
    let runs = match (space.desired, space.observed) {
        (Desired::Running, Observed::Failed) if space.enterable => true,
        (Desired::Stopped, _) | (_, Observed::Failed)
            if has_checkout || space.confined_to.is_some() =>
        {
            false
        }
        _ => {
            ensure_running(context, &client, space.clone(), Entry::Program).await?;
            true
        }
    };
    let remote = Remote { context, space: &space, runs };
    let (source, _snapshot) = remote.open(".", &clone).await?;
    let wanted = branch.map_or_else(|| "HEAD".to_owned(), |branch| format!("refs/heads/{branch}"));
    let found = clone.look_up(&source, &wanted).await.map_err(failed)?;
    // A continued space can lack a branch that it has pushed.
    let recorded = || branch.and(pushed.first()).map(|one| one.commit.clone());
    let commit = found.or_else(recorded).ok_or_else(|| failed(format!("it has no {wanted}")))?;
    for ProposedBranch { repository, branch, commit, .. } in &pushed {
        let obtained = clone.obtain(commit, &[&source, &Source::host(repository)]).await;
        obtained.map_err(|cause| {
            failed(visible(&format!(
                "{branch} was pushed at {commit}, which this clone has not got: {cause}; name a branch to fetch only that one"
            )))
        })?;
    }
    let obtained = clone.obtain(&commit, &[&source]).await;
    obtained
        .map_err(|cause| failed(visible(&format!("this clone has not got {commit}: {cause}"))))?;
    let mut commits = vec![commit.as_str()];
    commits.extend(pushed.iter().map(|one| one.commit.as_str()));
    let checkouts = Checkouts::of(&clone).await;
    let outcome = checkouts.fetch(&remote, &commits, &others).await;
    let outcome = outcome.map_err(|cause| failed(visible(&cause)))?;
    for warning in &outcome.left_out {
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
    context.output.show(&result, |_| visible(&text(&target, &commit, &pushed, &outcome)))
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
    if space.repository.is_none() && space.confined_to.is_none() {
        return Ok(Vec::new());
    }
    let (target, query) = (routes::REVIEW_SPACE.at([&space.id]), [("no_diff", "true")]);
    let response: Result<ApiResponse<Review>, Failure> = client.query(&target, &query).await;
    let review = match response {
        // A confined token may read no review, and older servers have none.
        Err(failure) if failure.has_code("forbidden") || failure.has_code("not_found") => {
            return Ok(Vec::new());
        }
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
        text += &match one.commit == commit {
            true => format!("{} is pushed at this commit\n", one.branch),
            false => format!(
                "{} is pushed at another commit; read it with `git diff HEAD...{}`\n",
                one.branch, one.commit
            ),
        };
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

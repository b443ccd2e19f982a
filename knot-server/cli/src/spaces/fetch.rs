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
//! Submodules and the files of Git LFS are not fetched. Like any remote, the space learns the ids of the clone's recent
//! commits. The confined token of the space needs no right to push.

mod clone;
mod stopped;

use std::{collections::BTreeMap, env};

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
    stopped::Snapshot,
};
use crate::client::{ApiResponse, Client};
use crate::context::Context;
use crate::ensure_running::{Entry, ensure_running};
use crate::exec;
use crate::failure::Failure;
use crate::ssh_config::started_path;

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

    let has_checkout = space.repository.as_ref().is_some_and(|one| one.folder.is_some());
    let snapshot = match (space.desired, space.observed) {
        (Desired::Running, Observed::Failed) if space.enterable => None,
        (Desired::Stopped, _) | (_, Observed::Failed)
            if has_checkout || space.confined_to.is_some() =>
        {
            Some(Snapshot::take(context, &clone, &space).await?)
        }
        _ => {
            ensure_running(context, &client, space.clone(), Entry::Program).await?;
            None
        }
    };
    let source = match &snapshot {
        Some(snapshot) => snapshot.source(),
        None => Source::served_by(&transport().ok_or_else(|| {
            Failure::local("cannot pass this command to git: its path or the current directory is missing, or not UTF-8")
        })?, "."),
    };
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
    let (target, reference) = (format!("knot/{}", space.name), format!("refs/knot/{}", space.name));
    clone.git(&["update-ref", &reference, &commit]).await.map_err(failed)?;

    let listed = pushed.iter().map(|one| json!({"branch": one.branch, "commit": one.commit}));
    let result = json!({"ref": reference, "commit": commit, "pushed": Vec::from_iter(listed)});
    context.output.show(&result, |_| visible(&text(&target, &commit, &pushed)))
}

/// Returns the branches that a space has pushed to its own repository, and warns about the others.
async fn pushed_branches(client: &Client, space: &Space) -> Result<Vec<ProposedBranch>, Failure> {
    let Some(own) = space.repository.as_ref().and_then(|own| Url::parse(&own.url).ok()) else {
        return Ok(Vec::new());
    };
    let (target, query) = (routes::REVIEW_SPACE.at([&space.id]), [("no_diff", "true")]);
    let response: Result<ApiResponse<Review>, Failure> = client.query(&target, &query).await;
    let mut review = match response {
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
    review.branches.retain(|ProposedBranch { repository, branch, commit, .. }| {
        let is_own = Url::parse(repository).is_ok_and(|url| url.same_repository(&own));
        if !is_own {
            let warning = left_out(repository, branch, commit);
            eprintln!("knot: warning: {}", visible(&warning));
        }
        is_own
    });
    Ok(review.branches)
}

/// Returns the warning about a branch of another repository. The space chooses the names, so the command quotes them.
fn left_out(repository: &str, branch: &str, commit: &str) -> String {
    let warning = format!("{branch} is left out: it is pushed to {repository}, at {commit}");
    match shlex::try_join(["git", "fetch", "--", repository, commit]) {
        Ok(command) => format!("{warning}; in a clone of that repository, run `{command}`"),
        Err(_) => warning,
    }
}

fn text(target: &str, commit: &str, pushed: &[ProposedBranch]) -> String {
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
    text
}

/// Connects stdin and stdout to `git upload-pack` in the space.
pub(super) async fn upload_pack(context: &Context, name: &str) -> Result<(), Failure> {
    let script =
        format!(r#"directory=$(git rev-parse --git-dir) && exec {UPLOAD_PACK} "$directory""#);
    let open = Open {
        command: ["sh", "-c", script.as_str()].map(str::to_owned).into(),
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
    #[test]
    fn a_branch_of_another_repository_comes_with_its_git_command() {
        for url in ["https://git.example/lib.git", "https://git.example/a b;$(c)"] {
            let warning = super::left_out(url, "knot/fix", "abc123");
            let words = shlex::split(warning.split('`').nth(1).unwrap()).unwrap();
            assert_eq!(words, ["git", "fetch", "--", url, "abc123"]);
        }
    }
}

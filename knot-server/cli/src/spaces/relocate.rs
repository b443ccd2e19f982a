//! `knot space move` and `recover`. Both say what would be lost before they change anything.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal as _},
    time::Duration,
};

use knot_api::{
    Desired, MoveSpace, NewVolumes, Observed, RecoverSpace, Recoveries, Recovery, Space, Spaces,
    routes,
};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    arguments::{Consent, Move, Recover},
    reset_warning, wait_and_print,
};
use crate::{
    client::{ApiResponse, Body, Client, EMPTY},
    context::Context,
    failure::Failure,
    progress::Progress,
    text::{clean, table},
    time::age,
    wait::{Expectation, Goal, check_setup, is_unfinished, state_in_term},
};

/// How long the same cause may keep a space from restarting before it counts as the outcome.
const OBSTACLE_PATIENCE: Duration = Duration::from_secs(90);
/// Time between two checks of the spaces that were recovered together, for each thousand spaces.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn move_to(context: &Context, options: Move) -> Result<(), Failure> {
    let client = context.client()?;
    let before = client.get::<Space>(&routes::GET_SPACE.at([&options.name])).await?.value;
    let (name, home, to) = (&before.name, &before.home, &options.to);
    let stays = [home, &before.home_id].contains(&to);
    let kept = if before.driver.as_deref() == Some("local") {
        "home directory and volumes"
    } else {
        "volumes"
    };
    let message = match (stays, options.with_empty_volumes) {
        (true, _) => format!("{name} stays on {home}."),
        (_, true) => format!(
            "{name} loses all files, unless {to} uses the same engine. {home} archives its {kept}."
        ),
        _ if let Some(warning) = reset_warning(&before) => {
            format!("{name} moves to {to}, and its programs stop. As on {home}, {warning}.")
        }
        _ if before.system.is_some() => format!(
            "{name} moves to {to} with all its files. Its programs stop. If {to} cannot get the \
             template's images, the move fails before the stop."
        ),
        _ => format!(
            "{name} moves to {to} with its {kept}. Its programs stop, and any other files are lost."
        ),
    };
    if !agrees(context, &options.consent, &json!({ "message": message }), clean(&message) + "\n")
        .await?
    {
        return Ok(());
    }
    let progress = Progress::new(name, context.shows_progress());
    let volumes = options.with_empty_volumes.then_some(NewVolumes::Empty);
    let request = MoveSpace { server: options.to, volumes };
    let space: ApiResponse<Space> =
        client.send(&routes::MOVE_SPACE.at([&before.id]), Body::Json(&request)).await?;
    let goal = Goal::Moved { min_term: before.term + u64::from(!stays) };
    wait_and_print(context, &client, Expectation::new(goal, None), space, &options.wait, progress)
        .await
}

pub(super) async fn recover(context: &Context, options: Recover) -> Result<(), Failure> {
    let client = context.client()?;
    if let Some(node) = &options.node {
        return recover_node(context, &client, node, &options).await;
    }
    let request = RecoverSpace {
        server: options.to.clone(),
        snapshot: options.snapshot.clone(),
        volumes: options.with_empty_volumes.then_some(NewVolumes::Empty),
        force: options.force,
        term: None,
    };
    let recovered = match &options.from {
        Some(server) => recover_all(context, &client, server, &request, &options).await,
        None => recover_one(context, &client, request, &options).await,
    };
    recovered.map_err(|failure| {
        failure
            .with_hint("volumes_not_movable", "add --with-empty-volumes")
            .with_hint("home_reachable", "add --force")
    })
}

async fn recover_one(
    context: &Context,
    client: &Client,
    request: RecoverSpace,
    options: &Recover,
) -> Result<(), Failure> {
    let target = routes::PREVIEW_RECOVERY.at([options.name.as_deref().unwrap_or_default()]);
    let ApiResponse::<Recovery> { value: plan, raw, now } =
        client.query(&target, &query(&request)).await?;
    if !agrees(context, &options.consent, &raw, describe(std::slice::from_ref(&plan), now)).await? {
        return Ok(());
    }
    let progress = Progress::new(&plan.space, context.shows_progress());
    let space: ApiResponse<Space> =
        client.send(&routes::RECOVER_SPACE.at([&plan.space_id]), Body::Json(&request)).await?;
    wait_and_print(
        context,
        client,
        Expectation::new(Goal::Recovered, None),
        space,
        &options.wait,
        progress,
    )
    .await
}

async fn recover_all(
    context: &Context,
    client: &Client,
    server: &str,
    request: &RecoverSpace,
    options: &Recover,
) -> Result<(), Failure> {
    let plan: ApiResponse<Recoveries> =
        client.query(&routes::PREVIEW_RECOVERIES.at([server]), &query(request)).await?;
    if plan.value.spaces.is_empty() {
        return context
            .output
            .show(&plan.raw, |_| format!("{} has no spaces to recover\n", clean(server)));
    }
    if !agrees(context, &options.consent, &plan.raw, describe(&plan.value.spaces, plan.now)).await?
    {
        return Ok(());
    }
    let progress = Progress::new(server, context.shows_progress());
    progress.report("placing its spaces");
    let done: ApiResponse<Recoveries> =
        client.send(&routes::RECOVER_SPACES.at([server]), Body::Json(request)).await?;
    report(context, client, &done, &[], options, progress).await
}

async fn recover_node(
    context: &Context,
    client: &Client,
    node: &str,
    options: &Recover,
) -> Result<(), Failure> {
    let plan: ApiResponse<Recoveries> =
        client.get(&routes::PREVIEW_NODE_RECOVERY.at([node])).await?;
    let row = |one: Recovery| [one.space, one.owner, one.message].map(Into::into);
    let rows = plan.value.spaces.into_iter().map(row).collect();
    let consequences = format!(
        "{}Node {} must be switched off. If it still runs, these spaces run twice.\n",
        table(["SPACE", "OWNER", "OUTCOME"], rows, false),
        clean(node)
    );
    if !agrees(context, &options.consent, &plan.raw, consequences).await? {
        return Ok(());
    }
    let progress = Progress::new(node, context.shows_progress());
    progress.report("giving up the node");
    let before = client.get::<Spaces>(&routes::LIST_SPACES.at([])).await?.value.spaces;
    let done: ApiResponse<Recoveries> =
        client.send(&routes::RECOVER_NODE.at([node]), EMPTY).await?;
    report(context, client, &done, &before, options, progress).await
}

/// Waits for the recovered spaces, and prints the outcome. The generations in `before` do not count.
async fn report(
    context: &Context,
    client: &Client,
    done: &ApiResponse<Recoveries>,
    before: &[Space],
    options: &Recover,
    progress: Progress,
) -> Result<(), Failure> {
    let (placed, left): (Vec<_>, Vec<_>) =
        done.value.spaces.iter().partition(|one| one.server.is_some());
    let mut failed: Vec<_> =
        left.iter().map(|one| format!("{}/{}: {}", one.owner, one.space, one.message)).collect();
    if let Some(limit) = options.wait.limit() {
        let ids = placed.iter().map(|one| &*one.space_id).collect();
        failed.extend(
            wait_for_starts(client, &ids, before, limit, options.wait.needs_setup(), &progress)
                .await?,
        );
    }
    drop(progress);
    let total = done.value.spaces.len();
    context.output.show(&done.raw, |_| {
        let lines: String = failed.iter().map(|line| clean(line) + "\n").collect();
        format!("{lines}Recovered {} of {total} spaces\n", total - failed.len())
    })?;
    match failed.len() {
        0 => Ok(()),
        count => Err(Failure::operation(format!(
            "recovering failed for {count} of {total} spaces: see the causes above"
        ))),
    }
}

/// Waits until each of these spaces that should run does so, has failed or is stuck. Returns the failures.
async fn wait_for_starts(
    client: &Client,
    ids: &BTreeSet<&str>,
    before: &[Space],
    limit: Duration,
    needs_setup: bool,
    progress: &Progress,
) -> Result<Vec<String>, Failure> {
    let old: BTreeSet<_> = before.iter().map(|space| (&space.id, &space.generation)).collect();
    let state = |space: &Space| {
        state_in_term(space).filter(|_| !old.contains(&(&space.id, &space.generation)))
    };
    let known: BTreeSet<_> = before.iter().map(|space| (&space.id, &space.cause)).collect();
    let mut first_seen = BTreeMap::new();
    while progress.elapsed() < limit {
        let mut spaces = client.get::<Spaces>(&routes::LIST_SPACES.at([])).await?.value.spaces;
        let delay = POLL_INTERVAL.mul_f64(spaces.len().div_ceil(1_000) as f64);
        spaces.retain(|space| ids.contains(&*space.id) && space.desired == Desired::Running);
        let with = |wanted| spaces.iter().filter(move |space| state(space) == Some(wanted));
        let running =
            with(Observed::Running).filter(|space| !(needs_setup && is_unfinished(space))).count();
        let line = |space: &Space| {
            format!(
                "{}/{}: {}",
                space.owner,
                space.name,
                space.cause.as_deref().unwrap_or_default()
            )
        };
        // The old generation does not end while its replacement waits for a volume.
        let held_up = spaces.iter().filter(|space| {
            old.contains(&(&space.id, &space.generation))
                && space.cause.is_some()
                && !known.contains(&(&space.id, &space.cause))
        });
        let (obstacles, now) = (Vec::from_iter(held_up.map(line)), progress.elapsed());
        first_seen.retain(|obstacle: &String, _| obstacles.contains(obstacle));
        let mut failed: Vec<_> = with(Observed::Failed).map(line).collect();
        for obstacle in &obstacles {
            let since: Duration = *first_seen.entry(obstacle.clone()).or_insert(now);
            if now >= since + OBSTACLE_PATIENCE {
                failed.push(obstacle.clone());
            }
        }
        if running + failed.len() == spaces.len() {
            failed.extend(with(Observed::Running).filter_map(|space| {
                check_setup(space).err().map(|failure| format!("{}/{failure}", space.owner))
            }));
            return Ok(failed);
        }
        let obstacle = obstacles.first().map(|one| format!("; {}", clean(one))).unwrap_or_default();
        spaces.iter().for_each(|space| progress.note_setback(space));
        progress.report(&format!("{running} of {} spaces run again{obstacle}", spaces.len()));
        sleep(delay).await;
    }
    Err(Failure::timed_out(format!(
        "only {}; the servers continue: check with `knot space ls`",
        progress.state()
    )))
}

fn query(request: &RecoverSpace) -> Vec<(&str, &str)> {
    let fields = [
        ("to", request.server.as_deref()),
        ("snapshot", request.snapshot.as_deref()),
        ("volumes", request.volumes.map(|NewVolumes::Empty| "empty")),
        ("force", request.force.then_some("true")),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn describe(recoveries: &[Recovery], now: Option<i64>) -> String {
    let row = |one: Recovery| {
        let age = one.files_time.map(|time| age(&time, now)).unwrap_or_default();
        let home = one.server.unwrap_or_else(|| "none".to_owned());
        [one.space, one.owner, home, age, one.message].map(Into::into)
    };
    let rows = recoveries.iter().cloned().map(row).collect();
    table(["SPACE", "OWNER", "NEW HOME", "AGE OF FILES", "OUTCOME"], rows, false)
}

/// Prints the consequences, and asks for confirmation on a terminal. Returns `false` for a dry run.
pub(crate) async fn agrees(
    context: &Context,
    consent: &Consent,
    raw: &Value,
    consequences: String,
) -> Result<bool, Failure> {
    if consent.dry_run {
        return context.output.show(raw, |_| consequences).map(|()| false);
    }
    let asks = !consent.yes && io::stdin().is_terminal();
    if asks || context.shows_progress() {
        eprint!("{consequences}");
    }
    if !asks {
        return Ok(true);
    }
    if confirms("Continue?").await { Ok(true) } else { Err(Failure::local("cancelled")) }
}

/// Asks a question on the terminal. Returns whether the answer is yes.
pub(super) async fn confirms(question: &str) -> bool {
    eprint!("{question} [y/N] ");
    let answer = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await;
    matches!(answer, Ok(Some(Ok(answer))) if knot_input::keyword::boolean(&answer) == Ok(true))
}

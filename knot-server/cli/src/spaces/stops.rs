//! When a space stops by itself, and the work that its deletion would lose.

use std::io::{self, IsTerminal as _, Write as _};

use knot_api::{Postpone, Space, Work, routes};

use crate::client::{ApiResponse, Body, Client};
use crate::context::Context;
use crate::failure::Failure;
use crate::text::{Cell, Colour, clean};
use crate::time::{in_words, parse_rfc3339};

/// Postpones the next stop.
pub(super) async fn postpone(
    context: &Context,
    name: &str,
    seconds: Option<u32>,
) -> Result<(), Failure> {
    let request = Postpone { seconds };
    let target = routes::POSTPONE_STOP.at([name]);
    let response: ApiResponse<Space> =
        context.client()?.send(&target, Body::Json(&request)).await?;
    context.output.show(&response.raw, |_| {
        let when = planned(&response.value, response.now).unwrap_or_default();
        format!("{} stops {}\n", clean(&response.value.name), clean(&when))
    })
}

/// Returns when and why a space stops, one line for each cause. `now` is the server's time.
pub(super) fn lines(space: &Space, now: Option<i64>) -> Vec<String> {
    let may_postpone = space.next_stop.as_ref().is_some_and(|stop| stop.at != stop.latest);
    let advice = if may_postpone {
        format!("; `knot space postpone {}` puts that off", space.name)
    } else {
        String::new()
    };
    let idle = space.idle_timeout.map(|seconds| format!("after {} without use", in_words(seconds)));
    planned(space, now).map(|line| line + &advice).into_iter().chain(idle).collect()
}

fn planned(space: &Space, now: Option<i64>) -> Option<String> {
    let stop = space.next_stop.as_ref()?;
    let left = parse_rfc3339(&stop.at)
        .zip(now)
        .map(|(at, now)| (at - now).max(0).unsigned_abs().div_ceil(60));
    let when = match left {
        Some(minutes @ ..60) => format!("in {minutes} min ({})", stop.at),
        Some(minutes) => format!("in {} h {} min ({})", minutes / 60, minutes % 60, stop.at),
        None => format!("at {}", stop.at),
    };
    Some(format!("{when}, because {}", stop.cause))
}

/// Returns the work in a space's checkout. It counts as unknown if the request fails.
pub(super) async fn work(client: &Client, space: &Space, is_fresh: bool) -> Work {
    if space.repository.is_none() {
        return Work::default();
    }
    let query = is_fresh.then_some(("fresh", "true"));
    client
        .query(&routes::GET_WORK.at([&space.id]), query.as_slice())
        .await
        .map(|response: ApiResponse<Work>| response.value)
        .unwrap_or_default()
}

/// Returns the work for `knot space show`; nothing for a space without a repository.
pub(super) fn work_cell(space: &Space, work: &Work) -> Cell {
    match work.summary() {
        Some(summary) => Cell::coloured(summary, Some(Colour::Busy)),
        None if work.known => "none".into(),
        None if space.repository.is_some() => "unknown".into(),
        None => "".into(),
    }
}

/// Asks before a deletion loses work. A script only gets a warning.
pub(super) async fn confirm_deletion(client: &Client, space: &Space) -> Result<(), Failure> {
    let (work, name, mut errors) =
        (work(client, space, true).await, clean(&space.name), io::stderr());
    let may_ask = io::stdin().is_terminal() && errors.is_terminal();
    let warning = match work.summary() {
        Some(work) => format!("{name} has {work}"),
        None if space.repository.is_some() && !work.known => {
            format!("knot cannot tell whether {name} has uncommitted or unpushed work")
        }
        None if may_ask && !space.missing_work().is_empty() => {
            format!("Deleting {name} also deletes that work")
        }
        None => return Ok(()),
    };
    if !may_ask {
        writeln!(errors, "knot: {warning}; `knot undelete` can still bring it back").ok();
        return Ok(());
    }
    write!(errors, "{warning}. Delete it anyway? [y/N] ").ok();
    let answer =
        tokio::task::spawn_blocking(|| io::stdin().lines().next()?.ok()).await.ok().flatten();
    match answer.unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::local(format!("{name} was not deleted"))),
    }
}

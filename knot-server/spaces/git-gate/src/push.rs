//! Passes on a push if all its commands are allowed, and finds the outcome of each.

use std::iter::repeat;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use knot_core::agent::gate_events::PushOutcome;
use reqwest::Body;

use super::{
    access::Access,
    commands::Push,
    host::{Hosts, Refusal, read, send, with_body},
    record::Subject,
    route::RECEIVE_PACK,
};

/// The content type of a report.
pub(super) const RESULT: &str = "application/x-git-receive-pack-result";

/// Returns the report for git. The host gets no request until all commands are checked.
pub(super) async fn serve(
    hosts: &Hosts,
    access: &Access,
    mut body: Incoming,
    subject: &mut Subject,
) -> Result<Body, Refusal> {
    let branches = access.branches.clone().map_err(Refusal::denied)?;
    let (push, first) = read_commands(&mut body).await.ok_or_else(|| {
        Refusal::denied(
            "the git gate does not understand this push: do not sign it, and push fewer refs",
        )
    })?;
    if push.commands.is_empty() {
        return Ok(Body::from(""));
    }
    if let Some(why) = push.obstacle(&branches) {
        *subject = with_outcomes(&push, repeat(PushOutcome::Refused(why.clone())));
        // git reads the report only after it has sent its pack.
        while let Some(Ok(_)) = body.frame().await {}
        return Ok(push.rejection(&why).into());
    }
    let request = hosts.post(access, RECEIVE_PACK).await?;
    *subject = with_outcomes(&push, repeat(PushOutcome::Sent));
    let response = send(with_body(request, first.into(), body), RESULT).await?;
    let report = read(response.into()).await?;
    let outcomes = push.verdicts(&report).into_iter().map(|verdict| match verdict {
        None => PushOutcome::Sent,
        Some(Ok(())) => PushOutcome::Accepted,
        Some(Err(why)) => PushOutcome::Refused(why),
    });
    *subject = with_outcomes(&push, outcomes);
    Ok(report.into())
}

fn with_outcomes(push: &Push, outcomes: impl Iterator<Item = PushOutcome>) -> Subject {
    Subject::Push(push.commands.iter().cloned().zip(outcomes).collect())
}

/// Returns the commands, and all bytes that were read. The parser limits their number.
async fn read_commands(body: &mut Incoming) -> Option<(Push, Vec<u8>)> {
    let mut bytes = Vec::new();
    loop {
        let chunk = body.frame().await?.ok()?.into_data().ok()?;
        bytes.extend_from_slice(&chunk);
        if let Some(push) = Push::parse(&bytes).ok()? {
            return Some((push, bytes));
        }
    }
}

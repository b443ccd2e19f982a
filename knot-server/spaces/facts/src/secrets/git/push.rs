//! Passes on a push if all its commands are allowed, and records the outcome of each.

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use knot_core::agent::gate_events::{Event, PushOutcome};
use reqwest::{Body, RequestBuilder};

use super::{
    Recorder,
    access::Access,
    commands::{Command, Push},
    host::{Refusal, read, send, with_body},
};

/// The content type of a report.
pub(super) const RESULT: &str = "application/x-git-receive-pack-result";

/// Records a push when it is dropped, so that a space cannot hide one by closing its connection.
struct Attempt<'a> {
    push: &'a Push,
    access: &'a Access,
    record: &'a Recorder,
    verdicts: Vec<Option<Result<(), String>>>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut verdicts = self.verdicts.drain(..);
        for Command { old, new, name } in &self.push.commands {
            let outcome = match verdicts.next().flatten() {
                None => PushOutcome::Sent,
                Some(Ok(())) => PushOutcome::Accepted,
                Some(Err(why)) => PushOutcome::Refused(why),
            };
            let (repository, reference) = (self.access.url.to_string(), name.clone());
            self.record.note(Event::Push {
                repository,
                reference,
                old: old.clone(),
                new: new.clone(),
                outcome,
            });
        }
    }
}

/// Returns the report for git. `request` is sent only after all commands are checked.
pub(super) async fn serve(
    access: &Access,
    request: RequestBuilder,
    mut body: Incoming,
    record: &Recorder,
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
    let mut attempt = Attempt { push: &push, access, record, verdicts: Vec::new() };
    if let Some(why) = push.obstacle(&branches) {
        attempt.verdicts.resize(push.commands.len(), Some(Err(why.clone())));
        // git reads the report only after it has sent its pack.
        while let Some(Ok(_)) = body.frame().await {}
        return Ok(push.rejection(&why).into());
    }
    let response = send(with_body(request, first.into(), body), RESULT).await?;
    let report = read(response.into()).await?;
    attempt.verdicts.extend(push.verdicts(&report));
    Ok(report.into())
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

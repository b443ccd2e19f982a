//! When knot deletes a space by itself, and how to keep it.

use knot_api::{Deadline, Desired, ExtendSpace, Space, routes};

use crate::client::{ApiResponse, Body, EMPTY};
use crate::context::Context;
use crate::failure::Failure;
use crate::text::{Cell, Colour, clean};
use crate::time::{in_words, parse_rfc3339};

/// Adds seconds to the time to live of a space, or removes that limit.
pub(super) async fn extend(
    context: &Context,
    name: &str,
    seconds: Option<u64>,
) -> Result<(), Failure> {
    let mut request = ExtendSpace::default();
    (request.seconds, request.for_ever) = (seconds, seconds.is_none());
    let response =
        context.client()?.send(&routes::EXTEND_SPACE.at([name]), Body::Json(&request)).await?;
    show(context, &response, "")
}

pub(super) async fn take_over(context: &Context, name: &str) -> Result<(), Failure> {
    let response = context.client()?.send(&routes::TAKE_OVER_SPACE.at([name]), EMPTY).await?;
    show(context, &response, "is an ordinary space now, and ")?;
    if response.value.desired == Desired::Running {
        let name = clean(&response.value.name);
        eprintln!(
            "knot: git in {name} cannot reach the token's repositories until you run `knot space restart {name}`; \
             it gets your git token only after `knot space consent {name}`"
        );
    }
    Ok(())
}

fn show(context: &Context, response: &ApiResponse<Space>, first: &str) -> Result<(), Failure> {
    let end = match &response.value.deadline {
        Some(deadline) => format!("will be deleted {}", when(deadline, response.now)),
        None => "stays until you delete it".to_owned(),
    };
    context.output.show(&response.raw, |_| {
        format!("{} {first}{}\n", clean(&response.value.name), clean(&end))
    })
}

/// Returns an error if a space lacks the requested time to live, because an earlier request with its key has created it.
pub(super) fn check_created(space: &Space, ttl: Option<u64>) -> Result<(), Failure> {
    match ttl.is_some() && space.deadline.is_none() {
        true => Err(Failure::operation(format!(
            "the space {} has no time to live: its key was used before; delete it yourself",
            space.name
        ))),
        false => Ok(()),
    }
}

/// `now` is the server's time.
fn when(deadline: &Deadline, now: Option<i64>) -> String {
    match parse_rfc3339(&deadline.at).zip(now).map(|(at, now)| at - now) {
        Some(left @ 1..) => format!("in {}", in_words(left.unsigned_abs())),
        Some(_) => "shortly".to_owned(),
        None => format!("at {}", deadline.at),
    }
}

fn remedy(space: &Space, deadline: &Deadline) -> String {
    match deadline.unused {
        true => format!("`knot space start {}` keeps it", space.name),
        false => format!("see `knot space extend {} --by TIME`", space.name),
    }
}

/// Returns the notes for a list of spaces.
pub(super) fn notes(space: &Space, now: Option<i64>) -> impl Iterator<Item = String> {
    let token = space.token_in_words().map(|token| format!("of {token}"));
    token
        .into_iter()
        .chain(space.deadline.as_ref().map(|deadline| format!("deleted {}", when(deadline, now))))
}

/// Returns the warning for a space that will soon be deleted for disuse. Its owner has not chosen that time.
pub(super) fn warning(space: &Space, now: Option<i64>) -> Option<String> {
    let deadline = space.deadline.as_ref().filter(|deadline| deadline.unused)?;
    (parse_rfc3339(&deadline.warn_from)? <= now?).then(|| {
        let (when, cause) = (when(deadline, now), deadline.cause());
        clean(&format!(
            "{} will be deleted {when}, because {cause}; {}",
            space.name,
            remedy(space, deadline)
        ))
    })
}

/// Returns the lines of `knot space show`.
pub(super) fn lines(space: &Space, now: Option<i64>) -> [(&'static str, Cell); 3] {
    let deadline = space.deadline.as_ref().map(|deadline| {
        format!(
            "{} ({}), because {}; {}",
            when(deadline, now),
            deadline.at,
            deadline.cause(),
            remedy(space, deadline)
        )
    });
    let refused = (!space.refused.is_empty()).then(|| {
        format!(
            "{}; an admin can run `knot template allow {} HOST`",
            space.refused.join(", "),
            space.template
        )
    });
    let token = space.deleted_token.as_ref().and(space.token_in_words());
    [
        ("Confined to", token.or(space.confined_to.clone()).unwrap_or_default().into()),
        ("Will be deleted", Cell::coloured(deadline.unwrap_or_default(), Some(Colour::Busy))),
        ("Refused hosts", refused.unwrap_or_default().into()),
    ]
}

//! `knot space restore-copy` and `dismiss-copy`, for a space that was created on both sides of a
//! partition.

use knot_api::{Desired, RestoreCopy, Space, routes};

use super::{Wait, wait_and_print};
use crate::{
    client::{ApiResponse, Body, EMPTY},
    context::Context,
    failure::Failure,
    progress::Progress,
    text::{Cell, Colour, clean},
    wait::{Expectation, Goal},
};

pub(super) async fn restore(
    context: &Context,
    name: &str,
    server: Option<String>,
    wait: &Wait,
) -> Result<(), Failure> {
    let (client, request) = (context.client()?, RestoreCopy { server });
    let space: ApiResponse<Space> =
        client.send(&routes::RESTORE_COPY.at([name]), Body::Json(&request)).await?;
    let name = clean(&space.value.name);
    if space.value.desired != Desired::Running {
        return context.output.show(&space.raw, |_| {
            format!("{name} gets the files at its next start: `knot space start {name}`\n")
        });
    }
    let progress = Progress::new(&name, context.shows_progress());
    let expectation = Expectation::new(Goal::Recovered, None);
    wait_and_print(context, &client, expectation, space, wait, progress).await
}

pub(super) async fn dismiss(context: &Context, name: &str) -> Result<(), Failure> {
    let space: ApiResponse<Space> =
        context.client()?.send(&routes::DISMISS_COPY.at([name]), EMPTY).await?;
    context.output.show(&space.raw, |_| {
        let name = clean(&space.value.name);
        format!("{name} keeps its current files; those of other copies stay archived\n")
    })
}

/// Returns the lines of `knot space show` about the other copies.
pub(super) fn lines(space: &Space) -> Vec<(&'static str, Cell)> {
    let name = &space.name;
    let mut lines = Vec::new();
    for copy in &space.other_copies {
        lines.push(("Other copy", Cell::coloured(copy.text(), Some(Colour::Busy))));
        if !copy.files.is_empty() {
            let command = format!("knot space restore-copy {name} --from {}", copy.server);
            lines.push(("To use its files", command.into()));
        }
    }
    if !lines.is_empty() {
        lines.push(("To dismiss", format!("knot space dismiss-copy {name}").into()));
    }
    lines
}

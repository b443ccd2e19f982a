//! `knot space restore-copy`, `fetch-copy` and `dismiss-copy`, for a space that was created on both sides
//! of a partition, or whose old home has newer work.

use knot_api::{Desired, RestoreBackup, RestoreCopy, Space, routes};

use super::{Wait, wait_and_print};
use crate::{
    client::{ApiResponse, Body, EMPTY},
    context::Context,
    create,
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

/// Restores the first copy with newer work that the user may fetch into a new space.
///
/// If several copies have newer work, the owner repeats the command. Each new space counts towards the user's limits.
pub(super) async fn fetch(
    context: &Context,
    name: &str,
    new: Option<String>,
    wait: &Wait,
) -> Result<(), Failure> {
    let client = context.client()?;
    let space: Space =
        client.query(&routes::GET_SPACE.at([name]), &[("files", "true")]).await?.value;
    let all = space.other_copies.iter().filter_map(|copy| Some((copy, copy.backup.as_deref()?)));
    // If all are withheld, the server refuses the first one.
    let found = all.min_by_key(|(copy, _)| copy.refusal.is_some());
    let Some((copy, backup)) = found else {
        let name = clean(name);
        if let Some(why) = space.files.and_then(|one| one.unsaved_archives.or(one.awaited_work)) {
            let why = clean(&why);
            return Err(Failure::operation(format!("cannot fetch a copy of {name} yet: {why}")));
        }
        return Err(Failure::operation(format!(
            "{name} has no newer work to fetch: for files that it had earlier, look for `archived` in \
             `knot backup ls {name}` and `knot volume ls`"
        )));
    };
    let request = RestoreBackup {
        name: Some(new.unwrap_or_else(|| copy.new_name(&space.name))),
        ..RestoreBackup::default()
    };
    let target = routes::RESTORE_BACKUP.at([name, backup]);
    let created: ApiResponse<Space> = create::space(&client, &target, &request, None).await?;
    let name = clean(&created.value.name);
    let progress = Progress::new(&name, context.shows_progress());
    let expectation = Expectation::new(Goal::Running, None);
    wait_and_print(context, &client, expectation, created, wait, progress).await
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
        if let Some(why) = &copy.refusal {
            lines.push(("Withheld", why.clone().into()));
        } else if copy.backup.is_some() {
            lines.push(("To fetch it", format!("knot space fetch-copy {name}").into()));
        } else if !copy.files.is_empty() {
            let command = format!("knot space restore-copy {name} --from {}", copy.server);
            lines.push(("To use its files", command.into()));
        }
    }
    if !lines.is_empty() {
        lines.push(("To dismiss", format!("knot space dismiss-copy {name}").into()));
    }
    lines
}

//! The rules for placing, starting and recovering spaces. The API, the pages, ports and the SSH gateway
//! share them.

pub(crate) mod owners;
pub(crate) mod place;
pub(crate) mod quota;
pub(crate) mod recover;
pub(crate) mod start;
pub(crate) mod volumes;

use knot_core::{
    model::Space,
    replica::{Committed, Doc},
    schema::Edit,
};

use crate::{access::Caller, app::App, problem::Problem};

/// Edits a space, without checking permissions.
pub(crate) async fn change(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    apply: impl FnOnce(&mut Edit<'_, Space>) + Send + 'static,
) -> Result<Committed<Space>, Problem> {
    let edited = app.replica.edit(space.id(), caller.author(), move |edit| {
        apply(edit);
        Ok(())
    });
    Ok(edited.await?)
}

//! `knot space open`: opens the editor of a space in the browser.

use knot_api::{Space, ports::Ports, routes};
use serde_json::json;

use crate::{
    context::Context,
    ensure_running::{Entry, ensure_running},
    failure::Failure,
    login::open_browser,
    text::clean,
};

/// Prints the editor's address, and opens it unless `--json` is set.
pub(super) async fn run(context: &Context, name: &str) -> Result<(), Failure> {
    let client = context.client()?;
    let space = client.get::<Space>(&routes::GET_SPACE.at([name])).await?.value;
    let id = space.id.clone();
    ensure_running(context, &client, space, Entry::Interactive).await?;
    let ports = client.get::<Ports>(&routes::LIST_PORTS.at([&id])).await?.value;
    // Other schemes would let a server start programs on this machine.
    let url =
        ports.editor_url.filter(|url| url.starts_with("https://") || url.starts_with("http://"));
    let Some(url) = url else {
        return Err(Failure::operation(format!(
            "{name} has no editor: that needs `knot editor add`, `ports.domain` and a template that \
             allows it; ask an admin, or use `knot space terminal {name}`"
        )));
    };
    if context.shows_progress() {
        open_browser(&url);
    }
    context.output.show(&json!({ "editor_url": url }), |_| clean(&url) + "\n")
}

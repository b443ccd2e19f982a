//! Lists, finds, renames and ends the terminals of a space.

use uuid::Uuid;

use crate::client::{ApiResponse, Body, Client};
use crate::context::Context;
use crate::failure::Failure;
use crate::text::{clean, table};
use crate::time::age;
use knot_api::routes;
use knot_api::terminals::{EditTerminal, Terminal, TerminalList};

/// `knot space terminals`: lists the terminals of a space.
pub(crate) async fn list(context: &Context, space: &str) -> Result<(), Failure> {
    let client = context.client()?;
    let response: ApiResponse<TerminalList> =
        client.get(&routes::LIST_TERMINALS.at([space])).await?;
    context.output.show(&response.raw, |colour| {
        let rows = response.value.terminals.into_iter().map(|terminal| {
            [
                terminal.name.into(),
                terminal.command.into(),
                format!("{}x{}", terminal.size.columns, terminal.size.rows).into(),
                terminal.viewers.to_string().into(),
                age(&terminal.since, response.now).into(),
                terminal.id.to_string().into(),
            ]
        });
        table(["NAME", "COMMAND", "SIZE", "VIEWERS", "AGE", "ID"], rows.collect(), colour)
    })
}

/// Returns the terminal with this name or id.
pub(super) async fn find(client: &Client, space: &str, key: &str) -> Result<Terminal, Failure> {
    let response: ApiResponse<TerminalList> =
        client.get(&routes::LIST_TERMINALS.at([space])).await?;
    let id = Uuid::parse_str(key).ok();
    let mut all = response.value.terminals.into_iter();
    all.find(|terminal| Some(terminal.id) == id || terminal.name == key).ok_or_else(|| {
        Failure::usage(format!(
            "{space} has no terminal `{key}`: list them with `knot space terminals {space}`"
        ))
    })
}

/// Renames a terminal.
pub(super) async fn rename(
    client: &Client,
    space: &str,
    id: Uuid,
    name: &str,
) -> Result<(), Failure> {
    let edit = EditTerminal { name: name.to_owned() };
    let target = routes::RENAME_TERMINAL.at([space, &id.to_string()]);
    client.execute(&target, Body::Json(&edit)).await
}

/// Ends a terminal, with the programs that run in it.
pub(super) async fn end(
    context: &Context,
    client: &Client,
    space: &str,
    key: &str,
) -> Result<(), Failure> {
    let found = find(client, space, key).await?;
    client.delete(&routes::END_TERMINAL.at([space, &found.id.to_string()])).await?;
    let result = serde_json::json!({ "ended": found.id });
    context.output.show(&result, |_| format!("Ended terminal {}\n", clean(&found.name)))
}

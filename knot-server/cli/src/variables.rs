//! `knot variable`: manages variables, which hold values for all templates.

use clap::Subcommand;
use serde_json::json;

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::failure::Failure;
use super::text::{clean, table};
use knot_api::{MAX_VARIABLE_LEN, SetVariable, Variable, Variables, routes};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set a variable; spaces use the new value from their next start
    Set {
        /// Name of the variable: letters, digits and _
        name: String,
        /// Value of the variable [default: read from stdin]
        value: Option<String>,
        /// Limit the variable to a zone (repeatable) [default: all zones]
        #[arg(long = "zone", value_name = "ZONE")]
        zones: Vec<String>,
        /// Seal the value: it is never shown again
        #[arg(long)]
        secret: bool,
        /// Show the new value, although the variable was a secret
        #[arg(long, conflicts_with = "secret")]
        plain: bool,
        /// Description of the variable
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// List variables
    #[command(visible_alias = "list")]
    Ls,
    /// Delete a variable
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the variable, or its id if several have that name
        name: String,
    },
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Set { name, value, zones, secret, plain, description } => {
            let value = match value {
                Some(value) => value,
                None => read()?,
            };
            let secret = (secret || plain).then_some(secret);
            let request =
                SetVariable { value: Some(value), secret, exists: None, zones, description };
            let target = routes::SET_VARIABLE.at([&name]);
            let response: ApiResponse<Variable> =
                context.client()?.send(&target, Body::Json(&request)).await?;
            context.output.show(&response.raw, |_| {
                let scope = match response.value.zones.as_slice() {
                    [] => String::new(),
                    zones => format!(" for {}", zones.join(", ")),
                };
                let done = format!(
                    "Set {}{scope}; spaces use the new value from their next start",
                    response.value.name
                );
                [&done]
                    .into_iter()
                    .chain(&response.value.effects)
                    .map(|line| clean(line) + "\n")
                    .collect::<String>()
            })
        }
        Command::Ls => list(context).await,
        Command::Delete { name } => {
            context.client()?.delete(&routes::DELETE_VARIABLE.at([&name])).await?;
            let result = json!({ "variable": name, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted variable {}\n", clean(&name)))
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<Variables> =
        context.client()?.get(&routes::LIST_VARIABLES.at([])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.variables.is_empty() {
            return "There are no variables; create one with `knot variable set NAME VALUE`\n"
                .to_owned();
        }
        let rows = response.value.variables.into_iter().map(|variable| {
            let value = variable.value.unwrap_or_else(|| "sealed".to_owned());
            [
                variable.name.into(),
                variable.zones.join(", ").into(),
                value.into(),
                variable.description.into(),
                variable.id.into(),
            ]
        });
        table(["NAME", "ZONES", "VALUE", "DESCRIPTION", "ID"], rows.collect(), colour)
    })
}

/// Reads the value from stdin, without the line break that a shell appends.
fn read() -> Result<String, Failure> {
    let text = super::input::read("-".as_ref())?;
    let text = knot_input::text::value(&text);
    if text.len() > MAX_VARIABLE_LEN {
        return Err(Failure::local(format!(
            "the value is too long: a variable can have at most {MAX_VARIABLE_LEN} bytes"
        )));
    }
    Ok(text.to_owned())
}

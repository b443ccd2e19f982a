//! `knot keepers`: shows whether servers keep each other's spaces, and turns that on or off.

use clap::Subcommand;
use knot_api::routes::{self, KeeperMode, KeeperServer, Keepers, SetKeepers};
use knot_api::{counted, size};
use serde_json::json;

use super::client::{ApiResponse, Body, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::spaces::{Consent, agrees};
use super::text::{clean, plain_table};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Keep backups of each space's files on a second server
    On,
    /// Delete the backups on keepers, and write no further ones
    Off {
        #[command(flatten)]
        consent: Consent,
    },
    /// Ask all servers to test the backups of their spaces
    Drill,
}

/// Prints the state of the keepers, after any change.
pub(crate) async fn run(context: &Context, command: Option<Command>) -> Result<(), Failure> {
    let client = context.client()?;
    if let Some(Command::Off { consent }) = &command {
        let message = "Turning keepers off deletes all their copies, also those of deleted spaces";
        if !agrees(context, consent, &json!({ "message": message }), format!("{message}\n")).await?
        {
            return Ok(());
        }
    }
    let response: ApiResponse<Keepers> = match command {
        None => client.get(&routes::GET_KEEPERS.at([])).await?,
        Some(Command::Drill) => client.send(&routes::DRILL_KEEPERS.at([]), EMPTY).await?,
        Some(Command::On | Command::Off { .. }) => {
            let body = SetKeepers { enabled: matches!(command, Some(Command::On)) };
            client.send(&routes::SET_KEEPERS.at([]), Body::Json(&body)).await?
        }
    };
    context.output.show(&response.raw, |_| describe(&response.value))
}

fn describe(state: &Keepers) -> String {
    let mut text = match state.mode {
        KeeperMode::On => format!(
            "Keepers are on: a second server has the files of {} of {}\n",
            state.kept,
            counted(state.kept.saturating_add(state.unkept_count), "space")
        ),
        KeeperMode::Store => "Keepers are not in use: the backup store has taken over\n".to_owned(),
        KeeperMode::Off | KeeperMode::Undecided => format!(
            "Keepers are off: a lost disk loses the files of its spaces\n\
             `knot keepers on` takes about {} on all servers together\n",
            size(state.needed_bytes.unwrap_or(0))
        ),
    };
    if !state.servers.is_empty() {
        let rows = state.servers.iter().map(row).collect();
        text += &format!("\n{}", plain_table(["SERVER", "KEEPS", "ROOM", "STATE"], rows));
    }
    if !state.unkept.is_empty() {
        let rows = state.unkept.iter().map(|one| [one.space.clone(), one.why.clone()]).collect();
        text += &format!("\n{}", plain_table(["NOT KEPT", "WHY"], rows));
    }
    let more = state.unkept_count.saturating_sub(state.unkept.len() as u64);
    if more > 0 {
        text += &format!("and {more} more\n");
    }
    if !state.drills.is_empty() {
        let rows = state.drills.iter().map(|one| [one.time.clone(), one.summary.clone()]).collect();
        text += &format!("\n{}", plain_table(["LAST DRILL", "RESULT"], rows));
    }
    if state.drill_pending {
        text += "\nA drill is running; `knot keepers` will show its result\n";
    }
    text
}

fn row(server: &KeeperServer) -> [String; 4] {
    [server.name.clone(), size(server.bytes), size(server.room), clean(server.state())]
}

//! `knot volume`: manages volumes.

use clap::Subcommand;
use serde_json::json;

use super::client::{ApiResponse, Body, Client, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::progress::Progress;
use super::text::{Cell, Colour, clean, table};
use knot_api::{
    AttachVolume, CreateVolume, Desired, EditVolume, Orphan, Space, Volume, Volumes, routes,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List volumes
    #[command(visible_alias = "list")]
    Ls {
        /// List only volumes that no space or user has, and volumes missing from their engine
        #[arg(long)]
        orphans: bool,
    },
    /// Create a volume that belongs to no space
    Create {
        /// Name of the new volume
        name: String,
        /// Server whose engine stores the volume
        #[arg(long, value_name = "SERVER")]
        server: String,
        /// Platform of the engine, such as docker
        #[arg(long, value_name = "PLATFORM")]
        platform: String,
        /// Size such as 20g, if the engine limits sizes
        #[arg(long, value_name = "SIZE", value_parser = knot_input::size::parse)]
        size: Option<u64>,
    },
    /// Keep a volume even if its space is deleted
    Keep {
        /// Name, SPACE:NAME or id of the volume
        name: String,
        /// Delete the volume with its space again
        #[arg(long)]
        undo: bool,
    },
    /// Ask for another size of a volume; none of knot's engines supports that, so it fails
    Resize {
        /// Name, SPACE:NAME or id of the volume
        name: String,
        /// New size, such as 20g
        #[arg(value_parser = knot_input::size::parse)]
        size: u64,
    },
    /// Attach a volume to a space, from the space's next start on
    Attach {
        /// Name or id of the volume
        name: String,
        /// Name or id of the space
        space: String,
        /// Path of the volume in the space
        path: String,
    },
    /// Detach a volume from its space
    Detach {
        /// Name or id of the volume
        name: String,
    },
    /// Delete a volume and its content; a running space keeps it until it stops
    #[command(visible_alias = "rm")]
    Delete {
        /// Name, SPACE:NAME, id or engine id of the volume
        name: String,
    },
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    let (response, outcome): (ApiResponse<Volume>, _) = match command {
        Command::Ls { orphans } => return list(context, &client, orphans).await,
        Command::Create { name, server, platform, size } => {
            let request = CreateVolume { name, server, platform, size };
            (
                client.send(&routes::CREATE_VOLUME.at([]), Body::Json(&request)).await?,
                "will be created",
            )
        }
        Command::Keep { name, undo } => {
            let request = EditVolume { keep: Some(!undo), ..EditVolume::default() };
            let outcome = if undo {
                "will be deleted with its space"
            } else {
                "is kept even if its space is deleted"
            };
            (client.send(&routes::CHANGE_VOLUME.at([&name]), Body::Json(&request)).await?, outcome)
        }
        Command::Resize { name, size } => {
            let request = EditVolume { size: Some(size), ..EditVolume::default() };
            let target = routes::CHANGE_VOLUME.at([&name]);
            (client.send(&target, Body::Json(&request)).await?, "will be resized")
        }
        Command::Attach { name, space, path } => {
            let request = AttachVolume { space, path };
            (
                client.send(&routes::ATTACH_VOLUME.at([&name]), Body::Json(&request)).await?,
                "will be attached at the space's next start",
            )
        }
        Command::Detach { name } => (
            client.send(&routes::DETACH_VOLUME.at([&name]), EMPTY).await?,
            "will be detached as soon as its space is stopped",
        ),
        Command::Delete { name } => {
            let space = running_space(&client, &name).await;
            client.delete(&routes::DELETE_VOLUME.at([&name])).await?;
            if let Some(space) = space {
                Progress::new(&name, false).note(&format!(
                    "knot: the files can stay in {space} and on its disk until it stops: \
                     run `knot space stop {space}` to delete them now"
                ));
            }
            let result = json!({ "name": name, "state": "deleting" });
            return context.output.show(&result, |_| format!("{} will be deleted\n", clean(&name)));
        }
    };
    context.output.show(&response.raw, |_| {
        format!(
            "{} {} (server {})\n",
            clean(&response.value.name),
            clean(outcome),
            clean(&response.value.server)
        )
    })
}

/// Returns the name of a volume's space, if that is known to run.
async fn running_space(client: &Client, volume: &str) -> Option<String> {
    let key = match volume.split_once(':') {
        Some((space, _)) => space.to_owned(),
        None => {
            let all: ApiResponse<Volumes> = client.get(&routes::LIST_VOLUMES.at([])).await.ok()?;
            let mut of_spaces =
                all.value.volumes.into_iter().filter(|one| !one.space_id.is_empty());
            of_spaces.find(|one| one.id == volume || one.engine_id == volume)?.space_id
        }
    };
    let space: ApiResponse<Space> = client.get(&routes::GET_SPACE.at([&key])).await.ok()?;
    (space.value.desired == Desired::Running).then_some(space.value.name)
}

async fn list(context: &Context, client: &Client, orphans: bool) -> Result<(), Failure> {
    let response: ApiResponse<Volumes> = client.get(&routes::LIST_VOLUMES.at([])).await?;
    context.output.show(&response.raw, |colour| {
        let Volumes { mut volumes, orphans: orphan_volumes } = response.value;
        if orphans {
            volumes.retain(|volume| volume.state == "missing");
        }
        let orphan_volumes = if orphans { orphan_volumes } else { Vec::new() };
        if volumes.is_empty() && orphan_volumes.is_empty() {
            let none = if orphans {
                "There are no orphans\n"
            } else {
                "There are no volumes; the first start of a space creates those of its template\n"
            };
            return none.to_owned();
        }
        let rows = volumes.into_iter().map(row).chain(orphan_volumes.into_iter().map(orphan_row));
        table(
            [
                "NAME",
                "SPACE",
                "PATH",
                "STATE",
                "KEEP",
                "SIZE",
                "PLATFORM",
                "SERVER",
                "ENGINE ID",
                "CAUSE",
            ],
            rows.collect(),
            colour,
        )
    })
}

fn row(volume: Volume) -> [Cell; 10] {
    let colour = match volume.state.as_str() {
        "missing" => Some(Colour::Bad),
        "archived" => Some(Colour::Busy),
        _ => None,
    };
    let state = &volume.state;
    [
        volume.name.into(),
        volume.space.into(),
        volume.path.into(),
        Cell::coloured(state, colour),
        if volume.keep { "yes" } else { "" }.into(),
        volume.size.map(|size| size.to_string()).unwrap_or_default().into(),
        volume.platform.into(),
        volume.server.into(),
        volume.engine_id.into(),
        volume.cause.unwrap_or_default().into(),
    ]
}

fn orphan_row(orphan: Orphan) -> [Cell; 10] {
    let state = Cell::coloured("orphan", Some(Colour::Bad));
    let none = || Cell::from("");
    [
        none(),
        none(),
        none(),
        state,
        none(),
        none(),
        orphan.platform.into(),
        orphan.server.into(),
        orphan.engine_id.into(),
        none(),
    ]
}

//! `knot backup rm`: deletes files that a space has set aside, or ends the notice about newer work.

use clap::Args;
use knot_api::{Desired, OtherCopy, SetAside, Space, SpaceBackup, SpaceBackups, Volumes, routes};
use serde_json::json;

use super::POLL_INTERVAL;
use crate::{
    client::Client,
    context::Context,
    failure::Failure,
    progress::Progress,
    spaces::{Consent, Wait, agrees},
    text::clean,
};

/// The consequence of removing newer work.
const END_OF_NOTICE: &str =
    "This ends the notice about newer work in this backup, which can then expire";

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name or id of the space
    space: String,
    /// Id from `knot backup ls`; for a deleted space, the engine id of an archived volume
    id: String,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(
    context: &Context,
    client: &Client,
    options: Remove,
) -> Result<(), Failure> {
    let Remove { space, id, consent, wait } = options;
    let list = routes::LIST_BACKUPS.at([&space]);
    // A deleted space has no list.
    let rows = match client.get::<SpaceBackups>(&list).await {
        Err(failure) if failure.has_code("not_found") => {
            if !is_archived(client, &id).await? {
                return Err(failure);
            }
            None
        }
        response => Some(response?.value.backups),
    };
    let mut removable =
        rows.iter().flatten().filter(|one| one.set_aside.is_some() || one.newer_work);
    let row = removable.find(|one| one.id.starts_with(&id));
    let set = row.and_then(|row| row.set_aside.as_ref());
    let result = |state: &str| json!({ "id": id, "state": state });
    let consequence = match (&rows, row) {
        (None, _) => format!("This permanently deletes the archived volume {id}"),
        (_, Some(row)) => loss(row),
        (_, None) => {
            let found: Space = client.get(&routes::GET_SPACE.at([&space])).await?.value;
            loss_of_copy(&found.other_copies, &space, &id)?
        }
    };
    if !agrees(context, &consent, &result("kept"), clean(&consequence) + "\n").await? {
        return Ok(());
    }
    let is_held = set.is_some_and(SetAside::is_unused)
        && client.get::<Space>(&routes::GET_SPACE.at([&space])).await?.value.desired
            == Desired::Running;
    client.delete(&routes::DELETE_BACKUP.at([&space, &id])).await?;
    let (name, shown) = (clean(&space), clean(&id));
    if row.is_some_and(|row| row.set_aside.is_none()) {
        let text = format!("The notice about {shown} has ended; the backup expires by itself\n");
        return context.output.show(&result("dismissed"), |_| text);
    }
    let Some(limit) = wait.limit().filter(|_| !is_held && (rows.is_none() || set.is_some())) else {
        let held = format!("; they can stay until {name} stops: `knot space stop {name}`");
        let held = if is_held { held.as_str() } else { "" };
        let text = format!("Request accepted; the files of {shown} will be deleted{held}\n");
        return context.output.show(&result("deleting"), |_| text);
    };
    let progress = Progress::new(&space, context.shows_progress());
    loop {
        let remains = match set {
            Some(set) => {
                let deleting = client.get::<SpaceBackups>(&list).await?.value.deleting;
                set.volumes.iter().any(|one| deleting.contains(&one.engine_id))
            }
            None => is_archived(client, &id).await?,
        };
        if !remains {
            break;
        }
        if progress.elapsed() > limit {
            return Err(Failure::timed_out(format!(
                "the files of {shown} are still there: their server deletes them once it is up, and {name} has released them"
            )));
        }
        progress.report("waiting for the server that has the files");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drop(progress);
    context.output.show(&result("gone"), |_| format!("Deleted the files of {shown}\n"))
}

/// Returns whether the list of volumes has an archive with this id on its engine.
async fn is_archived(client: &Client, id: &str) -> Result<bool, Failure> {
    let all: Volumes = client.get(&routes::LIST_VOLUMES.at([])).await?.value;
    Ok(all.volumes.iter().any(|one| one.engine_id == id && one.state == "archived"))
}

/// Like [`loss`], for an id without a row. Fails unless it names another copy, whose files may not be listed yet.
fn loss_of_copy(copies: &[OtherCopy], space: &str, id: &str) -> Result<String, Failure> {
    match copies.iter().find(|copy| copy.id.starts_with(id)) {
        Some(copy) if copy.backup.is_some() => Ok(END_OF_NOTICE.to_owned()),
        Some(copy) => {
            Ok(format!("This permanently deletes the files of the copy on {}", copy.server))
        }
        None => {
            let detail = format!(
                "cannot delete `{id}`: `knot backup ls {space}` shows you no set or newer work with this id, and \
                 backups expire by themselves"
            );
            Err(Failure::with_status(404, "not_found", "Not Found", &detail))
        }
    }
}

/// Returns what the removal of a row gives up.
fn loss(row: &SpaceBackup) -> String {
    let Some(set) = &row.set_aside else { return END_OF_NOTICE.to_owned() };
    let (names, size, server) =
        (set.names(), row.size_label(), row.keeper.as_deref().unwrap_or_default());
    format!("This permanently deletes {names} on {server} (reason: {}, size: {size})", row.reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_without_a_row_announces_a_deletion_only_if_it_names_a_copy() {
        let copies = [OtherCopy {
            id: "7c1e09b4".to_owned(),
            server: "beta".to_owned(),
            ..OtherCopy::default()
        }];
        assert!(loss_of_copy(&copies, "app", "7c1e").unwrap().ends_with("the copy on beta"));
        assert!(loss_of_copy(&copies, "app", "5307").unwrap_err().has_code("not_found"));
    }
}

//! `knot volume reattach --to`: reattaches an unused volume, and checks where its files are after the restart.

use std::time::Duration;

use knot_api::{ReattachVolumeTo, Space, Volume, Volumes, routes};
use tokio::time::{Instant, sleep};

use crate::{
    client::{ApiResponse, Body, Client},
    context::Context,
    failure::Failure,
    progress::Progress,
    wait::{self, Expectation, Goal},
};

/// How long to wait for the restart of a space whose repository is not being set up.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long after a restart a server may still list the volumes as they were before it.
const MAX_LAG: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reattaches an unused volume, and returns it with the outcome. If its space is `running`, waits for the restart.
pub(super) async fn reattach(
    context: &Context,
    client: &Client,
    name: &str,
    to: &str,
    running: Option<String>,
) -> Result<(ApiResponse<Volume>, String), Failure> {
    let before = match running {
        Some(space) => Some((read_space(client, &space).await?, list(client).await?)),
        None => None,
    };
    let mut request = ReattachVolumeTo::default();
    to.clone_into(&mut request.to);
    let response: ApiResponse<Volume> =
        client.send(&routes::REATTACH_VOLUME_TO.at([name]), Body::Json(&request)).await?;
    let to = to.rsplit_once(':').map_or(to, |(_, to)| to);
    let Some((space, earlier)) = before else {
        let outcome = format!("will be reattached if the space still uses {to} at its next start");
        return Ok((response, outcome));
    };
    let progress = Progress::new(&space.name, context.shows_progress());
    let expectation = Expectation::new(Goal::Restarted, Some(&space)).patient();
    let accepted = read_space(client, &space.id).await?;
    wait::outcome(client, &expectation, &accepted, RESTART_TIMEOUT, &progress).await?;
    let deadline = Instant::now() + MAX_LAG;
    loop {
        let now = list(client).await?;
        match outcome(&response.value, to, &earlier, &now) {
            Ok(outcome) => return Ok((response, outcome)),
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Err(why) => {
                let (name, space) = (&response.value.name, read_space(client, &space.id).await?);
                // Only the home knows which volume has the role of the former one.
                let key = format!(":{name} ");
                let notice = space.notices.iter().find(|one| one.message.contains(&key));
                let advice = notice.map_or("check `knot volume ls`", |one| one.message.as_str());
                return Err(Failure::operation(format!(
                    "{} has restarted, but {name} was not reattached: {why}; {advice}",
                    space.name
                )));
            }
        }
    }
}

async fn read_space(client: &Client, key: &str) -> Result<Space, Failure> {
    Ok(client.get::<Space>(&routes::GET_SPACE.at([key])).await?.value)
}

async fn list(client: &Client) -> Result<Vec<Volume>, Failure> {
    Ok(client.get::<Volumes>(&routes::LIST_VOLUMES.at([])).await?.value.volumes)
}

/// Compares the volumes before and after a restart. Fails with the cause unless `to` has the files of `source`.
fn outcome(source: &Volume, to: &str, before: &[Volume], now: &[Volume]) -> Result<String, String> {
    let is_own = |one: &&Volume| one.space_id == source.space_id && one.state == "present";
    let used = |name: &str| now.iter().filter(is_own).find(|one| one.name == name && !one.unused);
    // The files of a volume that has only an archive are in a row of their own.
    let rows = before.iter().filter(|one| one.id == source.id && source.engine_id.is_empty());
    let ids = Vec::from_iter(rows.chain([source]).map(|one| &one.engine_id));
    match used(to) {
        Some(target) if ids.contains(&&target.engine_id) => {}
        None => return Err(format!("the space no longer uses the volume {to}")),
        Some(_) if used(&source.name).is_some() => return Err("the space uses it again".to_owned()),
        Some(_) => return Err(format!("{to} has other files")),
    }
    let replaced = before.iter().filter(is_own).find(|one| one.name == to);
    let has_them = |one: &&Volume| replaced.is_some_and(|old| old.engine_id == one.engine_id);
    let aside = now.iter().filter(is_own).filter(|one| one.unused).find(has_them);
    let aside = aside.map(|one| format!("; {} has the replaced files", one.name));
    Ok(format!("is reattached, and its space has restarted{}", aside.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn volume(name: &str, engine_id: &str, unused: bool) -> Volume {
        let fields = json!({
            "id": name, "name": name, "space": "dev", "space_id": "1", "path": "", "platform": "docker",
            "state": "present", "engine_id": engine_id, "server": "alpha", "unused": unused,
        });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_volume_is_reattached_only_if_the_target_has_its_files() {
        let before = [volume("old", "a", true), volume("db", "b", false)];
        let check = |now: &[Volume]| outcome(&before[0], "db", &before, now);
        let done = volume("db", "a", false);
        let kept = check(&[done.clone(), volume("db-old-1", "b", true)]).unwrap();
        assert!(kept.ends_with("; db-old-1 has the replaced files"), "{kept}");
        assert!(
            outcome(&volume("old", "", false), "db", &before, std::slice::from_ref(&done)).is_ok()
        );
        // An empty volume is being deleted.
        assert!(check(&[done, volume("db-old-1", "b", false)]).unwrap().ends_with("has restarted"));

        let renamed = [before[0].clone(), volume("db", "b", true), volume("pg", "c", false)];
        assert_eq!(check(&renamed).unwrap_err(), "the space no longer uses the volume db");
        let declared = [volume("old", "a", false), before[1].clone()];
        assert_eq!(check(&declared).unwrap_err(), "the space uses it again");
        assert_eq!(check(&before).unwrap_err(), "db has other files");
    }
}

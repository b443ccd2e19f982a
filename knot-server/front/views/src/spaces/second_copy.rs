//! The place of a space's files, in addition to its home.
//!
//! Lists and events leave this out, because it changes with each backup.

use knot_api::SpaceFiles;
use knot_backups::keepers::keeper_of;
use knot_core::{
    clock::Timestamp,
    model::{Source, Space},
    replica::Doc,
};
use knot_facts::backups::{SecondCopy, second_copy};
use knot_server_rules::spaces::continuation::age;
use knot_server_state::app::{App, cluster::server_name};

/// Returns where the files of a space are; `None` if it has none that outlast a stop.
pub fn show(app: &App, space: &Doc<Space>) -> Option<SpaceFiles> {
    let home = server_name(app, space.placement.server);
    let also = |place: &str, time: Timestamp| {
        let message = format!("on {home}; also {place}, {} old", age(time, Timestamp::now()));
        (message, Some(time.to_string()))
    };
    let mut files = SpaceFiles::default();
    match second_copy(&app.replica, space) {
        SecondCopy::NoFiles => return None,
        SecondCopy::InStore(snapshot) => {
            (files.message, files.time) = also("in the backup store", snapshot.time);
            files.in_store = true;
        }
        SecondCopy::Kept { keeper, files_time, shares_engine, flaw, .. } => {
            let keeper = server_name(app, keeper);
            (files.message, files.time) = also(&format!("on {keeper}"), files_time);
            (files.keeper, files.is_problem) = (Some(keeper), flaw.is_some());
            let shared = shares_engine.then(|| "both servers use the same engine".to_owned());
            files.reason = flaw.or(shared);
            files.message.extend(files.reason.as_ref().map(|why| format!("; {why}")));
        }
        SecondCopy::Only(why) => {
            // Until a restore has ended, it is the home that lacks the files.
            let holder = match space.pending_fill() {
                Some(Source::Snapshot(source)) => keeper_of(source),
                _ => None,
            };
            let holder = server_name(app, holder.unwrap_or(space.placement.server));
            files.message = format!("only on {holder}: {why}");
            files.message.extend(why.remedy().map(|remedy| format!("; {remedy}")));
            (files.reason, files.is_problem) = (Some(why.to_string()), why.is_problem());
        }
    }
    Some(files)
}

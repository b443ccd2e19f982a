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
use knot_facts::backups::{SecondCopy, Standing, awaited_homes, standing};
use knot_server_rules::spaces::continuation::age;
use knot_server_state::app::{App, cluster::server_name};

/// Returns where the files of a space are; `None` if it has none that outlast a stop, here or on an old home.
pub fn show(app: &App, space: &Doc<Space>) -> Option<SpaceFiles> {
    let Standing { copy, files_time, shortfall, unsaved_archives, .. } =
        standing(&app.replica, space);
    let mut files = SpaceFiles {
        time: files_time.map(|time| time.to_string()),
        is_problem: unsaved_archives.is_some()
            || shortfall.as_ref().is_some_and(|one| one.is_problem),
        reason: shortfall.map(|one| one.why),
        ..SpaceFiles::default()
    };
    let archives = unsaved_archives.as_ref().filter(|why| files.reason.as_ref() != Some(*why));
    let archives = archives.map(|why| format!("; {why}"));
    files.unsaved_archives = unsaved_archives;
    let homes = awaited_homes(&app.replica, space.id()).into_iter();
    let homes = Vec::from_iter(homes.map(|server| server_name(app, server))).join(" and ");
    files.awaited_work = (!homes.is_empty()).then(|| {
        format!("{homes} may have newer work: the files from before the recovery have no final backup yet")
    });
    let place = match copy {
        SecondCopy::NoFiles => {
            files.message = format!("none yet; {}", files.awaited_work.as_ref()?);
            return Some(files);
        }
        SecondCopy::InStore(_) => {
            files.in_store = true;
            "in the backup store".to_owned()
        }
        SecondCopy::Kept { keeper, shares_engine, .. } => {
            let shared = shares_engine.then(|| "both servers use the same engine".to_owned());
            files.reason = files.reason.take().or(shared);
            format!("on {}", files.keeper.insert(server_name(app, keeper)))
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
            files.message.extend(archives);
            return Some(files);
        }
    };
    files.message = format!("on {}; also {place}", server_name(app, space.placement.server));
    files.message.extend(files_time.map(|time| format!(", {} old", age(time, Timestamp::now()))));
    files.message.extend(files.reason.as_ref().map(|why| format!("; {why}")));
    files.message.extend(archives);
    Some(files)
}

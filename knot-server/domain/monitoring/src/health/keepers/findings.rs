//! Finds spaces with one copy, keepers that are full or fail, and failed drills of keepers.

use std::collections::{BTreeMap, BTreeSet};

use knot_api::{counted, size};
use knot_backups::{
    cuts::status::Published as _,
    keepers::{self, Mode},
};
use knot_core::{
    clock::Timestamp,
    id::ServerId,
    model::{Outage, Space},
    replica::Replica,
};
use knot_reconciler::backups::{SecondCopy, second_copy, troubles};

use super::finding::some_of;
use crate::keepers::{drills::Report, full_name};

/// The remedy for a cause that has none of its own.
const RETRIES: &str = "remove the cause; the home then copies the files by itself";

fn problem(key: String, what: String, effect: &str, remedy: &str) -> Outage {
    // A cause can quote the output of a program in a space, and `doctor` prints it to a terminal.
    let [what, effect, remedy] =
        [what.as_str(), effect, remedy].map(|text| text.replace(char::is_control, " "));
    Outage { key, what, effect, remedy, is_warning: false }
}

/// Returns what is wrong with a server as a keeper, and with its drills. `prefix` begins the keys.
pub(super) fn of_server(
    replica: &Replica,
    server: ServerId,
    name: &str,
    prefix: &str,
) -> Vec<Outage> {
    let mut found = Vec::new();
    if keepers::mode(replica) != Mode::On {
        return found;
    }
    let status = keepers::status(replica, server).unwrap_or_default();
    let effect = "Spaces keep working, and other servers take their copies if they can.";
    if let Some(failure) = &status.failure {
        let what = format!("{name} cannot keep copies of spaces: {failure}.");
        let remedy = "Check its disk, and the directory `kept` in its data directory.";
        found.push(problem(format!("{prefix}keeper"), what, effect, remedy));
    } else if status.is_full {
        let what = format!("{name} is full as a keeper, with {} of copies.", size(status.bytes));
        let remedy = "Free disk space there, change the section `[keeper]` of its knot.toml, or add a server.";
        let outage = problem(format!("{prefix}keeper-full"), what, effect, remedy);
        found.push(Outage { is_warning: true, ..outage });
    }
    let report: Report = replica.record(Report::SUBJECT, server).unwrap_or_default();
    if let Some(names) = report.failure(replica) {
        found.push(problem(
            format!("{prefix}keeper-drill"),
            format!("The last drill on {name} could not restore {names}."),
            "If the home were lost now, these spaces could not continue with their files.",
            "The home replaces damaged copies, and tests them again; its log has the details. Check \
             the keeper's disk. To test at once, run `knot-server drill`.",
        ));
    } else if report.is_stale(Timestamp::now()) {
        found.push(problem(
            format!("{prefix}keeper-drill-stale"),
            format!("{name} has not completed a drill of keepers for three days."),
            "A damaged copy of its spaces could go unnoticed.",
            "Run `knot-server drill`.",
        ));
    }
    found
}

/// Returns the problems of spaces, one for each cause. A first copy and an admin's choice are none.
pub(super) fn of_spaces(replica: &Replica) -> Vec<Outage> {
    if keepers::mode(replica) != Mode::On {
        return Vec::new();
    }
    let troubles = troubles(replica, Timestamp::now()).into_iter();
    let mut flawed: BTreeMap<_, _> = troubles.map(|one| (one.space, (one.name, one.why))).collect();
    let mut causes = BTreeMap::new();
    for space in replica.list::<Space>() {
        match second_copy(replica, &space) {
            SecondCopy::Only(why) if why.is_problem() => {
                flawed.remove(&space.id());
                let name = full_name(replica, &space);
                let first = || (format!("{name}: {why}"), why.remedy(), BTreeSet::new());
                let (_, _, names) = causes.entry(why.code()).or_insert_with(first);
                names.insert(name);
            }
            SecondCopy::Kept { flaw: Some(why), .. } => {
                flawed.insert(space.id(), (full_name(replica, &space), why));
            }
            _ => {}
        }
    }
    let single = causes.into_iter().map(|(code, (cause, remedy, names))| {
        let count = counted(names.len(), "space");
        problem(
            format!("keepers/one-copy/{code}"),
            format!("There is only one copy of {count}: {}.", some_of(&names)),
            &format!("A lost disk would lose these files. The cause for {cause}."),
            &format!(
                "To get a second copy, {}. `knot keepers` lists the spaces.",
                remedy.unwrap_or(RETRIES)
            ),
        )
    });
    let outdated = flawed.values().next().map(|(name, why)| {
        let names = flawed.values().map(|(name, _)| name.clone()).collect();
        problem(
            "keepers/outdated".to_owned(),
            format!("Copies on keepers are outdated or incomplete: {}.", some_of(&names)),
            &format!(
                "A lost disk would cost more than the latest work. The cause for {name}: {why}."
            ),
            "Remove the cause; the home tries again by itself.",
        )
    });
    single.chain(outdated).collect()
}

//! Keeps log filters working that name a module by its path in an earlier release.

/// Crates, each with the modules that it has taken over from `knot_server` since release 3b5c137.
const MODULES: [(&str, &str); 6] = [
    ("knot_server_handlers", "api scim"),
    ("knot_server_http", "html http ports"),
    ("knot_server_monitoring", "activity backups health metrics notifications outbound telemetry"),
    ("knot_server_operations", "config control data https recovery systemd"),
    ("knot_server_rules", "accounts cluster merge secrets spaces templates undo"),
    ("knot_server_state", "access app auth lag names problem"),
];
/// Targets of that release that have become whole crates.
const CRATES: [(&str, &str); 5] = [
    ("knot_server::api", "knot_server_views"),
    ("knot_server::pages", "knot_server_pages"),
    ("knot_server::ssh", "knot_server_ssh"),
    ("knot_spaces", "knot_reconciler"),
    ("knot_spaces::drivers", "knot_drivers"),
];
/// The directories of `knot_reconciler`, each with the logging modules that were at its top in release 0.3.0.
const GROUPED: [(&str, &str); 4] = [
    ("context", "engines helpers logs usage"),
    ("files", "volumes"),
    ("life", "desired_changes protections survey transfer trials worker"),
    ("setup", "editor_copies"),
];
/// The logging modules of `knot_reconciler` in that release that now have another name.
const RENAMED: [(&str, &str); 7] = [
    ("images", "context::own_images"),
    ("masks", "context::given_secrets"),
    ("stored::measure", "files::measure"),
    ("transfer::copy", "life::transfer::moving"),
    ("transfer::images", "images"),
    ("transfer::original", "life::transfer::copy"),
    ("workspace", "setup"),
];

/// A former target, and the target that has replaced it.
type Move = (String, String);

/// Returns a filter with further directives for today's targets. A filter's own directives take precedence.
pub(super) fn translate(filter: &str) -> String {
    let mut later = moves_of_reconciler();
    // The code for channels has kept the names of its modules.
    later.push(("knot_server_ssh".to_owned(), "knot_ssh".to_owned()));
    follow(&follow(filter, &moves_between_crates()), &later)
}

/// Adds the directives for one step from former targets to newer ones.
fn follow(filter: &str, moves: &[Move]) -> String {
    let mut directives: Vec<_> = filter.split(',').map(split).collect();
    // Of two directives for one target, the later one counts. It must be the one that was more specific.
    directives.sort_by_key(|(target, _)| target.len());
    let mut added = Vec::new();
    for (target, rest) in directives {
        // A module may have moved to another place than its parent.
        let above = moves.iter().filter(|(former, _)| target.starts_with(former));
        let nearest = above.map(|(former, _)| former).max_by_key(|former| former.len());
        for (former, today) in moves {
            if let Some(below) = target.strip_prefix(former).filter(|_| nearest == Some(former)) {
                added.push(format!("{today}{below}{rest}"));
            } else if former.starts_with(target) && !today.starts_with(target) {
                added.push(format!("{today}{rest}"));
            }
        }
    }
    added.push(filter.to_owned());
    added.join(",")
}

/// Splits a directive after its target.
fn split(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
}

fn moves_between_crates() -> Vec<Move> {
    let modules = MODULES.into_iter().flat_map(|(today, modules)| {
        modules
            .split(' ')
            .map(move |one| (format!("knot_server::{one}"), format!("{today}::{one}")))
    });
    modules.chain(CRATES.map(|(former, today)| (former.to_owned(), today.to_owned()))).collect()
}

fn moves_of_reconciler() -> Vec<Move> {
    let path = |module: &str| format!("knot_reconciler::{module}");
    // The facts have kept the names of their modules.
    let mut moves = vec![("knot_reconciler".to_owned(), "knot_facts".to_owned())];
    for (directory, modules) in GROUPED {
        let grouped = |one: &str| (path(one), path(&format!("{directory}::{one}")));
        moves.extend(modules.split(' ').map(grouped));
    }
    moves.extend(RENAMED.map(|(former, today)| (path(former), path(today))));
    moves
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled, subscriber::with_default};
    use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _};

    use super::translate;

    /// Returns which of Docker's driver, the worker, SSH and the API log at the level `debug`.
    fn detailed(filter: &str) -> [bool; 4] {
        let filter = EnvFilter::try_new(translate(filter)).unwrap();
        with_default(tracing_subscriber::registry().with(filter), || {
            [
                enabled!(target: "knot_drivers::docker::start", Level::DEBUG),
                enabled!(target: "knot_reconciler::life::worker", Level::DEBUG),
                enabled!(target: "knot_ssh::handler", Level::DEBUG),
                enabled!(target: "knot_server_handlers::api::exec", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn a_filter_selects_the_same_code_as_before() {
        for (filter, expected) in [
            ("info", [false; 4]),
            ("debug", [true; 4]),
            ("knot_spaces", [true, true, false, false]),
            ("knot_server=debug,info", [false, false, true, true]),
            ("knot_server::ssh::handler=debug", [false, false, true, false]),
            ("knot_server::api=debug,knot_spaces::worker=trace", [false, true, false, true]),
            ("knot_spaces::drivers::docker=warn,knot_spaces=debug", [false, true, false, false]),
            ("debug,knot_server::ssh=off,knot_spaces::drivers=info", [false, true, false, true]),
            ("knot_drivers=debug", [true, false, false, false]),
        ] {
            assert_eq!(detailed(filter), expected, "{filter}");
        }
    }

    /// Returns which of the secrets, a move, a copy, the images of keepers and the set-up log at the level `debug`.
    fn detailed_in_home(filter: &str) -> [bool; 5] {
        let filter = EnvFilter::try_new(translate(filter)).unwrap();
        with_default(tracing_subscriber::registry().with(filter), || {
            [
                enabled!(target: "knot_facts::secrets::requests", Level::DEBUG),
                enabled!(target: "knot_reconciler::life::transfer::moving", Level::DEBUG),
                enabled!(target: "knot_reconciler::life::transfer::copy", Level::DEBUG),
                enabled!(target: "knot_reconciler::images::keep", Level::DEBUG),
                enabled!(target: "knot_reconciler::setup::systems::dormant", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn a_filter_selects_the_same_parts_of_the_reconciler_as_before() {
        for (filter, expected) in [
            ("info", [false; 5]),
            ("knot_spaces=debug", [true; 5]),
            ("knot_reconciler=debug", [true; 5]),
            ("knot_spaces::secrets=debug", [true, false, false, false, false]),
            ("knot_reconciler::transfer=debug", [false, true, true, true, false]),
            ("knot_reconciler::transfer::copy=debug", [false, true, false, false, false]),
            ("knot_spaces::transfer::original=debug", [false, false, true, false, false]),
            ("knot_reconciler::workspace::systems=debug", [false, false, false, false, true]),
            ("knot_reconciler::transfer=off,knot_spaces=debug", [true, false, false, false, true]),
            ("knot_reconciler=debug,knot_facts=info", [false, true, true, true, true]),
            ("knot_reconciler::life=debug", [false, true, true, false, false]),
        ] {
            assert_eq!(detailed_in_home(filter), expected, "{filter}");
        }
    }
}

//! Keeps log filters working that name a module by the crate that it was in until release 3b5c137.

/// Crates, each with the modules that it has taken over from `knot_server`.
const MODULES: [(&str, &str); 6] = [
    ("knot_server_handlers", "api scim"),
    ("knot_server_http", "html http ports"),
    ("knot_server_monitoring", "activity backups health metrics notifications outbound telemetry"),
    ("knot_server_operations", "config control data https recovery systemd"),
    ("knot_server_rules", "accounts cluster merge secrets spaces templates undo"),
    ("knot_server_state", "access app auth lag names problem"),
];
/// Former targets that have become whole crates.
const CRATES: [(&str, &str); 5] = [
    ("knot_server::api", "knot_server_views"),
    ("knot_server::pages", "knot_server_pages"),
    ("knot_server::ssh", "knot_server_ssh"),
    ("knot_spaces", "knot_reconciler"),
    ("knot_spaces::drivers", "knot_drivers"),
];

/// Returns a filter with further directives for today's targets. A filter's own directives take precedence.
pub(super) fn translate(filter: &str) -> String {
    let mut directives: Vec<_> = filter.split(',').map(split).collect();
    // Of two directives for one target, the later one counts. It must be the one that was more specific.
    directives.sort_by_key(|(target, _)| target.len());
    let mut added = Vec::new();
    for (target, rest) in directives {
        for (former, today) in moved() {
            if let Some(below) = target.strip_prefix(&former) {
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

/// Returns each former target with today's.
fn moved() -> impl Iterator<Item = (String, String)> {
    let modules = MODULES.into_iter().flat_map(|(today, modules)| {
        modules
            .split(' ')
            .map(move |one| (format!("knot_server::{one}"), format!("{today}::{one}")))
    });
    modules.chain(CRATES.map(|(former, today)| (former.to_owned(), today.to_owned())))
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
                enabled!(target: "knot_reconciler::worker", Level::DEBUG),
                enabled!(target: "knot_server_ssh::handler", Level::DEBUG),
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
}

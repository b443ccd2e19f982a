//! Every route that changes something has a step, or a reason why it has none.

use super::story::Action;
use crate::accounts::routes::Route;

/// The routes without a step, by reason. A path that ends in `*` stands for all that begin with it.
const WITHOUT_STEP: [(&str, &[&str]); 11] = [
    (
        "the stage sends it, at the start or within another step",
        &[
            "POST /groups",
            "POST /users",
            "POST /users/{user}/undelete",
            "PUT /roles/{role}",
            "DELETE /servers/{server}",
        ],
    ),
    (
        "it concerns a deleted user, who has no right and no space left: `accounts::erasure` tests it",
        &["POST /users/{user}/erase"],
    ),
    (
        "it gives up the files of a deleted space: the simulator and `availability::full_disk` test it",
        &["POST /spaces/{space}/discard"],
    ),
    ("it changes nothing", &["POST /template-checks", "POST /channels/{channel}/test"]),
    (
        "it gives a known user another credential, or ends one: `accounts` tests each kind",
        &[
            "POST /sign-in*",
            "POST /sign-out",
            "POST /invitations/accept",
            "POST /me/command-codes",
            "POST /me/keys",
            "DELETE /me/keys/{key}",
            "POST /me/passkeys",
            "DELETE /me/passkeys/{id}",
            "POST /me/password",
            "PUT /me/second-factor",
            "POST /me/second-factor/*",
            "DELETE /me/sessions/{id}",
            "POST /me/sign-out-everywhere",
            "POST /me/tokens",
            "DELETE /users/{user}/*",
            "POST /users/{user}/sign-out",
            "PUT /roles/{role}/second-factor",
            "POST /authorities",
            "DELETE /authorities/{fingerprint}",
            "POST /providers*",
            "PUT /providers/*",
            "PATCH /providers/{provider}",
            "DELETE /providers/*",
        ],
    ),
    (
        "it reaches the same state as the steps for roles, groups, templates or recoveries",
        &[
            "DELETE /roles/{role}",
            "DELETE /groups/{group}",
            "PUT /groups/{group}/roles/{role}",
            "DELETE /groups/{group}/roles/{role}",
            "POST /templates",
            "PATCH /templates/{template}",
            "POST /templates/{template}/revert",
            "POST /templates/{template}/resolve",
            "DELETE /variables/{variable}",
            "POST /servers/{server}/recover",
        ],
    ),
    (
        "it can only keep spaces from being created or started",
        &[
            "PATCH /limits",
            "PATCH /groups/{group}/limits",
            "PATCH /users/{user}/limits",
            "PUT /templates/{template}/retired",
            "DELETE /templates/{template}",
            "POST /templates/{template}/undelete",
        ],
    ),
    (
        "it concerns neither the files nor the secrets of spaces",
        &[
            "POST /banner",
            "DELETE /banner",
            "PUT /channels/{channel}",
            "DELETE /channels/{channel}",
            "PUT /write-policy",
            "POST /spaces/{space}/postpone",
            "POST /spaces/{space}/resolve",
            "PATCH /spaces/{space}/terminals/{terminal}",
            "DELETE /spaces/{space}/terminals/{terminal}",
        ],
    ),
    (
        "it needs git, Nomad or a server in the space: `repositories`, `nomad` and `api` test it",
        &[
            "POST /spaces/{space}/services/{service}/restart",
            "PATCH /me",
            "POST /nodes/{node}/recover",
            "POST /editor",
            "PUT /editor",
            "DELETE /editor",
            "PUT /spaces/{space}/ports/{port}",
            "DELETE /spaces/{space}/ports/{port}",
            "PUT /spaces/{space}/ports/{port}/users/{user}",
            "DELETE /spaces/{space}/ports/{port}/users/{user}",
            "PUT /spaces/{space}/forwards/{port}",
            "DELETE /spaces/{space}/forwards/{port}",
        ],
    ),
    (
        "it changes the members or the backups of the cluster: `recovery` and `keepers` test it",
        &[
            "POST /servers/tokens",
            "DELETE /servers/tokens/{invitation}",
            "POST /backups",
            "POST /backups/drills",
            "POST /keepers/drills",
            "PATCH /backups/schedule",
        ],
    ),
    (
        "the model has one volume for each space, no parameters and no second copies: `recovery` and `three` test it",
        &[
            "POST /volumes",
            "DELETE /volumes/{volume}",
            "PATCH /volumes/{volume}",
            "POST /volumes/{volume}/*",
            "PUT /spaces/{space}/parameters",
            "DELETE /spaces/{space}/backups/{backup}",
        ],
    ),
];

fn matches(pattern: &str, route: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == route, |prefix| route.starts_with(prefix))
}

#[test]
fn every_route_that_changes_something_has_a_step_or_a_reason() {
    let mut routes = Vec::from_iter(Route::all().iter().map(Route::name));
    routes.retain(|route| !route.starts_with("GET "));
    let steps =
        Action::all().filter_map(Action::route).map(|(method, path)| format!("{method} {path}"));
    let steps = Vec::from_iter(steps);
    routes.retain(|route| !steps.contains(route));
    for pattern in WITHOUT_STEP.iter().flat_map(|(_, patterns)| *patterns) {
        let explained = routes.extract_if(.., |route| matches(pattern, route)).count();
        assert!(explained > 0, "{pattern} needs no reason");
    }
    assert!(routes.is_empty(), "give these a step in `story.rs`, or a reason here: {routes:#?}");
}

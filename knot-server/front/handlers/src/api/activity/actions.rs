//! The names of actions in the activity log, for each route that changes something or enters a space.

use std::{collections::BTreeMap, sync::LazyLock};

/// Routes, each with the name of its action. Programs use these names, so do not change them.
const ACTIONS: &[(&str, &str)] = &[
    ("POST /authorities", "add-authority"),
    ("DELETE /authorities/{fingerprint}", "remove-authority"),
    ("POST /banner", "notify"),
    ("DELETE /banner", "clear-banner"),
    ("PUT /channels/{channel}", "set-channel"),
    ("DELETE /channels/{channel}", "delete-channel"),
    ("POST /channels/{channel}/test", "test-channel"),
    ("POST /groups", "create-group"),
    ("DELETE /groups/{group}", "delete-group"),
    ("PATCH /groups/{group}/limits", "set-group-limits"),
    ("PUT /groups/{group}/members/{user}", "add-member"),
    ("DELETE /groups/{group}/members/{user}", "remove-member"),
    ("PUT /groups/{group}/roles/{role}", "give-role"),
    ("DELETE /groups/{group}/roles/{role}", "take-role"),
    ("POST /backups", "back-up-cluster"),
    ("POST /backups/drills", "request-drill"),
    ("PATCH /backups/schedule", "change-backups"),
    ("POST /editor", "add-editor"),
    ("PUT /editor", "add-editor"),
    ("DELETE /editor", "remove-editor"),
    ("PUT /host-policy/{access}", "allow-host-access"),
    ("DELETE /host-policy/{access}", "deny-host-access"),
    ("POST /invitations/accept", "choose-password"),
    ("PATCH /limits", "set-default-limits"),
    ("PATCH /me", "change-account"),
    ("POST /me/command-codes", "create-token"),
    ("POST /me/keys", "add-key"),
    ("DELETE /me/keys/{key}", "remove-key"),
    ("POST /me/passkeys", "add-passkey"),
    ("DELETE /me/passkeys/{id}", "remove-passkey"),
    ("POST /me/password", "change-password"),
    ("PUT /me/second-factor", "set-up-second-factor"),
    ("POST /me/second-factor/recovery-codes", "renew-recovery-codes"),
    ("POST /me/second-factor/remove", "remove-second-factor"),
    ("POST /me/secrets", "add-secret"),
    ("DELETE /me/secrets/{secret}", "delete-secret"),
    ("PATCH /me/secrets/{secret}", "change-secret"),
    ("DELETE /me/sessions/{id}", "end-session"),
    ("POST /me/sign-out-everywhere", "sign-out-everywhere"),
    ("POST /me/tokens", "create-token"),
    ("DELETE /me/tokens/{id}", "delete-token"),
    ("POST /providers", "add-provider"),
    ("DELETE /providers/{provider}", "delete-provider"),
    ("PATCH /providers/{provider}", "change-provider"),
    ("POST /providers/{provider}/tokens", "create-scim-token"),
    ("DELETE /providers/{provider}/tokens/{label}", "delete-scim-token"),
    ("POST /providers/{provider}/users", "create-user"),
    ("PUT /providers/{provider}/users/{user}", "link-user"),
    ("DELETE /providers/{provider}/users/{user}", "unlink-user"),
    ("PUT /roles/{role}", "set-role"),
    ("DELETE /roles/{role}", "delete-role"),
    ("PUT /roles/{role}/second-factor", "require-second-factor"),
    ("DELETE /servers/{server}", "remove-server"),
    ("POST /nodes/{node}/recover", "recover-node"),
    ("POST /servers/{server}/recover", "recover-spaces"),
    ("POST /servers/tokens", "invite-server"),
    ("POST /sign-in", "sign-in"),
    ("POST /sign-in/code", "sign-in"),
    ("POST /sign-in/command", "redeem-code"),
    ("POST /sign-in/passkey", "sign-in"),
    ("POST /sign-out", "sign-out"),
    ("POST /spaces", "create-space"),
    ("DELETE /spaces/{space}", "delete-space"),
    ("PATCH /spaces/{space}", "change-space"),
    ("POST /spaces/{space}/accept", "accept-space"),
    ("POST /spaces/{space}/backups", "request-backup"),
    ("GET /spaces/{space}/backups/{backup}/directory", "open-backup"),
    ("GET /spaces/{space}/backups/{backup}/file", "open-backup"),
    ("POST /spaces/{space}/backups/{backup}/restore", "restore-backup"),
    ("GET /spaces/{space}/connect", "connect-to-port"),
    ("DELETE /spaces/{space}/consent", "withdraw-consent"),
    ("PUT /spaces/{space}/consent", "give-consent"),
    ("GET /spaces/{space}/datagrams", "connect-to-port"),
    ("POST /spaces/{space}/decline", "decline-space"),
    ("POST /spaces/{space}/dismiss-copy", "dismiss-copy"),
    ("GET /spaces/{space}/exec", "run-command"),
    ("GET /spaces/{space}/files", "open-files"),
    ("DELETE /spaces/{space}/forwards/{port}", "remove-forward"),
    ("PUT /spaces/{space}/forwards/{port}", "set-forward"),
    ("POST /spaces/{space}/move", "move-space"),
    ("POST /spaces/{space}/resolve", "resolve-space"),
    ("PUT /spaces/{space}/parameters", "set-parameters"),
    ("DELETE /spaces/{space}/ports/{port}", "unshare-port"),
    ("PUT /spaces/{space}/ports/{port}", "share-port"),
    ("POST /spaces/{space}/extend", "extend-space"),
    ("POST /spaces/{space}/take-over", "take-over-space"),
    ("POST /spaces/{space}/postpone", "postpone-stop"),
    ("POST /spaces/{space}/rebuild", "rebuild-space"),
    ("POST /spaces/{space}/copy", "copy-space"),
    ("POST /spaces/{space}/recover", "recover-space"),
    ("POST /spaces/{space}/restart", "restart-space"),
    ("POST /spaces/{space}/restore-copy", "restore-copy"),
    ("POST /spaces/{space}/shares", "share-space"),
    ("POST /spaces/{space}/start", "start-space"),
    ("POST /spaces/{space}/stop", "stop-space"),
    ("DELETE /spaces/{space}/terminals/{terminal}", "end-terminal"),
    ("GET /spaces/{space}/terminals/{terminal}", "open-terminal"),
    ("PATCH /spaces/{space}/terminals/{terminal}", "rename-terminal"),
    ("POST /spaces/{space}/transfer", "offer-space"),
    ("DELETE /spaces/{space}/transfer/{user}", "withdraw-space"),
    ("POST /spaces/{space}/undelete", "undelete-space"),
    ("POST /spaces/{space}/unshare", "unshare-space"),
    ("POST /template-checks", "check-template"),
    ("POST /templates", "create-template"),
    ("PUT /templates", "apply-template"),
    ("PATCH /templates/{template}", "change-template"),
    ("POST /templates/{template}/resolve", "resolve-template"),
    ("DELETE /templates/{template}", "delete-template"),
    ("PUT /templates/{template}/outgoing/{host}", "allow-outgoing"),
    ("DELETE /templates/{template}/outgoing/{host}", "deny-outgoing"),
    ("PUT /templates/{template}/retired", "retire-template"),
    ("POST /templates/{template}/revert", "revert-template"),
    ("POST /templates/{template}/secrets", "add-deploy-key"),
    ("DELETE /templates/{template}/secrets/{secret}", "delete-deploy-key"),
    ("PATCH /templates/{template}/secrets/{secret}", "change-deploy-key"),
    ("POST /templates/{template}/undelete", "undelete-template"),
    ("POST /users", "create-user"),
    ("DELETE /users/{user}", "delete-user"),
    ("PATCH /users/{user}", "change-user"),
    ("POST /users/{user}/disable", "disable-user"),
    ("POST /users/{user}/enable", "enable-user"),
    ("POST /users/{user}/erase", "erase-user"),
    ("DELETE /users/{user}/keys/{fingerprint}", "remove-key"),
    ("DELETE /users/{user}/passkeys/{id}", "remove-passkey"),
    ("PATCH /users/{user}/limits", "set-user-limits"),
    ("POST /users/{user}/reset", "reset-user"),
    ("DELETE /users/{user}/sessions/{id}", "end-session"),
    ("POST /users/{user}/sign-out", "sign-out-everywhere"),
    ("DELETE /users/{user}/tokens/{id}", "delete-token"),
    ("POST /users/{user}/undelete", "undelete-user"),
    ("DELETE /variables/{variable}", "delete-variable"),
    ("PUT /variables/{variable}", "set-variable"),
    ("POST /volumes", "create-volume"),
    ("DELETE /volumes/{volume}", "delete-volume"),
    ("PATCH /volumes/{volume}", "change-volume"),
    ("POST /volumes/{volume}/attach", "attach-volume"),
    ("POST /volumes/{volume}/detach", "detach-volume"),
    ("POST /volumes/{volume}/discard", "discard-volume"),
    ("POST /volumes/{volume}/reattach", "reattach-volume"),
    ("PUT /write-policy", "set-write-policy"),
];

/// Changes by identity providers over SCIM, like [`ACTIONS`].
const PROVIDER_ACTIONS: &[(&str, &str)] = &[
    ("POST /scim/v2/Users", "create-user"),
    ("PUT /scim/v2/Users/{user}", "change-user"),
    ("PATCH /scim/v2/Users/{user}", "change-user"),
    ("DELETE /scim/v2/Users/{user}", "delete-user"),
    ("POST /scim/v2/Groups", "create-group"),
    ("PUT /scim/v2/Groups/{group}", "change-group"),
    ("PATCH /scim/v2/Groups/{group}", "change-group"),
    ("DELETE /scim/v2/Groups/{group}", "delete-group"),
];

/// The names of all actions, by method and route.
static NAMES: LazyLock<BTreeMap<(&str, &str), &str>> = LazyLock::new(|| {
    let all = ACTIONS.iter().chain(PROVIDER_ACTIONS);
    all.filter_map(|(route, name)| Some((route.split_once(' ')?, *name))).collect()
});

/// Returns the name of the action behind a route. Most pages and lists have none.
pub(super) fn find<'a>(method: &'a str, route: &'a str) -> Option<&'a str> {
    match (method, route) {
        ("GET", "/sign-in/link" | "/sign-in/callback") | ("POST", "/failover") => Some("sign-in"),
        ("GET", "/spaces/{space}/backups/{backup}") => Some("open-backup"),
        ("GET", "/ports/enter") => Some("open-port"),
        _ => NAMES.get(&(method, without_version(route))).copied(),
    }
}

/// Like [`find`], but returns the route itself if it has no name.
pub(super) fn name(method: &str, route: &str) -> String {
    find(method, route)
        .map_or_else(|| format!("{method} {}", without_version(route)), str::to_owned)
}

fn without_version(route: &str) -> &str {
    route.strip_prefix("/api/v1").unwrap_or(route)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_change_has_a_name_in_the_activity_log() {
        let description = serde_json::to_value(crate::api::openapi()).unwrap();
        let mut missing = BTreeSet::new();
        let mut unknown: BTreeSet<_> =
            ACTIONS.iter().map(|(route, _)| (*route).to_owned()).collect();
        for (path, methods) in description["paths"].as_object().unwrap() {
            let path = path.strip_prefix("/api/v1").unwrap();
            for method in ["get", "post", "put", "patch", "delete"] {
                let Some(operation) = methods.get(method) else { continue };
                // A deprecated route is logged as its replacement.
                if operation["deprecated"] == true {
                    continue;
                }
                let route = format!("{} {path}", method.to_uppercase());
                let enters = operation["responses"].get("101").is_some();
                if !unknown.remove(&route) && (method != "get" || enters) {
                    missing.insert(route);
                }
            }
        }
        assert!(missing.is_empty(), "name the actions of these routes in ACTIONS: {missing:?}");
        assert!(unknown.is_empty(), "remove these routes from ACTIONS: {unknown:?}");
    }
}

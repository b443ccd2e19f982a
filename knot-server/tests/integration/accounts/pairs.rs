//! Each kind of credential against each way to lose access, on one real server.

mod person;
mod site;

use std::fmt::Write as _;

use self::{Step::*, person::Person, site::Site};

/// Something that happens to a person. Requests are `METHOD PATH [BODY]`, with the placeholders of
/// [`Person::fill`].
#[derive(Clone, Copy)]
enum Step {
    /// An admin sends a request.
    Admin(&'static str),
    /// An admin sends a request that the server must refuse.
    Refused(&'static str),
    /// The provider sends a SCIM request.
    Scim(&'static str),
    /// The person's browser sends a request.
    Own(&'static str),
    /// The operator runs `knot-server admin`.
    Repair,
    /// The time to go back to is now, instead of before the first step.
    Mark,
    /// The cluster goes back in time.
    GoBack,
    /// The server is lost, and restored from its backups.
    Restore,
}

const DISABLE: Step = Admin("POST /users/<user>/disable {}");
const ENABLE: Step = Admin("POST /users/<user>/enable {}");
const DELETE: Step = Admin("DELETE /users/<user>");
const UNDELETE: Step = Admin("POST /users/<user>/undelete {}");
const RESET: Step = Admin("POST /users/<user>/reset {}");
const KEEPING_RESET: Step =
    Admin(r#"POST /users/<user>/reset {"keep_keys": true, "keep_second_factor": true}"#);
const UNLINK: Step = Admin("DELETE /providers/<name>/users/<user>");
const UNSHARE: Step = Admin(r#"POST /spaces/dev/unshare {"user": "<user>"}"#);
const DROP_PROVIDER: Step = Admin("DELETE /providers/<name>");
const DROP_SCIM_TOKEN: Step = Admin("DELETE /providers/<name>/tokens/sync");
const DROP_KEY: Step = Own("DELETE /me/keys/laptop");
const REQUIRE_FACTOR: Step = Admin(r#"PUT /roles/<name>/second-factor {"required": true}"#);
const DEACTIVATE: Step = Scim(r#"PATCH Users/<id> {"op": "replace", "value": {"active": false}}"#);
const ACTIVATE: Step = Scim(r#"PATCH Users/<id> {"op": "replace", "value": {"active": true}}"#);
const LEAVE_GROUP: Step =
    Scim(r#"PATCH Groups/<group> {"op": "remove", "path": "members[value eq \"<id>\"]"}"#);
const NEW_PASSWORD: Step =
    Own(r#"POST /me/password {"current": "<password>", "new": "new horse battery"}"#);
const NEW_CODES: Step = Own(r#"POST /me/second-factor/recovery-codes {"code": "<code>"}"#);
const EXPIRE_KEY: Step = Own(r#"POST /me/keys {"key": "<key>", "expires": "2020-01-01T00:00Z"}"#);

/// The access of each credential after the steps: `+` it reaches a shared space, `o` it only signs
/// in, `-` it is refused. The columns are:
///
/// 1. password with a code, password with a recovery code, passkey, sign-in at the provider;
/// 2. password link, link of the operator;
/// 3. session, port ticket, port cookie;
/// 4. API token, SSH key, SSH certificate;
/// 5. the provider's SCIM token.
const TABLE: &[(&str, &[Step])] = &[
    ("++++ ++ +++ +++ +", &[]),
    ("---- -- --- --- +", &[DISABLE]),
    ("++++ +- --- +++ +", &[DISABLE, ENABLE]),
    ("---- -- --- --- +", &[DISABLE, ACTIVATE, GoBack]),
    ("---- -- --- --- +", &[DELETE]),
    ("---- -- --- --- +", &[DELETE, GoBack]),
    ("++-+ -- --- -++ +", &[DELETE, UNDELETE, ENABLE]),
    ("---- -- --- --- +", &[DELETE, UNDELETE, ENABLE, DEACTIVATE]),
    ("oo-o -- --- -oo +", &[DELETE, UNDELETE, ENABLE, LEAVE_GROUP]),
    ("---- -- --- --- +", &[Scim("DELETE Users/<id>")]),
    ("---- -- --- --- +", &[DEACTIVATE, Refused("POST /users/<user>/enable {}")]),
    ("++++ +- --- +++ +", &[DEACTIVATE, Mark, ACTIVATE, GoBack]),
    ("++++ +- --- +++ -", &[DEACTIVATE, DROP_SCIM_TOKEN, ENABLE]),
    ("+++- +- --- +++ -", &[DEACTIVATE, DROP_PROVIDER, ENABLE, GoBack]),
    ("ooo- oo o-o ooo +", &[UNLINK, GoBack]),
    ("oooo oo o-o ooo +", &[LEAVE_GROUP, GoBack]),
    ("oooo oo o-o ooo +", &[Admin("DELETE /groups/<name>"), GoBack]),
    ("oooo oo o-o ooo +", &[Admin("DELETE /groups/<name>/roles/<name>"), GoBack]),
    ("oooo oo o-o ooo +", &[Admin("DELETE /roles/<name>"), GoBack]),
    ("oooo oo o-o ooo +", &[UNSHARE, GoBack]),
    ("++++ o+ +++ ++o +", &[REQUIRE_FACTOR, GoBack]),
    ("---o -- --- --o +", &[RESET, GoBack]),
    ("--oo -- --- -oo +", &[KEEPING_RESET]),
    ("--++ +- --- -++ +", &[NEW_PASSWORD]),
    ("---- -- --- --+ +", &[UNLINK, Repair]),
    ("++++ +- --- +++ +", &[Admin("POST /users/<user>/sign-out {}"), GoBack]),
    ("++++ ++ --- +++ +", &[Own("POST /sign-out"), GoBack]),
    ("+-++ ++ +++ -++ +", &[NEW_CODES, Own("DELETE /me/tokens/<token>"), GoBack]),
    ("++-+ ++ +++ +-+ +", &[Own("DELETE /me/passkeys/<passkey>"), DROP_KEY, GoBack]),
    ("++++ ++ +++ +-- +", &[EXPIRE_KEY, Admin("DELETE /authorities/<name>"), GoBack]),
    ("++++ -- --- +-+ +", &[DROP_KEY, Restore]),
];

#[test]
#[ignore = "slow, often"]
fn every_credential_against_every_loss_of_access() {
    let Some(mut site) = Site::start() else { return };
    let mut differences = String::new();
    for (row, (expected, steps)) in TABLE.iter().enumerate() {
        let person = site.cluster.block_on(Person::create(&site, &format!("row-{row}")));
        site.play(&person, steps);
        let found = site.cluster.block_on(person.try_all(&site));
        if found != *expected {
            writeln!(differences, "row {row}: expected {expected}, found {found}").unwrap();
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

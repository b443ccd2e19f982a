//! The routes outside the API that have an action: some pages, and the changes over SCIM.

use super::{
    account::SIGN_IN,
    route::{
        Method::{self, Delete, Get, Patch, Post, Put},
        Need, Route,
    },
    spaces::DOWNLOAD_BACKUP_FILE,
    users::{CHANGE_USER, CREATE_GROUP, CREATE_USER, DELETE_GROUP, DELETE_USER},
};

/// Signs in with the code of a link.
pub const SIGN_IN_LINK: Route = sign_in(Get, "/sign-in/link");
/// Receives a user who returns from an identity provider.
pub const SIGN_IN_CALLBACK: Route = sign_in(Get, "/sign-in/callback");
/// Receives a browser whose server has failed.
pub const FAILOVER: Route = sign_in(Post, "/failover");
/// Shows the files of a backup.
pub const BACKUP_PAGE: Route =
    Route::new(Get, "/spaces/{space}/backups/{backup}").logged_as(DOWNLOAD_BACKUP_FILE.route);
/// Admits a browser to a port of a space.
pub const ENTER_PORT: Route = Route::new(Get, "/ports/enter")
    .action("open-port", "open port {port} of space {space} of {owner}");

const REPLACE_GROUP: Route =
    Route::new(Put, "/scim/v2/Groups/{group}").action("change-group", "change group {group}");

pub(super) const ALL: &[Route] = &[
    SIGN_IN_LINK,
    SIGN_IN_CALLBACK,
    FAILOVER,
    BACKUP_PAGE,
    ENTER_PORT,
    // SCIM's standard fixes these paths, and its router derives them from the types of resources.
    Route::new(Post, "/scim/v2/Users").logged_as(CREATE_USER.route),
    Route::new(Put, "/scim/v2/Users/{user}").logged_as(CHANGE_USER.route),
    Route::new(Patch, "/scim/v2/Users/{user}").logged_as(CHANGE_USER.route),
    Route::new(Delete, "/scim/v2/Users/{user}").logged_as(DELETE_USER.route),
    Route::new(Post, "/scim/v2/Groups").logged_as(CREATE_GROUP.route),
    REPLACE_GROUP,
    Route::new(Patch, REPLACE_GROUP.path).logged_as(&REPLACE_GROUP),
    Route::new(Delete, REPLACE_GROUP.path).logged_as(DELETE_GROUP.route),
];

const fn sign_in(method: Method, path: &'static str) -> Route {
    Route::new(method, path).logged_as(SIGN_IN.route).needs(Need::Session)
}

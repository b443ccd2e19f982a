//! The rules for users, groups, roles, identity providers and sign-ins. The API, the pages and SCIM
//! share them.

pub(crate) mod attempts;
pub(crate) mod authenticator;
pub(crate) mod command_sign_in;
pub(crate) mod groups;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod manage_users;
pub(crate) mod own_rights;
pub(crate) mod passkeys;
pub(crate) mod passwords;
pub(crate) mod provider_accounts;
pub(crate) mod provider_links;
pub(crate) mod providers;
pub(crate) mod restriction;
pub(crate) mod roles;
pub(crate) mod sealed_cookie;
pub(crate) mod second_factor;
pub(crate) mod sessions;
pub(crate) mod sign_in;
pub(crate) mod tokens;
pub mod users;

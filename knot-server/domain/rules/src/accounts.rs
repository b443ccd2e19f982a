//! The rules for users, groups, roles, identity providers and sign-ins. The API, the pages and SCIM
//! share them.

pub mod attempts;
pub mod authenticator;
pub mod command_sign_in;
mod confined_tokens;
pub mod groups;
pub mod keys;
pub mod limits;
pub mod manage_users;
pub(crate) mod own_rights;
pub mod passkeys;
pub mod passwords;
pub mod provider_accounts;
pub mod provider_links;
pub mod provider_sign_ins;
pub mod providers;
pub mod restriction;
pub mod roles;
pub mod sealed_cookie;
pub mod second_factor;
pub mod sessions;
pub mod sign_in;
mod token_keys;
pub mod tokens;
pub mod users;

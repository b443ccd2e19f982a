//! Identity providers, which sign users in or manage their accounts.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An identity provider: another system that signs users in with OpenID Connect, manages accounts with
/// SCIM, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Provider {
    /// The name, which users see when they sign in.
    pub name: String,
    /// The issuer's URL; empty if the provider signs nobody in.
    pub issuer: String,
    /// The id under which the provider knows this cluster.
    pub client_id: String,
    /// The claim with the id of a user.
    pub id_claim: String,
    /// The claim with the user's groups; empty if sign-ins do not change groups.
    pub groups_claim: String,
    /// The audiences that an ID token may name in addition to the client id.
    #[serde(default)]
    pub audiences: Vec<String>,
    /// Whether a first sign-in creates an account. If not, an admin or SCIM has to create it.
    pub new_users: bool,
    /// Whether the provider's sign-ins count as ones with a second factor.
    pub second_factor: bool,
    /// The names of the roles that users get with their account.
    pub roles: Vec<String>,
    /// The labels of the tokens with which the provider manages accounts.
    pub scim_tokens: Vec<String>,
    /// The addresses to which the provider returns users, one for each server. Register them with
    /// the provider.
    pub redirect_uris: Vec<String>,
    /// The address to which the provider sends SCIM requests.
    pub scim_url: String,
}

/// All identity providers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Providers {
    /// The providers, sorted by name.
    pub providers: Vec<Provider>,
}

/// An identity provider to add.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AddProvider {
    /// The name, which users see when they sign in.
    pub name: String,
    /// The issuer's URL. Leave it out if the provider only manages accounts.
    #[serde(default)]
    pub issuer: String,
    /// The id under which the provider knows this cluster. Required with an issuer.
    #[serde(default)]
    pub client_id: String,
    /// The other settings.
    #[serde(flatten)]
    pub settings: EditProvider,
}

/// Changes to an identity provider. Fields that are left out stay as they are.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangeProvider {
    /// The issuer's URL. A new issuer must give all users the ids that the old one did, and needs
    /// `client_secret` again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The id under which the provider knows this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The current name. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The labels of the current tokens. They cannot be changed with this request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scim_tokens: Option<Vec<String>>,
    /// The other settings.
    #[serde(flatten)]
    pub settings: EditProvider,
}

/// The settings of an identity provider. Fields that are left out stay as they are.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct EditProvider {
    /// The secret that belongs to the client id; empty for a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The claim with the id of a user. Its value must be the `externalId` of SCIM, or else one
    /// person gets two accounts. `sub` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_claim: Option<String>,
    /// The claim with the user's groups. Empty, the default, if sign-ins do not change groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// The audiences that an ID token may name in addition to the client id. None by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audiences: Option<Vec<String>>,
    /// The list that the client had read. With it, only the differences to `audiences` are saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audiences_before: Option<Vec<String>>,
    /// Whether a first sign-in creates an account. Off by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_users: Option<bool>,
    /// Whether the provider's sign-ins count as ones with a second factor. Off by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<bool>,
    /// The names of the roles that users get with their account. The role `user` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// The list that the client had read. With it, only the differences to `roles` are saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles_before: Option<Vec<String>>,
}

/// An account to create for a user of an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddProviderUser {
    /// The user's id at the provider.
    pub external_id: String,
    /// The user's name here.
    pub name: String,
}

/// The user of an identity provider to whom an existing account is linked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkProviderUser {
    /// The user's id at the provider.
    pub external_id: String,
    /// The user's name at the provider, by which SCIM looks for the account. By default, the one that
    /// the account has, or else the id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_name: Option<String>,
}

/// A token to create, with which an identity provider manages accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddScimToken {
    /// A label that none of the provider's other tokens has.
    pub label: String,
}

/// A new token for an identity provider.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct AddedScimToken {
    /// The secret for the `Authorization` header. It is not shown again.
    pub secret: String,
    /// The address to which the provider sends SCIM requests.
    pub scim_url: String,
}

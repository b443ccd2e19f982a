//! SSH keys and passkeys.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The limits of a new SSH key or passkey.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyRestriction {
    /// The names of permissions for which it may be used; by default, all that the caller has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Vec<String>>,
    /// The number of days until it expires, at most 3650.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::days")]
    pub days: Option<u32>,
    /// When it expires. If `days` is set too, the earlier time counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
}

/// An SSH key of a user, or an SSH certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SshKey {
    /// `SHA256:` and base64, as `ssh-keygen -l` prints it.
    pub fingerprint: String,
    /// The key type, such as `ssh-ed25519`.
    pub kind: String,
    /// The key's label: the comment in its line.
    pub label: String,
    /// The names of permissions for which it may be used, or `all`.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// When it expires or has expired; null for never.
    pub expires: Option<String>,
    /// Whether it has expired.
    #[serde(default)]
    pub expired: bool,
    /// The id of the API token with which it ends, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// SSH keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SshKeys {
    /// The keys.
    pub keys: Vec<SshKey>,
}

/// An SSH key to add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddKey {
    /// The content of a public key file: lines as in `authorized_keys`, or the format of RFC 4716.
    pub key: String,
    /// The scopes and the expiry.
    #[serde(flatten)]
    pub restriction: KeyRestriction,
    /// Whether the key ends when the API token of this request expires or is deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_with_token: bool,
}

/// An SSH certificate authority to add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddAuthority {
    /// The content of a public key file: lines as in `authorized_keys`, or the format of RFC 4716.
    pub key: String,
}

/// A passkey: a key on a user's phone, computer or security key, with which a browser signs in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Passkey {
    /// The id that the device has chosen.
    pub id: String,
    /// The user's name for it.
    pub label: String,
    /// When the user added it.
    pub created: String,
    /// The names of permissions for which it may be used, or `all`.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// When it expires or has expired; null for never.
    pub expires: Option<String>,
    /// Whether it has expired.
    #[serde(default)]
    pub expired: bool,
}

/// The challenge and the settings with which a browser uses a passkey.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PasskeyOptions {
    /// The options for `navigator.credentials`, in the JSON form that WebAuthn defines.
    pub options: serde_json::Value,
}

/// The answer of a user's device to a sign-in with a passkey.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PasskeyAnswer {
    /// The result of `navigator.credentials.get`, in the JSON form that WebAuthn defines.
    pub answer: serde_json::Value,
}

/// A passkey to add.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AddPasskey {
    /// The user's name for it.
    pub label: String,
    /// The result of `navigator.credentials.create`, in the JSON form that WebAuthn defines.
    pub answer: serde_json::Value,
    /// The scopes and the expiry.
    #[serde(flatten)]
    pub restriction: KeyRestriction,
}

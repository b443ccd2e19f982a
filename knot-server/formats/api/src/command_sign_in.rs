//! Signing the `knot` command in through a browser.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

/// A user's consent to sign a program in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApproveCommand {
    /// The name of the program's API token.
    pub name: String,
    /// The SHA-256 hash of the program's verifier, as 64 lower-case hexadecimal digits.
    pub challenge: String,
}

impl ApproveCommand {
    /// Returns the challenge for a verifier.
    pub fn challenge_for(verifier: &str) -> String {
        hex::encode(Sha256::digest(verifier))
    }
}

/// A code that only the program with the verifier can exchange for its API token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct CommandCode {
    /// The code. It is valid for ten minutes, on every server.
    pub code: String,
}

/// A program's request for the API token that a user has approved.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct RedeemCommandCode {
    /// The code from the browser.
    pub code: String,
    /// The random string whose hash was the challenge.
    pub verifier: String,
}

/// The API token of a program.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct CommandToken {
    /// The token's secret.
    pub token: String,
}

//! Authenticator apps, which show one-time codes (TOTP, RFC 6238), and the recovery codes that
//! replace a lost app.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::clock::Timestamp;
use sha2::{Digest as _, Sha256};
use totp_rs::{Builder, Secret, Totp};

/// Length of the secret that an app shares with the cluster, in bytes. RFC 4226 recommends it.
const SECRET_LEN: usize = 20;
/// Length of a recovery code, in bytes. Its hash is in a document, so it must be too long to guess.
const RECOVERY_CODE_LEN: usize = 10;
/// Number of recovery codes that a user gets.
const RECOVERY_CODES: usize = 10;

/// An authenticator app of a user: the secret that it shares with the cluster.
///
/// Codes have six digits and change every 30 seconds, since many apps ignore other settings.
#[derive(Clone, Debug)]
pub struct Authenticator(Totp);

impl Authenticator {
    /// Creates a secret for a new app.
    pub fn generate() -> Self {
        Self::with_secret(rand::random())
    }

    fn with_secret(secret: [u8; SECRET_LEN]) -> Self {
        Self(Builder::new().with_secret(secret).build_noncompliant())
    }

    /// Parses a secret in Base32, as [`Authenticator::secret`] returns it.
    pub fn parse(secret: &str) -> Option<Self> {
        let secret = Secret::try_from_base32(secret).ok()?;
        secret.as_bytes().try_into().ok().map(Self::with_secret)
    }

    /// Returns the secret in Base32, as users can type it into an app.
    pub fn secret(&self) -> String {
        self.0.secret().to_base32()
    }

    /// Returns the address that an app reads from a QR code. `user` is a user name, and `host` tells
    /// the user's clusters apart.
    pub fn url(&self, user: &str, host: &str) -> String {
        // Apps show the text after the colon. Neither name contains a character to escape.
        format!("otpauth://totp/knot:{user}@{host}?secret={}&issuer=knot", self.secret())
    }

    /// Returns the number of the 30 seconds for which the app shows a code, if that is now, just
    /// before or just after.
    pub fn step_of(&self, code: &str, now: Timestamp) -> Option<u64> {
        // Apps show a space in the middle.
        let digits: String = code.chars().filter(|c| !c.is_whitespace()).collect();
        self.0.check(&digits, u64::try_from(now.0 / 1_000).ok()?)
    }
}

/// Returns new recovery codes.
pub fn recovery_codes() -> Vec<String> {
    (0..RECOVERY_CODES).map(|_| recovery_code(rand::random())).collect()
}

/// Returns a recovery code as four groups of letters and digits.
fn recovery_code(random: [u8; RECOVERY_CODE_LEN]) -> String {
    let text = Secret::from(random).to_base32().to_lowercase();
    let dash = |at: usize| (at > 0 && at.is_multiple_of(4)).then_some('-');
    text.chars().enumerate().flat_map(|(at, c)| dash(at).into_iter().chain([c])).collect()
}

/// Returns the hash that documents store for a recovery code. Dashes, spaces and case do not
/// matter.
pub fn recovery_code_hash(code: &str) -> String {
    let code = code.chars().filter(char::is_ascii_alphanumeric);
    let code: String = code.map(|c| c.to_ascii_lowercase()).collect();
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_those_of_the_standard_and_valid_for_a_moment() {
        // The secret and a value of RFC 6238, appendix B.
        let app = Authenticator::with_secret(*b"12345678901234567890");
        assert_eq!(Authenticator::parse(&app.secret()).unwrap().secret(), app.secret());
        let at = |seconds: i64| app.step_of("081 804", Timestamp(seconds * 1_000));
        let shown = 1_111_111_109;
        for seconds in [-30, 0, 30] {
            assert_eq!(at(shown + seconds), Some(37_037_036), "{seconds}");
        }
        assert_eq!((at(shown - 60), at(shown + 60), at(-1)), (None, None, None));
        for wrong in ["", "081805", "81804", "+81804", "081804081804"] {
            assert_eq!(app.step_of(wrong, Timestamp(shown * 1_000)), None, "{wrong}");
        }
        for wrong in ["", "GEZDGNBVGY3TQOJQ", "not base32!"] {
            assert!(Authenticator::parse(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn recovery_codes_can_be_typed_without_dashes() {
        let codes = recovery_codes();
        assert_eq!(codes.len(), RECOVERY_CODES);
        for code in &codes {
            assert_eq!(code.len(), 19, "{code}");
            let typed = format!(" {} ", code.replace('-', " ").to_uppercase());
            assert_eq!(recovery_code_hash(&typed), recovery_code_hash(code));
        }
        assert_ne!(recovery_code_hash(&codes[0]), recovery_code_hash(&codes[1]));
    }
}

//! The document of a reusable join token.

use super::keys::KeyFingerprint;

crate::entity! {
    /// The right of a token's holders to join. Deleting it revokes the token.
    pub(crate) struct ReusableToken("knot-ticket", 1) {
        /// The key that follows from the token's secret.
        key: Field<Option<KeyFingerprint>>,
    }
}

//! Causality tokens, as a header or a cookie contains them.

use knot_core::{
    clock::Timestamp,
    replica::{CausalityToken, MAX_DOCUMENTS, Seen},
};

pub fn check(text: &str) {
    if let Ok(token) = CausalityToken::from_text(text) {
        assert!(token.entries().count() <= MAX_DOCUMENTS);
        let mut again = CausalityToken::new();
        again.extend(&token);
        assert!(CausalityToken::from_text(&token.to_text()).is_ok_and(|back| back == token));
    }
    if let Ok(seen) = Seen::from_text(text, Timestamp(1 << 40)) {
        assert!(CausalityToken::from_text(&seen.to_text()).is_ok());
    }
}

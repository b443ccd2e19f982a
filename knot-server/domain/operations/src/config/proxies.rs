//! Configuration of the proxies in front of this server.

use knot_server_state::auth::Network;

use super::{Error, Flags};

/// Merges flags and file. An empty flag or variable overrides the file too.
pub(super) fn load(flags: &Flags, file: Option<Vec<String>>) -> Result<Vec<Network>, Error> {
    let networks = match flags.http_trusted_proxies.as_slice() {
        [] => file.unwrap_or_default(),
        flags => flags.to_vec(),
    };
    let parse = |text: &str| {
        text.parse::<Network>()
            .map_err(|error| Error::Value { key: "http.trusted_proxies", why: error.to_string() })
    };
    let networks = networks.iter().map(|text| text.trim());
    networks.filter(|text| !text.is_empty()).map(parse).collect()
}

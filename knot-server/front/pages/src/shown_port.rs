//! How all pages name a port, and which ports they offer to share.

use knot_api::ports::Port;

/// Returns the port's name, or else what listens on it. A program in the space may choose this text.
pub(crate) fn title(port: &Port) -> String {
    port.name.clone().or_else(|| port.listener()).unwrap_or_else(|| "port".to_owned())
}

/// Returns whether pages offer the choice of access. A shared port keeps it, whatever listens there now.
pub(crate) fn is_shareable(port: &Port) -> bool {
    !port.private && (port.link().is_some() || (port.url.is_some() && port.is_shared()))
}

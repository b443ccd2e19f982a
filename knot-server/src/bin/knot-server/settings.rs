//! Loads the configuration of a command, and gives the process its proxy and its further CAs.

use knot_drivers::outbound_settings::OutboundSettings;
use knot_server::config::{Config, Error, Flags};

/// Loads the configuration of a command that has the flags `--outbound-*`.
pub(crate) fn load_with(flags: &Flags, outbound: &OutboundSettings) -> Result<Config, Error> {
    let config = Config::load(flags)?.with_outbound(outbound);
    config.install_outbound()?;
    Ok(config)
}

/// Loads the configuration of any other command. Most only ask the running server, so a missing CA file
/// does not stop them.
pub(crate) fn load(flags: &Flags) -> Result<Config, Error> {
    let config = Config::load(flags)?.with_outbound(&OutboundSettings::of_environment());
    if let Err(error) = config.install_outbound() {
        eprintln!("knot-server: {error}; the server cannot start with this setting");
    }
    Ok(config)
}

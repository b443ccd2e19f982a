//! The environment variables that tell a space the addresses of its ports.
//!
//! They have the addresses of the space's home at the start, and are missing if it serves no ports.
//! A port's name is in upper case there, with `_` for `-`.

use knot_core::{
    id::Id,
    model::{Protocol, Space, Template},
};

/// Stands for the number in [`PortUrls::pattern`].
pub const PLACEHOLDER: &str = "{port}";

/// The addresses under which a server serves the ports of spaces.
pub trait PortUrls: Send + Sync {
    /// Returns the URL of one port of a space.
    fn url(&self, port: u16, space: Id<Space>, name: &str, owner: &str) -> Option<String>;

    /// Returns the URL of any port of a space, with [`PLACEHOLDER`] in place of the number.
    fn pattern(&self, space: Id<Space>, name: &str, owner: &str) -> Option<String>;

    /// Returns the domain under which each port has a host name, if there is one.
    fn domain(&self) -> Option<&str>;
}

/// Returns the variables for a space with this name and owner.
pub fn variables(
    urls: &dyn PortUrls,
    space: Id<Space>,
    name: &str,
    owner: &str,
    template: &Template,
) -> Vec<(String, String)> {
    let general = [
        ("KNOT_PORT_URL".to_owned(), urls.pattern(space, name, owner)),
        ("KNOT_PORT_DOMAIN".to_owned(), urls.domain().map(str::to_owned)),
    ];
    let ports = template.ports.iter();
    let web = ports.filter(|(_, port)| matches!(port.protocol, Protocol::Http | Protocol::Https));
    let named = web.map(|(label, port)| {
        let label = label.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        (format!("KNOT_PORT_{label}_URL"), urls.url(port.number, space, name, owner))
    });
    general.into_iter().chain(named).filter_map(|(name, value)| Some((name, value?))).collect()
}

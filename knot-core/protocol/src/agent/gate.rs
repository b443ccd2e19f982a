//! The gate: a process outside a space, through which all its outgoing traffic passes.
//!
//! The space has only a loopback interface. The gate serves two sockets there, both on [`PORT`]. One is an
//! HTTP proxy for the hosts that its [`Rules`] allow. The other carries the agent's packets to the servers.
//! Each address of a server has an [`alias`]. In a container, the agent opens both, and passes them through [`SOCKET_PATH`].

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::MAX_CANDIDATES;

/// The port of the gate in a space. Linux never assigns it by itself.
pub const PORT: u16 = 61_080;
/// The first argument with which the agent's program runs as a gate.
pub const ARGUMENT: &str = "gate";
/// The directory that the containers of a space and of its gate share. The space can only read it.
pub const DIRECTORY: &str = "/.knot-gate";
/// The gate's Unix socket in that directory.
pub const SOCKET_PATH: &str = "/.knot-gate/socket";
/// The file with the [`Rules`] as JSON, in the gate's container.
pub const RULES_PATH: &str = "/.knot-rules";
/// The beginning of the line with which a gate reports a refusal. `HOST:PORT` follows.
pub const REFUSED: &str = "refused ";

/// The destinations that a gate allows. By default there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Rules {
    /// The entries of the template's `outgoing`.
    pub allowed: Vec<String>,
    /// The ids and QUIC addresses of the servers, the home first. A server has an entry for each of its addresses.
    pub servers: Vec<(Uuid, SocketAddr)>,
    /// The company's proxy, if the home has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
}

/// The proxy through which a gate connects. The space must not learn its password.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Upstream {
    /// Its URL, with the login.
    pub url: String,
    /// The hosts that the gate dials itself, separated by commas.
    pub no_proxy: String,
}

impl fmt::Debug for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upstream").field("no_proxy", &self.no_proxy).finish_non_exhaustive()
    }
}

/// Returns the first address of a server for an agent behind a gate.
pub fn alias(server: Uuid) -> SocketAddr {
    alias_at(server, 0)
}

/// Returns the aliases of a server's entries in the [`Rules`], in their order. A gate cannot check keys, so the agent
/// must choose among them.
#[doc(hidden)]
pub fn aliases(server: Uuid) -> impl Iterator<Item = SocketAddr> {
    (0..MAX_CANDIDATES).map(move |place| alias_at(server, place))
}

fn alias_at(server: Uuid, place: u8) -> SocketAddr {
    // These bytes of an id are random. The lowest bit is left out, so that it is never a broadcast address.
    let [.., a, b, c] = *server.as_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, a ^ place, b, c & !1)), PORT)
}

/// Returns the URL of the proxy.
pub fn proxy() -> String {
    format!("http://127.0.0.1:{PORT}")
}

/// Adds the variables with which programs find the proxy. `local` are further names of the space itself.
pub fn add_variables<'a>(
    environment: &mut BTreeMap<String, String>,
    local: impl IntoIterator<Item = &'a String>,
) {
    let proxy = proxy();
    // Not every program knows networks.
    let own = "localhost,127.0.0.1,::1,0.0.0.0,127.0.1.1,127.0.0.0/8";
    let direct = local.into_iter().fold(own.to_owned(), |all, name| all + "," + name);
    for (name, value) in [("http_proxy", &proxy), ("https_proxy", &proxy), ("no_proxy", &direct)] {
        environment.insert(name.to_owned(), value.clone());
        environment.insert(name.to_ascii_uppercase(), value.clone());
    }
    // Otherwise `fetch` of Node.js ignores them.
    environment.insert("NODE_USE_ENV_PROXY".to_owned(), "1".to_owned());
}

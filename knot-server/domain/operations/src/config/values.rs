//! The settings that a flag and the file share a grammar for, with the default addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use knot_drivers::setting::parsed;
use knot_input::{Invalid, address::listen, duration, size};
use serde::Deserializer;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// All addresses of both families.
pub(super) const ALL: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

pub(super) const HTTP: SocketAddr = SocketAddr::new(LOOPBACK, 3000);
pub(super) const QUIC: SocketAddr = SocketAddr::new(ALL, 7300);
pub(super) const SSH: SocketAddr = SocketAddr::new(ALL, 2222);
pub(super) const METRICS: SocketAddr = SocketAddr::new(LOOPBACK, 7390);
/// Completes `ports.listen`, which is off by default.
const PORTS: SocketAddr = SocketAddr::new(LOOPBACK, 3001);

/// Defines a parser for flags, and a function for `deserialize_with`, for each grammar.
macro_rules! grammars {
    ($($parse:ident, $read:ident: $type:ty = $grammar:expr;)*) => {$(
        /// Parses the value of a flag.
        pub fn $parse(text: &str) -> Result<$type, Invalid> {
            $grammar(text)
        }

        pub(super) fn $read<'de, D: Deserializer<'de>>(value: D) -> Result<Option<$type>, D::Error> {
            parsed(value, $parse)
        }
    )*};
}

grammars! {
    http_address, http: SocketAddr = |text| listen(text, HTTP);
    quic_address, quic: SocketAddr = |text| listen(text, QUIC);
    ssh_address, ssh: SocketAddr = |text| listen(text, SSH);
    ports_address, ports: SocketAddr = |text| listen(text, PORTS);
    metrics_address, metrics: SocketAddr = |text| listen(text, METRICS);
    parse_seconds, seconds: u64 = |text| duration::parse_count(text, duration::SECOND);
    parse_hours, hours: u64 = |text| duration::parse_count(text, duration::HOUR);
    parse_gib, gib: u64 = size::parse_gib;
}

//! Keeps the networks of users apart, independently of the engine's own firewall rules.
//!
//! Docker deletes and inserts its isolation rule whenever it creates a network, and packets get
//! through in between. Nor do Docker and Podman know each other's networks. So knot has a rule in a
//! table that no engine touches. `docs/examples/knot.nft` is the same rule for `nft`.

use std::sync::Once;

use crate::{
    netlink::{Request, nested},
    nftables::{Chain, Hook, equals, expression, number},
};

/// Before destination NAT, so that published ports remain reachable.
const CHAIN: Chain =
    Chain { name: "users", kind: "filter", hook: Hook::Prerouting, priority: -300 };

/// Installs the rule on this machine. Returns whether that has succeeded.
pub(super) async fn install_here() -> bool {
    matches!(tokio::task::spawn_blocking(|| CHAIN.set_rule(&rule())).await, Ok(Ok(())))
}

/// Returns whether this machine has the rule. Without the right to install it, the server does not see it either.
pub(super) async fn is_here() -> bool {
    tokio::task::spawn_blocking(|| CHAIN.exists()).await.unwrap_or(false)
}

/// Returns the request that installs the rule.
pub(super) fn request() -> Request {
    CHAIN.request(&rule())
}

/// Warns once that an operator must install the rule.
pub(super) fn advise(why: &str) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            why,
            "cannot install the firewall rule that separates users' containers: unless you have \
             done so, load docs/examples/knot.nft on the engine's machine"
        );
    });
}

fn rule() -> [Vec<u8>; 7] {
    const INPUT_NAME: i32 = 6;
    const OUTPUT_INDEX: i32 = 1;
    const OUTPUT_NAME: i32 = 2;
    const TO_DESTINATION: i32 = 2;
    const THROUGH_INPUT: i32 = 8;
    const DROP: i32 = 0;
    let route = |result, how| expression("fib", &[number(1, 1), number(2, result), number(3, how)]);
    [
        // The packet comes from a user's network,
        expression("meta", &[number(1, 1), number(2, INPUT_NAME)]),
        equals(b"knot"),
        // goes to a user's network,
        route(OUTPUT_NAME, TO_DESTINATION),
        equals(b"knot"),
        // and that is not the one that it came from:
        route(OUTPUT_INDEX, TO_DESTINATION | THROUGH_INPUT),
        equals(&[0; 4]),
        // drop it.
        expression("immediate", &[number(1, 0), nested(2, &[nested(2, &[number(1, DROP)])])]),
    ]
}

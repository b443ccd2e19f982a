//! Rules of the kernel's firewall, written without the program `nft`, which many machines lack.
//!
//! The numbers are those of `linux/netfilter/nf_tables.h`. All expressions use register 1.

use std::io;

use rustix::net::netlink::NETFILTER;

use super::netlink::{APPEND, CREATE, Request, attribute, nested};

/// A chain in the IPv4 table `knot`.
pub(super) struct Chain {
    pub(super) name: &'static str,
    /// `filter` or `nat`.
    pub(super) kind: &'static str,
    pub(super) hook: Hook,
    /// Chains with lower numbers see a packet first.
    pub(super) priority: i32,
}

/// The packets that a chain sees.
#[derive(Clone, Copy)]
pub(super) enum Hook {
    /// Packets that arrive, before they are routed.
    Prerouting = 0,
    /// Packets that local programs send.
    Output = 3,
}

impl Chain {
    /// Creates the chain if necessary, and replaces its rules by this one, in one transaction.
    pub(super) fn set_rule(&self, expressions: &[Vec<u8>]) -> io::Result<()> {
        self.request(expressions).send(Some(NETFILTER))
    }

    /// Returns whether the kernel shows the chain to this process.
    pub(super) fn exists(&self) -> bool {
        const GET_CHAIN: u16 = 0x0a04;
        let chain = [string(1, "knot"), string(3, self.name)];
        Request::default()
            .message(GET_CHAIN, 0, &[2, 0, 0, 0], &chain)
            .send(Some(NETFILTER))
            .is_ok()
    }

    /// Returns the request of [`Self::set_rule`].
    pub(super) fn request(&self, expressions: &[Vec<u8>]) -> Request {
        const BEGIN: u16 = 16;
        const END: u16 = 17;
        // The upper byte is the number of the subsystem, nf_tables.
        const NEW_TABLE: u16 = 0x0a00;
        const NEW_CHAIN: u16 = 0x0a03;
        const NEW_RULE: u16 = 0x0a06;
        const DELETE_RULES: u16 = 0x0a08;
        // The address family, the version, and the subsystem.
        let [batch, ip] = [0, 2].map(|family| [family, 0, 0, 0x0a]);
        let table = || string(1, "knot");
        let hook = nested(4, &[number(1, self.hook as i32), number(2, self.priority)]);
        let chain = [table(), string(3, self.name), hook, string(7, self.kind)];
        let rule = [table(), string(2, self.name), nested(4, expressions)];
        Request::default()
            .marker(BEGIN, &batch)
            .message(NEW_TABLE, CREATE, &ip, &[table()])
            .message(NEW_CHAIN, CREATE, &ip, &chain)
            .message(DELETE_RULES, 0, &ip, &[table(), string(2, self.name)])
            .message(NEW_RULE, CREATE | APPEND, &ip, &rule)
            .marker(END, &batch)
    }
}

/// Returns one expression of a rule.
pub(super) fn expression(name: &str, parameters: &[Vec<u8>]) -> Vec<u8> {
    nested(1, &[string(1, name), nested(2, parameters)])
}

/// Returns an expression that ends the rule unless the register begins with these bytes.
pub(super) fn equals(bytes: &[u8]) -> Vec<u8> {
    expression("cmp", &[number(1, 1), number(2, 0), nested(3, &[attribute(1, bytes)])])
}

/// Returns an attribute with a number in network byte order.
pub(super) fn number(kind: u16, value: i32) -> Vec<u8> {
    attribute(kind, &value.to_be_bytes())
}

fn string(kind: u16, text: &str) -> Vec<u8> {
    attribute(kind, &[text.as_bytes(), &[0]].concat())
}

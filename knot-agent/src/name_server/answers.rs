//! The answers that follow from `/etc/hosts`.

use std::net::IpAddr;

use hickory_resolver::proto::{
    op::{Message, MessageType, OpCode, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata::PTR},
};

use crate::hosts::{self, NOWHERE};

/// How long programs may keep an answer, in seconds. A restart gives a service another address at any time.
const TTL: u32 = 0;
/// Under Podman, services also have names in this domain, and programs search it first.
const PODMAN_DOMAIN: &str = ".dns.podman";

/// Parses a query.
pub(super) fn request(bytes: &[u8]) -> Option<Message> {
    Message::from_vec(bytes).ok().filter(|one| one.metadata.message_type == MessageType::Query)
}

/// Answers a query about a name or an address in `hosts`. As under Compose, a service that does not run has no name.
pub(super) fn known(request: &Message, hosts: &str) -> Option<Message> {
    let ([query], OpCode::Query) = (request.queries.as_slice(), request.metadata.op_code) else {
        return None;
    };
    let data: Vec<_> = if let Ok(network) = query.name.parse_arpa_name()
        && query.query_type == RecordType::PTR
    {
        let (_, name) = hosts::entries(hosts).find(|(address, _)| *address == network.addr())?;
        vec![RData::PTR(PTR(Name::from_ascii(format!("{name}.")).ok()?))]
    } else {
        let asked = query.name.to_ascii();
        let asked = asked.trim_end_matches('.');
        let asked = asked.strip_suffix(PODMAN_DOMAIN).unwrap_or(asked);
        let is_asked = |name: &str| name.eq_ignore_ascii_case(asked);
        let found = hosts::entries(hosts).filter(|(_, name)| is_asked(name));
        let addresses: Vec<IpAddr> = found.map(|(address, _)| address).collect();
        if *addresses.first()? == NOWHERE {
            return Some(response(request, ResponseCode::NXDomain));
        }
        // Like C libraries, this takes the first line of each family.
        let mut all = addresses.into_iter().map(RData::from);
        all.find(|data| data.record_type() == query.query_type).into_iter().collect()
    };
    let mut answer = response(request, ResponseCode::NoError);
    answer
        .add_answers(data.into_iter().map(|one| Record::from_rdata(query.name.clone(), TTL, one)));
    Some(answer)
}

/// Says that no other server has responded.
pub(super) fn failure(request: &Message) -> Message {
    response(request, ResponseCode::ServFail)
}

fn response(request: &Message, code: ResponseCode) -> Message {
    let mut response = Message::error_msg(request.metadata.id, request.metadata.op_code, code);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.add_queries(request.queries.iter().cloned());
    response
}

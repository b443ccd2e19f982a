//! Rules for `outgoing`, and for the fields with which a space would get around it.

use std::net::IpAddr;

use knot_input::outgoing::{Entry, destination};

use super::{MAX_ENTRIES, Validator};
use crate::{
    Platform,
    powers::{self, Power, Request},
};

impl Validator<'_> {
    pub(super) fn outgoing(&mut self) {
        let template = self.template;
        if !template.limits_outgoing() {
            return;
        }
        if !self.is_docker_or_podman() && template.platform != Platform::Local.as_str() {
            let why = format!(
                "platform {} cannot enforce `outgoing`: remove it, or use docker, podman or local",
                template.platform
            );
            self.report("outgoing", why);
        }
        if template.outgoing.len() > MAX_ENTRIES {
            self.report("outgoing", format!("too many entries: expected at most {MAX_ENTRIES}"));
        }
        for entry in &template.outgoing {
            let checked = match Entry::parse(entry) {
                _ if ["any", "none"].contains(&entry.as_str()) => Err(format!(
                    "`{entry}` is not a host: write `outgoing: {entry}`, or remove it from the list"
                )),
                _ if destination(entry, 1).is_some_and(|to| is_loopback(&to.host)) => Err(format!(
                    "{entry} is the space itself, which it always reaches: name another host"
                )),
                parsed => parsed.map(drop).map_err(|error| error.to_string()),
            };
            self.check(format!("outgoing/{entry}"), checked);
        }
        for Request { power, field, .. } in powers::requests(template) {
            if power.gets_around_outgoing() {
                let why = format!(
                    "with `{field}`, a space could get around `outgoing`: remove one of them"
                );
                self.report(field, why);
            } else if power == Power::PublishedPort {
                let why = "a space with `outgoing` has no network to publish a port on: remove the port of the host";
                self.report(field, why);
            }
        }
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

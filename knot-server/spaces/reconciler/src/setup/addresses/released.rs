//! The rules of release 0.2.0 that keep services on `localhost`, even two of one image.
//!
//! Its spaces and templates rely on the result, so the rules never change. They place no service that is new to a space.

use std::collections::BTreeSet;

use knot_devcontainer::Networking;
use knot_engine::ServiceSpec;

use super::Member;

/// Takes the group from a container that keeps the address of the space, whose own group is `of_space`. `old` names the
/// containers that the space has had since 0.2.0.
pub(in crate::setup) fn as_released(
    mut networking: Networking,
    of_space: Option<&str>,
    old: &BTreeSet<String>,
) -> Networking {
    let is_old = networking.names.first().is_some_and(|name| old.contains(name));
    networking.group.take_if(|group| {
        (!old.is_empty() && of_space == Some(group.as_str())) || (is_old && old.contains(&*group))
    });
    networking
}

impl Member {
    /// Gives a service without a group the ports that 0.2.0 has assumed. The port in a template's `health` comes first.
    pub(in crate::setup) fn with_released_ports(
        mut self,
        spec: &ServiceSpec,
        is_of_repository: bool,
    ) -> Self {
        if self.networking.group.is_some() {
            return self;
        }
        let has_checked_port = !is_of_repository && !self.networking.ports.is_empty();
        match (mentions_port(spec), has_checked_port) {
            (true, true) => self.exposed.clear(),
            (true, false) => self.ignores_exposed = true,
            (false, true) => {}
            (false, false) => self.networking.ports.extend(&self.exposed),
        }
        self
    }
}

/// Returns whether a variable's name or the command has the word `port`, `PGPORT` or `-p`. The
/// service may then use another port than its image exposes, so `EXPOSE` does not count.
fn mentions_port(spec: &ServiceSpec) -> bool {
    let ServiceSpec { container, entrypoint, command, .. } = spec;
    let words = entrypoint.iter().chain(command).flatten().flat_map(|line| line.split(' '));
    let is_about_ports = |word: &str| {
        let mut parts = word.split(|c: char| !c.is_ascii_alphabetic());
        word == "-p" || parts.any(|part| ["port", "pgport"].contains(&&*part.to_ascii_lowercase()))
    };
    container.environment.keys().map(String::as_str).chain(words).any(is_about_ports)
}

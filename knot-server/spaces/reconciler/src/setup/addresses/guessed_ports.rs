//! Guesses the ports of the services that no Compose file places: those of a template, and those of a recipe of 0.2.0.
//!
//! The guess keeps services on `localhost`, even two of one image. Templates rely on that, so users get a warning instead.

use knot_engine::ServiceSpec;

use super::Member;

impl Member {
    /// Gives a service without a group the ports that it probably uses. The port in a template's `health` comes first.
    pub(in crate::setup) fn with_guessed_ports(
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

//! The names of containers. Engines store them, so none may change.

use std::fmt;

use bollard::models::ContainerSummary;
use knot_core::generation::Generation;
use knot_engine::{InstanceSpec, Labels};
use uuid::Uuid;

/// Stands before the id in the name of a system.
const SYSTEM: &str = ".system.";

const GATE_PREFIX: &str = "knot_gate_";
const SERVICE_PREFIX: &str = "knot_service_";
const SCRATCH_PREFIX: &str = "knot-scratch-";

/// The use of a container, according to its name. An image can bring labels, but no name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Named {
    Service,
    Gate,
    Scratch,
    /// A system without an instance or a service.
    Unclaimed,
    /// An instance, or a container that is not knot's.
    Other,
}

impl Named {
    pub(super) fn parse(name: &str) -> Self {
        let name = name.trim_start_matches('/');
        // The containers of a space `scratch-pad` have the same prefix.
        let is_id = |rest: &str| rest.len() == 32 && Uuid::try_parse(rest).is_ok();
        match SystemName::parse(name).map(|name| name.claim) {
            Some(Claim::Nobody) => Self::Unclaimed,
            Some(Claim::Service) => Self::Service,
            None if name.starts_with(SERVICE_PREFIX) => Self::Service,
            None if name.starts_with(GATE_PREFIX) => Self::Gate,
            None if name.strip_prefix(SCRATCH_PREFIX).is_some_and(is_id) => Self::Scratch,
            Some(Claim::Instance(..)) | None => Self::Other,
        }
    }
}

/// Returns the name of a listed container. Docker also lists its links, as `/other/alias`.
pub(super) fn listed_name(container: &ContainerSummary) -> &str {
    let mut names = container.names.iter().flatten().map(|name| name.trim_start_matches('/'));
    names.find(|name| !name.contains('/')).unwrap_or_default()
}

/// The name of a system's container. Unlike labels, a name can change, so it says who uses the system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SystemName {
    /// The part for operators.
    pub(super) head: String,
    pub(super) id: Uuid,
    /// Rises when a container replaces another one. While both exist, the older one counts.
    pub(super) serial: u64,
    pub(super) claim: Claim,
}

/// The user of a system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    Nobody,
    Service,
    /// An instance, with its config hash.
    Instance(Generation, String),
}

impl SystemName {
    /// Reads the name of a container. Users choose no dot in a name that begins with `knot-`.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let name = name.trim_start_matches('/');
        let (head, rest) = name.split_once(SYSTEM).filter(|_| name.starts_with("knot-"))?;
        let parts: Vec<_> = rest.splitn(5, '.').collect();
        let (id, serial, claim) = match parts.as_slice() {
            [id, serial] => (id, serial, Claim::Nobody),
            [id, serial, "service"] => (id, serial, Claim::Service),
            [id, serial, term, n, hash] => {
                let generation = Generation { term: term.parse().ok()?, n: n.parse().ok()? };
                (id, serial, Claim::Instance(generation, (*hash).to_owned()))
            }
            _ => return None,
        };
        Some(Self {
            head: head.to_owned(),
            id: id.parse().ok()?,
            serial: serial.parse().ok()?,
            claim,
        })
    }

    pub(super) fn among(names: Option<&Vec<String>>) -> Option<Self> {
        names?.iter().find_map(|name| Self::parse(name))
    }
}

impl fmt::Display for SystemName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{SYSTEM}{}.{}", self.head, self.id.simple(), self.serial)?;
        match &self.claim {
            Claim::Nobody => Ok(()),
            Claim::Service => f.write_str(".service"),
            Claim::Instance(Generation { term, n }, hash) => write!(f, ".{term}.{n}.{hash}"),
        }
    }
}

/// Returns the labels that count for a container with this name; `None` for a system without an instance.
pub(super) fn current_labels(labels: Labels, name: &str) -> Option<Labels> {
    match SystemName::parse(name).map(|name| name.claim) {
        None => Some(labels),
        Some(Claim::Instance(generation, config_hash)) => {
            Some(Labels { generation, config_hash, ..labels })
        }
        Some(Claim::Nobody | Claim::Service) => None,
    }
}

pub(super) fn instance_name(spec: &InstanceSpec, labels: &Labels) -> String {
    format!("knot-{}{}", spec.slug(40), end_of_name(labels))
}

/// Returns the name of the gate of the container with this id.
pub(super) fn gate_name(container: &str) -> String {
    format!("{GATE_PREFIX}{}", container.get(..12).unwrap_or(container))
}

/// Returns the name of a service of the container with this id.
pub(super) fn service_name(service: &str, container: &str) -> String {
    format!("{SERVICE_PREFIX}{service}_{}", container.get(..12).unwrap_or(container))
}

pub(super) fn scratch_name() -> String {
    format!("{SCRATCH_PREFIX}{}", Uuid::new_v4().simple())
}

/// Returns whether knot can have given this name to the container of an instance.
pub(super) fn is_name_of(labels: &Labels, name: &str) -> bool {
    let is_ordinary =
        name.trim_start_matches('/').starts_with("knot-") && name.ends_with(&end_of_name(labels));
    is_ordinary || SystemName::parse(name).is_some()
}

fn end_of_name(Labels { space, generation, .. }: &Labels) -> String {
    let space = space.simple().to_string();
    format!("-{}-{}-{}", space.get(24..).unwrap_or(&space), generation.term, generation.n)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_systems_are_read() {
        let instance = Claim::Instance(Generation { term: 2, n: 7 }, "a.b".to_owned());
        for claim in [Claim::Nobody, Claim::Service, instance] {
            let name =
                SystemName { head: "knot-dev".to_owned(), id: Uuid::new_v4(), serial: 3, claim };
            assert_eq!(SystemName::parse(&format!("/{name}")).as_ref(), Some(&name));
            assert_eq!(SystemName::parse(&format!("knot_service_{name}_0123456789ab")), None);
        }
        assert_eq!(SystemName::parse("knot-system-1234abcd-1-1"), None);
    }
}

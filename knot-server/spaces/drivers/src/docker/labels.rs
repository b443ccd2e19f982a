//! The labels of containers, in addition to those of instances. Engines store them, so none may change.
//!
//! Containers inherit the labels of their image, which a repository can choose. So a label counts only together with
//! the right [name](super::names::Named).

use bollard::models::ContainerSummary;

/// The description of a container that will be saved, and so of its image.
pub(super) const DESCRIPTION: &str = "knot.description";
/// The name of a service.
pub(super) const SERVICE: &str = "knot.service";
/// The id of a service's space.
pub(super) const SERVICE_SPACE: &str = "knot.service.space";
/// The id of the container of a service's instance.
pub(super) const SERVICE_CONTAINER: &str = "knot.service.container";
/// The id of the server that created a service.
pub(super) const SERVICE_HOME: &str = "knot.service.home";
/// A hash of the settings of a service that is not a system.
pub(super) const SERVICE_SETTINGS: &str = "knot.service.settings";
/// Marks a service that starts again when it ends.
pub(super) const SUPERVISED: &str = "knot.service.supervised";
/// The id of the container that a gate serves.
pub(super) const GATE_CONTAINER: &str = "knot.gate.container";
/// The id of a gate's space.
pub(super) const GATE_SPACE: &str = "knot.gate.space";
/// The id of the server that created a gate.
pub(super) const GATE_HOME: &str = "knot.gate.home";
/// The address of the engine's host in a gate's network.
pub(super) const GATE_HOST: &str = "knot.gate.host";
/// The id of the server that created a scratch container. Each system begins as one, and keeps the label.
pub(super) const SCRATCH: &str = "knot.scratch";
/// The id of a system.
pub(super) const SYSTEM: &str = "knot.system";
/// The origin of a system, as JSON.
pub(super) const SYSTEM_ORIGIN: &str = "knot.system.origin";
/// A hash of the settings of a system's container.
pub(super) const SYSTEM_SETTINGS: &str = "knot.system.settings";
/// The id of the container whose root a helper has mounted.
pub(super) const VISITED: &str = "knot.visited";

pub(super) fn label<'a>(container: &'a ContainerSummary, name: &str) -> Option<&'a String> {
    container.labels.as_ref()?.get(name)
}

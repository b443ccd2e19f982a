//! The inputs of a start that the restart of a service needs again.

use knot_core::{
    id::{ChangeHash, Id},
    model::Template,
};
use serde::{Deserialize, Serialize};

use super::saved::Saved;

/// The revision of the template that a generation has started from.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Revision {
    pub(crate) template: Id<Template>,
    pub(crate) heads: Vec<ChangeHash>,
    /// Whether the space has a gate. A newer revision that is invalid can have asked for it.
    pub(crate) has_gate: bool,
}

/// The inputs from which a start has built its services, apart from rights and secrets.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Inputs {
    pub(super) revision: Revision,
    /// The recipe, if the space runs the images of its repository.
    pub(super) saved: Option<Box<Saved>>,
    /// The names that services reach without the proxy.
    pub(super) local: Vec<String>,
}

//! The rules for volumes.

use knot_core::{model, replica::Doc};

pub(crate) fn is_declared(volume: &Doc<model::Volume>) -> bool {
    volume.is_declared(volume.id())
}

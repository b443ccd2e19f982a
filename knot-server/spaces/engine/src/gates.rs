//! The [gates](knot_core::agent::gate) of instances whose outgoing traffic is limited.

use futures_util::{future::BoxFuture, stream::BoxStream};
use knot_core::agent::gate::Rules;

use super::{Error, Instance};

/// An engine that can enforce [`InstanceSpec::outgoing`](super::InstanceSpec::outgoing).
pub trait Gates: Send + Sync {
    /// Replaces the rules of an instance's gate. Does nothing if it has none.
    ///
    /// # Errors
    /// The engine fails.
    fn set_rules<'a>(
        &'a self,
        instance: &'a Instance,
        rules: &'a Rules,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Returns the last lines that an instance's gate has reported, and then each new one. The stream ends if
    /// the instance lacks a gate, or after a failure.
    fn reports<'a>(&'a self, instance: &'a Instance) -> BoxStream<'a, String>;
}

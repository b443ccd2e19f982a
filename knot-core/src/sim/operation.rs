//! Convergence tests that are declared with a trait.

use std::fmt;

use proptest::strategy::BoxedStrategy;

use super::{Action, Indexed};
use crate::{replica::Replica, schema::Schema};

/// Operations on your own document types, and what must hold of these documents.
///
/// ```
/// use knot_core::{entity, id::Id, replica::Replica, schema::Schema, sim};
/// use proptest::prelude::*;
///
/// entity! {
///     /// A staircase that is only ever climbed.
///     pub struct Stairs("stairs", 1) {
///         /// The highest step reached. The largest concurrent value wins.
///         step: Field<u64> [LargestWins],
///         /// Whether the staircase was ever used.
///         used: Field<bool>,
///     }
/// }
///
/// #[derive(Clone, Debug)]
/// struct Climb;
///
/// fn stairs() -> Id<Stairs> {
///     Id::from_natural_key(&[b"the stairs"])
/// }
///
/// impl sim::Operation for Climb {
///     fn schema() -> Schema {
///         Schema::new().with::<Stairs>()
///     }
///     fn strategy() -> BoxedStrategy<Self> {
///         Just(Climb).boxed()
///     }
///     fn action(&self) -> sim::Action {
///         sim::Action::put(stairs(), |stairs| {
///             stairs.set(Stairs::step, stairs.step + 1);
///             stairs.set(Stairs::used, true);
///             Ok(())
///         })
///     }
///     fn check_always(_replica: &Replica) -> Result<(), String> {
        Ok(())
    }

    /// Checks what must hold of all replicas after they have converged.
    ///
    /// The simulation has already checked that they are equal, that they show what was written, and
    /// that nothing was lost.
    fn check_converged(_replicas: &[Replica]) -> Result<(), String> {
        Ok(())
    }
}

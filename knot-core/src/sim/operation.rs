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
///     fn check_always(replica: &Replica) -> Result<(), String> {
///         match replica.get(stairs()) {
///             Some(stairs) if stairs.step > 0 && !stairs.used => Err("half an edit".to_owned()),
///             _ => Ok(()),
///         }
///     }
///     fn check_converged(replicas: &[Replica]) -> Result<(), String> {
///         let steps = replicas.iter().map(|replica| replica.get(stairs()).map_or(0, |s| s.step));
///         let (min, max) = (steps.clone().min(), steps.max());
///         if min == max { Ok(()) } else { Err(format!("{min:?} and {max:?}")) }
///     }
/// }
///
/// sim::check::<Climb>(10).unwrap();
/// ```
pub trait Operation: Clone + fmt::Debug + 'static {
    /// Returns the schema of the document types that the operations use.
    fn schema() -> Schema;
    /// Returns a strategy for operations. Few documents and few values cause the most conflicts.
    fn strategy() -> BoxedStrategy<Self>;
    /// Returns the action that the operation performs on a server.
    fn action(&self) -> Action;

    /// Returns the name under which a [`Tally`](super::Tally) counts the operation. A search fails if no operation of
    /// one name ever succeeds. By default, all have the name `any operation`.
    fn counted_as(&self) -> &'static str {
        "any operation"
    }

    /// Returns the [names](Operation::counted_as) of the operations that servers may refuse every time.
    fn may_never_succeed() -> Vec<&'static str> {
        Vec::new()
    }

    /// Returns the number of observers, which move between the servers. [`Operation::check_always`] checks them too.
    fn observers() -> usize {
        0
    }

    /// Returns the types for which each server keeps an index, which must equal a scan at any time.
    fn indexed() -> Vec<Indexed> {
        Vec::new()
    }

    /// Checks what must hold of a server's replica at any time. An error ends the schedule.
    ///
    /// It is called after each step of a server, so it must be quick.
    fn check_always(_replica: &Replica) -> Result<(), String> {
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

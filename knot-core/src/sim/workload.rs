//! The operations of a search and their invariants, however they were declared.

use std::sync::Arc;

use proptest::strategy::BoxedStrategy;

use super::{Action, Indexed, Operation};
use crate::{replica::Replica, schema::Schema};

/// A check of one server's replica.
pub(super) type Check = Arc<dyn Fn(&Replica) -> Result<(), String> + Send + Sync>;
/// A check of all replicas.
type CheckAll = Box<dyn Fn(&[Replica]) -> Result<(), String> + Sync>;

/// The parts of an [`Operation`], as values.
pub(super) struct Workload<O> {
    pub(super) schema: Schema,
    /// An earlier version of the types, which some servers and observers run.
    pub(super) earlier: Option<Schema>,
    pub(super) observers: usize,
    pub(super) strategy: Box<dyn Fn() -> BoxedStrategy<O> + Sync>,
    pub(super) action: fn(&O) -> Action,
    /// Returns the name under which the results of an operation count.
    pub(super) name: fn(&O) -> &str,
    /// The names that are known in advance.
    pub(super) names: Vec<String>,
    /// The names of the operations that may never succeed.
    pub(super) optional: Vec<String>,
    pub(super) indexed: Vec<Indexed>,
    pub(super) always: Check,
    pub(super) converged: CheckAll,
}

impl<O: Operation> Workload<O> {
    pub(super) fn declared() -> Self {
        Self {
            schema: O::schema(),
            earlier: None,
            observers: O::observers(),
            strategy: Box::new(O::strategy),
            action: O::action,
            name: |operation| operation.counted_as(),
            names: Vec::new(),
            optional: O::may_never_succeed().into_iter().map(str::to_owned).collect(),
            indexed: O::indexed(),
            always: Arc::new(O::check_always),
            converged: Box::new(O::check_converged),
        }
    }
}

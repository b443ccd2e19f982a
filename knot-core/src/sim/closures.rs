//! Convergence tests that are declared with closures.

use std::{fmt, sync::Arc};

use proptest::{
    sample::select,
    strategy::{Strategy as _, Union},
};

use super::{
    Action, Counterexample, Indexed, Search, SearchStats, Tally,
    action::ActionKind,
    workload::{Check, Workload},
};
use crate::{
    replica::Replica,
    schema::{Entity, Schema},
};

/// One in this many schedules of [`Test::run`] is a long one.
const LONG_EVERY: u64 = 10;

/// A convergence test of your own types, operations and invariants.
///
/// It runs random schedules of the operations under partitions, crashes, failed commits and restores.
/// Without any invariant of yours, it checks that all replicas become equal, that no acknowledged edit
/// is lost, and that fields, counters and lists show what was written.
///
/// Invariants hold trivially if nothing is written. So the test also fails if an operation never succeeds; see
/// [`Search`]. It prints the refusals of each operation to stderr, and [`Test::tally`] returns them.
///
/// ```
/// use knot_core::{prelude::*, sim::{Action, Test}};
///
/// entity! { struct Flag("flag") { on: Field<bool>, uses: Counter } }
///
/// let dark = |change: fn(&mut Flag)| move || Action::upsert("dark", change);
/// Test::new()
///     .with::<Flag>()
///     .operation("toggle the flag", dark(|flag| flag.on = !flag.on))
///     .operation("use the flag", dark(|flag| flag.uses += 1))
///     .always("uses are never negative", |db| db.list::<Flag>().iter().all(|f| f.uses >= 0))
///     .run(10)
///     .unwrap();
/// ```
#[derive(Clone, Default)]
pub struct Test {
    schema: Schema,
    /// The types before [`Test::upgrade`], if it was called.
    earlier: Option<Schema>,
    observers: usize,
    types: Vec<Type>,
    /// The variants of each operation.
    operations: Vec<Vec<Named>>,
    /// The names of the operations that may never succeed.
    optional: Vec<String>,
    always: Vec<Invariant>,
    finally: Vec<Invariant>,
}

/// A document type of the test.
#[derive(Clone, Copy)]
struct Type {
    indexed: Indexed,
    /// Returns a line for each document.
    describe: fn(&Replica) -> String,
}

/// An operation with its argument.
#[derive(Clone)]
struct Named {
    operation: Arc<str>,
    /// The name of the operation, followed by the argument.
    story: Arc<str>,
    action: Arc<dyn Fn() -> Action + Send + Sync>,
}

#[derive(Clone)]
struct Invariant(String, Arc<dyn Fn(&Replica) -> bool + Send + Sync>);

impl Named {
    fn new(name: &str, action: impl Fn() -> Action + Send + Sync + 'static) -> Self {
        Self { operation: name.into(), story: name.into(), action: Arc::new(action) }
    }
}

impl fmt::Debug for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.story)
    }
}

impl fmt::Debug for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Test").field("operations", &self.operations).finish_non_exhaustive()
    }
}

impl Test {
    /// Creates a test without types or operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a document type.
    #[must_use]
    pub fn with<E: Entity>(mut self) -> Self {
        self.earlier = self.earlier.map(Schema::with::<E>);
        self.declare::<E>()
    }

    /// Declares the next version of a type, or a type that only the next version of your program has.
    ///
    /// Servers and observers with even numbers begin with the earlier version. Servers restart with the other
    /// version at random, and all have the later one in the end. An operation on a natural key has no effect on a
    /// server that lacks its type; [`Replica::declares`] tells which one a server has.
    #[must_use]
    pub fn upgrade<E: Entity>(mut self) -> Self {
        self.earlier.get_or_insert_with(|| self.schema.clone());
        self.declare::<E>()
    }

    /// Adds observers of all types. They move between the servers, skip states, and receive documents in any
    /// order. The invariants of [`Test::always`] must hold on them too.
    #[must_use]
    pub fn observers(mut self, count: usize) -> Self {
        self.observers = count;
        self
    }

    fn declare<E: Entity>(mut self) -> Self {
        let describe = |replica: &Replica| -> String {
            replica.list::<E>().iter().map(|doc| format!("\n     {doc:?}")).collect()
        };
        self.schema = self.schema.with::<E>();
        self.types.push(Type { indexed: Indexed::of::<E>(), describe });
        self
    }

    /// Adds an operation. `name` stands for it in the story of a failure.
    #[must_use]
    pub fn operation(
        mut self,
        name: &str,
        action: impl Fn() -> Action + Send + Sync + 'static,
    ) -> Self {
        self.operations.push(vec![Named::new(name, action)]);
        self
    }

    /// Adds an operation that takes one of these arguments. Few arguments cause the most conflicts.
    #[must_use]
    pub fn operations<A: Clone + fmt::Debug + Send + Sync + 'static>(
        mut self,
        name: &str,
        arguments: impl IntoIterator<Item = A>,
        action: impl Fn(A) -> Action + Send + Sync + 'static,
    ) -> Self {
        let action = Arc::new(action);
        let variant = |argument: A| {
            let (story, action) = (format!("{name} {argument:?}"), Arc::clone(&action));
            Named { story: story.into(), ..Named::new(name, move || action(argument.clone())) }
        };
        self.operations.push(arguments.into_iter().map(variant).collect());
        self
    }

    /// Lets the test pass even if servers refuse the operation with this name every time, as for a check of yours.
    #[must_use]
    pub fn may_never_succeed(mut self, name: &str) -> Self {
        self.optional.push(name.to_owned());
        self
    }

    /// Adds an invariant that must hold on each server and observer at any time.
    #[must_use]
    pub fn always(
        mut self,
        name: &str,
        holds: impl Fn(&Replica) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.always.push(Invariant(name.to_owned(), Arc::new(holds)));
        self
    }

    /// Adds an invariant that must hold once all faults have ended and the replicas are equal.
    #[must_use]
    pub fn finally(
        mut self,
        name: &str,
        holds: impl Fn(&Replica) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.finally.push(Invariant(name.to_owned(), Arc::new(holds)));
        self
    }

    /// Runs this many schedules on all cores, or those that the environment selects; see
    /// [`Search::from_environment`].
    ///
    /// # Errors
    /// Returns the first schedule that failed, after shrinking it, or the operations that never succeed.
    pub fn run(&self, schedules: u64) -> Result<SearchStats, Box<Counterexample>> {
        self.search(&Search::new(schedules).long_every(LONG_EVERY).from_environment())
    }

    /// Runs the schedules of a search, which can also [keep](Search::keep) failing seeds.
    ///
    /// # Errors
    /// The same as for [`Test::run`].
    pub fn search(&self, search: &Search) -> Result<SearchStats, Box<Counterexample>> {
        let tally = self.tally(search)?;
        tally.print_refusals();
        Ok(tally.stats)
    }

    /// Like [`Test::search`], but returns how often each operation has succeeded, and why it was refused.
    ///
    /// # Errors
    /// The same as for [`Test::run`].
    pub fn tally(&self, search: &Search) -> Result<Tally, Box<Counterexample>> {
        let mut operations = self.operations.clone();
        if self.types.is_empty() || operations.is_empty() || operations.iter().any(Vec::is_empty) {
            let reason = "the test cannot run: it needs a type, an operation, and an argument for \
                          each of `operations`";
            let (reason, schedule) = (reason.to_owned(), String::new());
            return Err(Box::new(Counterexample { seed: 0, reason, schedule }));
        }
        let names = operations.iter().flatten().map(|one| one.operation.to_string()).collect();
        let switch = || Action(ActionKind::SwitchVersion);
        let switch = vec![Named::new("restart with the other version", switch)];
        operations.extend(self.earlier.is_some().then_some(switch));
        let finally = self.check(&self.finally);
        let workload = Workload::<Named> {
            schema: self.schema.clone(),
            earlier: self.earlier.clone(),
            observers: self.observers,
            strategy: Box::new(move || Union::new(operations.iter().cloned().map(select)).boxed()),
            action: |named| (named.action)(),
            name: |named| &named.operation,
            names,
            optional: self.optional.clone(),
            indexed: self.types.iter().map(|one| one.indexed).collect(),
            always: self.check(&self.always),
            converged: Box::new(move |replicas| replicas.iter().try_for_each(&*finally)),
        };
        search.first_failure(workload, |_| ()).map_err(|mut failed| {
            if self.earlier.is_some() && !failed.schedule.is_empty() {
                failed.schedule.insert_str(0, "Even numbers begin with the earlier version. ");
            }
            failed
        })
    }

    /// Returns a check of all these invariants, whose error shows the documents.
    fn check(&self, invariants: &[Invariant]) -> Check {
        let (invariants, types) = (invariants.to_vec(), self.types.clone());
        Arc::new(move |replica| {
            let Some(Invariant(name, _)) = invariants.iter().find(|one| !(one.1)(replica)) else {
                return Ok(());
            };
            let documents: String = types.iter().map(|one| (one.describe)(replica)).collect();
            Err(format!("\"{name}\" does not hold for:{documents}"))
        })
    }
}

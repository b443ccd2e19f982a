//! The return value of an edit's closure, and the result for the caller.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
};

use crate::{
    error::Error,
    replica::{Committed, Writes, Written},
    schema::Entity,
};

/// A return value of an edit's closure: nothing, a plain value, or a `Result` with your own types.
/// After an `Err`, nothing is written.
#[diagnostic::on_unimplemented(
    message = "the closure of an edit cannot return `{Self}`",
    note = "return `Result<T, X>`, where `X` is `Send` and implements `From<knot_core::Error>`",
    note = "to return a value of your own type, wrap it: `Ok::<_, knot_core::Error>(value)`"
)]
pub trait Outcome: 'static {
    /// The type of [`Saved::value`].
    type Value: Send + 'static;
    /// The error of the edit: that of the closure, which also takes the errors of the library.
    type Error: From<Error> + Send + 'static;

    /// Returns the value, or the error that cancels the edit.
    ///
    /// # Errors
    /// The closure has returned one.
    fn into_result(self) -> Result<Self::Value, Self::Error>;
}

impl<T: Send + 'static, X: From<Error> + Send + 'static> Outcome for Result<T, X> {
    type Value = T;
    type Error = X;

    fn into_result(self) -> Self {
        self
    }
}

macro_rules! plain {
    ($([$($generic:ident),*] $type:ty),+) => {$(
        impl<$($generic: Send + 'static),*> Outcome for $type {
            type Value = Self;
            type Error = Error;

            fn into_result(self) -> Result<Self, Error> {
                Ok(self)
            }
        }
    )+};
}

plain!([] (), [] bool, [] char, [] String, [] &'static str, [] f32, [] f64);
plain!([] i8, [] i16, [] i32, [] i64, [] i128, [] isize);
plain!([] u8, [] u16, [] u32, [] u64, [] u128, [] usize);
plain!([T] Option<T>, [T] Vec<T>, [T] BTreeSet<T>, [K, T] BTreeMap<K, T>);
plain!([A, B](A, B), [A, B, C](A, B, C));

/// An edit that is on this node's disk. It dereferences to its [`Committed`], which has the id.
#[derive(Clone, Debug)]
pub struct Saved<E, T = ()> {
    /// The closure's return value.
    pub value: T,
    committed: Committed<E>,
}

impl<E, T> Saved<E, T> {
    pub(crate) fn new(value: T, committed: Committed<E>) -> Self {
        Self { value, committed }
    }
}

impl<E, T> Deref for Saved<E, T> {
    type Target = Committed<E>;

    fn deref(&self) -> &Committed<E> {
        &self.committed
    }
}

impl<E: Entity, T> Written<E> for Saved<E, T> {
    fn writes(&self) -> Writes {
        self.committed.writes()
    }
}

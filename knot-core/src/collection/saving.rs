//! The future of an edit.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use parking_lot::Mutex;

use super::Saved;

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The future of an edit. Await it for a `Result<Saved<E, T>, X>`, where `T` and `X` are the value and the error of the
/// closure's [`Outcome`](super::Outcome).
// The future of an `async fn` would name the `Outcome` itself. The compiler then cannot prove that a task is `Send` if `T` or
// `X` has a lifetime, as `Box<dyn Error>` has. The mutex is never locked: it only makes the future `Sync`.
#[must_use = "an edit does nothing until you await it"]
pub struct Saving<'a, E, T, X>(Mutex<Boxed<'a, Result<Saved<E, T>, X>>>);

impl<'a, E, T, X> Saving<'a, E, T, X> {
    pub(super) fn new(edit: impl Future<Output = Result<Saved<E, T>, X>> + Send + 'a) -> Self {
        Self(Mutex::new(Box::pin(edit)))
    }
}

impl<E, T, X> Future for Saving<'_, E, T, X> {
    type Output = Result<Saved<E, T>, X>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.get_mut().0.get_mut().as_mut().poll(context)
    }
}

impl<E, T, X> fmt::Debug for Saving<'_, E, T, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Saving").finish_non_exhaustive()
    }
}

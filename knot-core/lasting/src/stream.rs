//! One end of a stream, and the halves through which its program reads and writes.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use knot_protocol::agent::Open;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::sleep,
};

use crate::{
    budget::Budget,
    machine::{Interruption, MAX_PIECE, Machine},
};

pub(crate) const TICK: Duration = Duration::from_secs(1);

/// One end of a stream. Clones share it.
#[derive(Clone, Debug)]
pub struct Stream(Arc<Mutex<State>>);

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) machine: Machine,
    /// The number of links so far. Only the last one counts.
    pub(crate) links: u64,
    /// The tasks that wait for a change.
    wakers: Vec<Waker>,
}

/// The half that reads. Dropping it before the end makes the other end's writes fail.
///
/// After an [`Interruption`], it returns what has arrived, and then an error with that cause.
#[derive(Debug)]
pub struct Reader(Stream);

/// The half that writes. Dropping it ends its direction, after all that was written.
#[derive(Debug)]
pub struct Writer(Stream);

impl Stream {
    /// Returns the client's end of a session with this purpose. It needs [`keep`](crate::keep).
    pub fn client(open: Open, budget: &Budget) -> (Self, Reader, Writer) {
        Self::new(Machine::new(Some(open), budget))
    }

    /// Returns the agent's end. It needs [`Stream::watch`], and [`Stream::carry`] for each link.
    pub fn agent(budget: &Budget) -> (Self, Reader, Writer) {
        Self::new(Machine::new(None, budget))
    }

    fn new(machine: Machine) -> (Self, Reader, Writer) {
        let stream = Self(Arc::new(Mutex::new(State { machine, links: 0, wakers: Vec::new() })));
        (stream.clone(), Reader(stream.clone()), Writer(stream))
    }

    /// Waits for the purpose of the session. Returns `None` if the stream is over first.
    pub async fn opened(&self) -> Option<Open> {
        self.until(|State { machine, .. }| match machine.take_open() {
            _ if machine.interruption().is_some() => Some(None),
            Some(open) => Some(Some(*open)),
            None => machine.is_over().then_some(None),
        })
        .await
    }

    /// Lets time pass for the stream until it is over. Interrupts it once it has waited for `patience`.
    pub async fn watch(&self, patience: Duration) {
        let expired = async {
            loop {
                sleep(TICK).await;
                self.change(|state| state.machine.tick());
                if self.waited().is_some_and(|waited| waited >= patience) {
                    return;
                }
            }
        };
        tokio::select! {
            () = self.over() => {}
            () = expired => {
                let why = format!("no connection for {} s", patience.as_secs());
                self.interrupt(Interruption::Lost(why));
            }
        }
    }

    /// Waits until the two ends no longer need each other, or the stream is interrupted.
    pub async fn over(&self) {
        self.until(|state| state.machine.is_over().then_some(())).await;
    }

    /// Returns for how long the other end has been silent, if it is out of reach.
    pub fn waited(&self) -> Option<Duration> {
        let State { machine, .. } = &*self.0.lock();
        machine.is_waiting().then(|| Duration::from_secs(machine.silence()))
    }

    /// Ends the stream at this end. The other one notices only that its link closes.
    pub fn interrupt(&self, why: Interruption) {
        self.change(|state| state.machine.interrupt(why));
    }

    /// Returns why the stream has ended early, if it has.
    pub fn interruption(&self) -> Option<Interruption> {
        self.0.lock().machine.interruption().cloned()
    }

    /// Changes the state, and wakes all who wait.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        let result = change(&mut state);
        state.wakers.drain(..).for_each(Waker::wake);
        result
    }

    /// Waits until `attempt` returns something. Only then may it change the state.
    pub(crate) async fn until<T>(&self, mut attempt: impl FnMut(&mut State) -> Option<T>) -> T {
        poll_fn(|context| self.poll(context, &mut attempt)).await
    }

    fn poll<T>(
        &self,
        context: &Context<'_>,
        attempt: impl FnOnce(&mut State) -> Option<T>,
    ) -> Poll<T> {
        let mut state = self.0.lock();
        let Some(result) = attempt(&mut state) else {
            if !state.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                state.wakers.push(context.waker().clone());
            }
            return Poll::Pending;
        };
        state.wakers.drain(..).for_each(Waker::wake);
        Poll::Ready(result)
    }
}

fn error_of(machine: &Machine) -> Option<io::Error> {
    let why = machine.interruption()?.clone();
    Some(io::Error::new(io::ErrorKind::ConnectionAborted, why))
}

impl AsyncRead for Reader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.0.poll(context, |State { machine, .. }| {
            machine.read(to.remaining()).map(Ok).or_else(|| error_of(machine).map(Err))
        });
        read.map_ok(|data| to.put_slice(&data))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.change(|state| state.machine.stop_reading());
    }
}

impl Writer {
    /// Returns the stream of this half.
    pub fn stream(&self) -> &Stream {
        &self.0
    }

    /// Ends the direction, after all that was written.
    pub fn finish(&mut self) {
        self.0.change(|state| state.machine.write(Bytes::new()));
    }

    /// Completes with `true` once the other end has everything after [`Writer::finish`], and with `false` once it
    /// stops reading.
    pub fn delivered(&self) -> impl Future<Output = bool> + Send + use<> {
        let stream = self.0.clone();
        async move {
            let outcome = |State { machine, .. }: &mut State| {
                (machine.is_delivered() || machine.is_refused()).then(|| machine.is_delivered())
            };
            stream.until(outcome).await
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let data = data.get(..MAX_PIECE).unwrap_or(data);
        self.0.poll(context, |State { machine, .. }| {
            if machine.is_closed() {
                return Some(Err(error_of(machine).unwrap_or(io::ErrorKind::BrokenPipe.into())));
            }
            if !data.is_empty() {
                machine.make_room().then(|| machine.write(Bytes::copy_from_slice(data)))?;
            }
            Some(Ok(data.len()))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().finish();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.finish();
    }
}

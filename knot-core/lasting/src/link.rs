//! Carries a stream over one link.

use std::time::Duration;

use knot_protocol::wire::{self, MAX_AGENT_FRAME};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_util::io::InspectReader;

use crate::{
    machine::{Interruption, MAX_PIECE},
    message::Message,
    stream::{State, Stream},
};

/// How long the last frames of a stream may take to leave.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that carries [`Message`]s. Dropping it closes it.
pub struct Link {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
}

impl Link {
    /// Returns the link with these halves.
    pub fn new(
        reader: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        Self { reader: Box::new(reader), writer: Box::new(writer) }
    }
}

/// Tells a stream when its link has gone.
struct Turn(Stream, u64);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.change(|state| (state.links == self.1).then(|| state.machine.unlink()));
    }
}

impl Stream {
    /// Replaces the stream's link at once. The future carries the stream until it is over, or the link is closed or
    /// replaced. It returns why the link has failed, if it has.
    pub fn carry(&self, link: Link) -> impl Future<Output = Result<(), String>> + Send + use<> {
        let number = self.change(|state| {
            state.machine.link();
            state.links += 1;
            state.links
        });
        let turn = Turn(self.clone(), number);
        async move { turn.carry(link).await }
    }
}

impl Turn {
    async fn carry(&self, Link { reader, writer }: Link) -> Result<(), String> {
        let is_useless = |state: &mut State| {
            (state.links != self.1 || state.machine.interruption().is_some()).then_some(())
        };
        let sent = async {
            // After a failed write, the last frames of the other end may still arrive.
            if self.send(writer).await.is_err() {
                tokio::time::sleep(CLOSE_TIMEOUT).await;
                return Err("the connection was closed".to_owned());
            }
            Ok(())
        };
        tokio::select! {
            biased;
            () = self.0.until(is_useless) => Ok(()),
            sent = sent => sent,
            failed = self.receive(reader) => Err(failed),
        }
    }

    /// Sends messages until the stream is over.
    async fn send(&self, mut writer: impl AsyncWrite + Unpin) -> Result<(), wire::Error> {
        loop {
            let next = |state: &mut State| {
                let (mut batch, mut length) = (Vec::new(), 0);
                while state.links == self.1
                    && length < MAX_PIECE
                    && let Some(message) = state.machine.transmit()
                {
                    length += if let Message::Data(data) = &message { data.len() } else { 0 };
                    batch.push(message);
                }
                (!batch.is_empty() || state.machine.is_over()).then_some(batch)
            };
            let batch = self.0.until(next).await;
            if batch.is_empty() {
                timeout(CLOSE_TIMEOUT, writer.shutdown()).await.ok();
                return Ok(());
            }
            let mut frames = Vec::new();
            if let Err(error) = batch.iter().try_for_each(|one| one.append_to(&mut frames)) {
                self.0.interrupt(Interruption::Lost(format!("nothing was run: {error}")));
                return Err(error);
            }
            writer.write_all(&frames).await?;
            writer.flush().await?;
        }
    }

    /// Receives messages until the link fails, and returns why.
    async fn receive(&self, reader: impl AsyncRead + Unpin) -> String {
        let hear = |bytes: &[u8]| {
            if !bytes.is_empty() {
                self.0.change(|state| state.machine.hear());
            }
        };
        let mut reader = InspectReader::new(reader, hear);
        loop {
            let frame = wire::read_raw(&mut reader, MAX_AGENT_FRAME).await;
            match frame.and_then(|frame| frame.as_ref().map(Message::from_frame).transpose()) {
                Ok(Some(message)) => self.0.change(|state| {
                    if state.links == self.1 {
                        state.machine.receive(message);
                    }
                }),
                Ok(None) => return "the connection was closed".to_owned(),
                Err(wire::Error::Unknown(_)) => {}
                Err(wire::Error::Stream(error)) => return error.to_string(),
                Err(error) => return error.to_string(),
            }
        }
    }
}

//! Limits the input of a command in a service to what the agent's program there can hold.
//!
//! The engine's pipes have no way to end a stream ahead of its data. If a command that reads nothing could fill them,
//! the program would never see that end. So the server sends at most [`WINDOW`] bytes that the session has not taken,
//! and the program always reads on.

use std::{future::pending, io};

use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, duplex, split},
    sync::{Mutex, Semaphore},
};

use super::MAX_CHUNK;
use crate::wire::{self, MAX_AGENT_FRAME};

/// Maximum number of bytes that the server has sent, and for which it has no credit back.
pub const WINDOW: usize = 1 << 20;
/// The least credit that is worth a frame, in bytes.
const MIN_CREDIT: usize = WINDOW / 4;

/// A frame between those of the session's output.
#[derive(Serialize, Deserialize)]
enum Credit {
    /// The session has taken this many more bytes of input.
    Taken(usize),
}

/// Relays the server's end of a `session` to the program in a service, until the program's output ends.
///
/// # Errors
/// The program's stream fails, or nobody reads the session's output.
pub async fn connect(
    session: impl AsyncRead + AsyncWrite,
    mut from_service: impl AsyncRead + Unpin,
    to_service: impl AsyncWrite + Unpin,
) -> Result<(), wire::Error> {
    let ((input, mut output), room) = (split(session), Semaphore::new(WINDOW));
    let forth = async {
        // After a failure, the last output may still be on its way.
        send_input(input, to_service, &room).await;
        pending().await
    };
    let back = async {
        while let Some(frame) = wire::read_raw(&mut from_service, MAX_AGENT_FRAME).await? {
            match wire::decode::<Credit>(&frame) {
                // A program in the service can forge this frame.
                Ok(Credit::Taken(count)) => {
                    room.add_permits(count.min(WINDOW.saturating_sub(room.available_permits())));
                }
                Err(_) => pass_frame(&mut output, &frame).await?,
            }
        }
        Ok::<(), wire::Error>(())
    };
    tokio::select! {
        result = back => result,
        never = forth => never,
    }
}

async fn send_input(
    mut input: impl AsyncRead + Unpin,
    mut to_service: impl AsyncWrite + Unpin,
    room: &Semaphore,
) -> Option<()> {
    let mut chunk = Vec::with_capacity(MAX_CHUNK);
    while input.read_buf(&mut chunk).await.ok()? > 0 {
        room.acquire_many(u32::try_from(chunk.len()).ok()?).await.ok()?.forget();
        to_service.write_all(&chunk).await.ok()?;
        chunk.clear();
    }
    Some(())
}

/// Relays the `input` and `output` of a session in a service to the server, until the server's stream ends.
pub async fn serve(
    mut input: impl AsyncWrite + Unpin,
    mut output: impl AsyncRead + Unpin,
    mut from_server: impl AsyncRead + Unpin,
    to_server: impl AsyncWrite + Unpin,
) {
    let ((mut queue, mut queued), to_server) = (duplex(WINDOW), Mutex::new(to_server));
    let forth = async {
        let (mut chunk, mut taken) = (Vec::with_capacity(MAX_CHUNK), 0);
        while let Ok(count @ 1..) = queued.read_buf(&mut chunk).await {
            // Once the session has ended, its input is discarded.
            input.write_all(&chunk).await.ok();
            chunk.clear();
            taken += count;
            if taken >= MIN_CREDIT {
                let credit = Credit::Taken(std::mem::take(&mut taken));
                let mut to_server = to_server.lock().await;
                wire::write_frame(&mut *to_server, &credit, MAX_AGENT_FRAME).await.ok();
            }
        }
    };
    let back = async {
        while let Ok(Some(frame)) = wire::read_raw(&mut output, MAX_AGENT_FRAME).await {
            let mut to_server = to_server.lock().await;
            pass_frame(&mut *to_server, &frame).await.ok();
        }
    };
    tokio::select! {
        _ = copy(&mut from_server, &mut queue) => {}
        // The queue stays open, so this never ends.
        _ = async { tokio::join!(forth, back) } => {}
    }
}

/// Writes a frame that [`wire::read_raw`] has returned.
async fn pass_frame(to: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    let header = u32::try_from(frame.len()).map_err(io::Error::other)?.to_be_bytes();
    to.write_all(&[header.as_slice(), frame].concat()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_session_that_reads_nothing_still_sees_the_end_of_its_stream() {
        let ((mut client, session), (input, _unread)) = (duplex(MAX_CHUNK), duplex(MAX_CHUNK));
        let ((to_service, from_server), (to_server, from_service)) =
            (duplex(WINDOW / 8), duplex(64));
        let service = tokio::spawn(serve(input, tokio::io::empty(), from_server, to_server));
        let server = tokio::spawn(connect(session, from_service, to_service));
        tokio::spawn(async move { copy(&mut tokio::io::repeat(0), &mut client).await });
        // The tasks share this thread, so they fill every buffer.
        for _ in 0..10_000 {
            tokio::task::yield_now().await;
        }
        assert!(!service.is_finished());
        server.abort();
        tokio::time::timeout(std::time::Duration::from_secs(60), service).await.unwrap().unwrap();
    }
}

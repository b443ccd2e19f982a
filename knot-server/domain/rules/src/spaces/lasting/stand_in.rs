//! Plays the agent's end of a lasting stream for an older agent, so that clients need not know its version.

use std::io;

use knot_core::{
    agent::Open,
    id::Id,
    model::Space,
    wire::{self, MAX_AGENT_FRAME},
};
use knot_lasting::{
    Budget, Interruption, Link, MAX_PATIENCE, MAX_PIECE, Reader, Stream, Writer, with_header,
};
use knot_server_state::app::{
    App,
    agent_stream::{self, Session},
};
use tokio::io::{AsyncWriteExt as _, BufReader, copy, copy_buf, duplex, split};
use tokio_util::sync::CancellationToken;

/// The memory for the large windows of one stream, in bytes.
const MEMORY: u64 = 16 << 20;

/// Returns the only link of a new stream. Its session ends with that link.
pub fn stand_in(app: &App, space: Id<Space>) -> Session {
    let ((reader, writer), (far_reader, far_writer)) = {
        let (near, far) = duplex(2 * MAX_PIECE);
        (split(near), split(far))
    };
    let (stream, input, output) = Stream::agent(&Budget::new(MEMORY));
    let app = app.clone();
    tokio::spawn(async move {
        let carried = async {
            tokio::select! {
                _ = stream.carry(Link::new(far_reader, far_writer)) => {}
                // It also ends when the stream is over, before the link has sent the last status.
                never = async { stream.watch(MAX_PATIENCE).await; std::future::pending().await } => never,
            }
            stream.interrupt(Interruption::Lost("the client has disconnected".to_owned()));
        };
        tokio::join!(carried, serve(&app, space, &stream, input, output));
    });
    let (reader, writer) = (Box::new(reader), Box::new(writer));
    Session { reader, writer, bound: None, lost: CancellationToken::new() }
}

/// Copies between the stream and a plain session.
async fn serve(
    app: &App,
    space: Id<Space>,
    stream: &Stream,
    mut input: Reader,
    mut output: Writer,
) {
    let Some(open) = stream.opened().await else { return };
    let delivered = output.delivered();
    let copied = async {
        let opened = agent_stream::open(&*app.reach, space, &open).await;
        let Session { mut reader, mut writer, .. } = opened.map_err(io::Error::other)?;
        let forth = async {
            // The agent may stop reading before its last output has arrived.
            if copy(&mut input, &mut writer).await.is_ok() {
                writer.shutdown().await.ok();
            }
            drop(input);
            Ok(())
        };
        let back = async {
            if matches!(open, Open::Exec(_)) {
                // Each frame of a command is one piece.
                while let Some(frame) =
                    wire::read_raw(&mut reader, MAX_AGENT_FRAME).await.map_err(io::Error::other)?
                {
                    output.write_all(&with_header(&frame)).await?;
                }
            } else {
                copy_buf(&mut BufReader::with_capacity(MAX_PIECE, reader), &mut output).await?;
            }
            output.shutdown().await
        };
        tokio::try_join!(forth, back)
    };
    tokio::select! {
        biased;
        false = delivered => {}
        copied = copied => if let Err(error) = copied {
            stream.interrupt(Interruption::Lost(error.to_string()));
        },
    }
}

//! The agent's own SFTP server: reads requests, and answers them in their order.
//!
//! OpenSSH's `sftp-server` is its specification. `tests/agent/sftp.rs` compares the two.

use std::{io, path::PathBuf};

use knot_protocol::sftp::{Code, MAX_PACKET, Request, Response, VERSION, read_packet};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    task::spawn_blocking,
};
use tokio_util::sync::CancellationToken;

use super::{files::Files, status::Failed};

/// Serves files until the stream ends or carries an invalid packet. Relative paths begin in `home`.
pub(super) async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, home: PathBuf) {
    if let Err(error) = answer_all(stream, home).await
        && error.kind() != io::ErrorKind::UnexpectedEof
    {
        tracing::debug!(%error, "an SFTP session failed");
    }
}

async fn answer_all(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    home: PathBuf,
) -> io::Result<()> {
    let ended = CancellationToken::new();
    let _end = ended.clone().drop_guard();
    let mut files = spawn_blocking(move || Files::new(&home, ended)).await??;
    loop {
        let packet = read_packet(&mut stream).await?;
        let (id, request) = Request::decode(packet).map_err(io::Error::other)?;
        // A request may block on the disk.
        let answered =
            spawn_blocking(move || (answer(|one| files.answer(one), id, request), files));
        let response;
        (response, files) = answered.await?;
        stream.write_all(&response).await?;
        stream.flush().await?;
    }
}

/// Returns the packet that answers a request.
pub(super) fn answer(
    carry_out: impl FnOnce(Request) -> Result<Response, Failed>,
    id: u32,
    request: Option<Request>,
) -> Vec<u8> {
    let number = if request == Some(Request::Init) { VERSION } else { id };
    let response = match request {
        Some(request) => carry_out(request),
        None => Err(Failed::new(Code::UNSUPPORTED, "Operation unsupported")),
    };
    let packet = response.unwrap_or_else(Failed::response).encode(number);
    if packet.len() > MAX_PACKET {
        return Failed::new(Code::FAILURE, "the response is too long").response().encode(number);
    }
    packet
}

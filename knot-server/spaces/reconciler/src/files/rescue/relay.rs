//! Passes the packets of SFTP between a client and a helper, and holds back the first one that may change a file.

use std::io;

use bytes::Bytes;
use knot_core::sftp::{OpenFlags, Request, read_packet};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};

use crate::files::BUFFER;

/// Relays until both directions have ended, or one fails. No file changes until `before_change` has ended.
pub(super) async fn run(
    client: impl AsyncRead + AsyncWrite,
    to_helper: impl AsyncWrite + Unpin,
    from_helper: impl AsyncRead + Unpin,
    before_change: impl Future<Output = ()>,
) -> io::Result<()> {
    let (from_client, to_client) = split(client);
    let requests = pass_requests(from_client, to_helper, before_change);
    tokio::try_join!(requests, pass_responses(from_helper, to_client)).map(drop)
}

async fn pass_requests(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    before_change: impl Future<Output = ()>,
) -> io::Result<()> {
    let mut before_change = Some(before_change);
    while let Ok(packet) = read_packet(&mut from).await {
        if let Some(first) = before_change.take_if(|_| !only_reads(packet.clone())) {
            first.await;
        }
        let length = u32::try_from(packet.len()).map_err(io::Error::other)?;
        let mut framed = length.to_be_bytes().to_vec();
        framed.extend_from_slice(&packet);
        to.write_all(&framed).await?;
    }
    to.shutdown().await
}

async fn pass_responses(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut data = Vec::<u8>::with_capacity(BUFFER);
    while from.read_buf(&mut data).await? > 0 {
        to.write_all(&data).await?;
        to.flush().await?;
        data.clear();
    }
    to.shutdown().await
}

/// Returns whether a packet is known to change no file.
fn only_reads(packet: Bytes) -> bool {
    let Ok((_, Some(request))) = Request::decode(packet) else { return false };
    matches!(
        request,
        Request::Open { flags: OpenFlags::READ, .. }
            | Request::Init
            | Request::Limits
            | Request::Close { .. }
            | Request::Read { .. }
            | Request::Stat { .. }
            | Request::Lstat { .. }
            | Request::Fstat { .. }
            | Request::Opendir { .. }
            | Request::Readdir { .. }
            | Request::Readlink { .. }
            | Request::Realpath { .. }
    )
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;
    use knot_core::sftp::Attributes;

    use super::*;

    #[test]
    fn the_first_change_waits_and_earlier_reads_do_not() {
        let (path, attributes) = (Bytes::from("notes"), Attributes::default());
        let open = |flags| Request::Open { path: path.clone(), flags, attributes }.encode(1);
        let reads = [Request::Init.encode(3), open(OpenFlags::READ)].concat();
        let unknown = vec![0, 0, 0, 5, 99, 0, 0, 0, 1];
        let remove = Request::Remove { path: path.clone() }.encode(2);
        for change in [open(OpenFlags::READ | OpenFlags::TRUNCATE), remove, unknown] {
            let all = [reads.clone(), change, reads.clone()].concat();
            let (mut early, mut late) = (Vec::<u8>::new(), Vec::<u8>::new());
            assert!(pass_requests(all.as_slice(), &mut early, pending()).now_or_never().is_none());
            pass_requests(all.as_slice(), &mut late, ready(())).now_or_never().unwrap().unwrap();
            assert_eq!((early, late), (reads.clone(), all));
        }
    }
}

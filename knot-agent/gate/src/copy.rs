//! Copies between two connections within the kernel.

use std::io;

use rustix::{
    net::{Shutdown, shutdown},
    pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice},
};
use tokio::{io::Interest, net::TcpStream, task::coop::consume_budget};

/// The size of a pipe that has been full once, in bytes.
const LARGE_PIPE_SIZE: usize = 256 << 10;
/// The default size of a pipe, in bytes.
const SMALL_PIPE_SIZE: usize = 64 << 10;

/// Copies in both directions, until both have ended.
pub(crate) async fn both_ways(a: &TcpStream, b: &TcpStream) -> io::Result<()> {
    tokio::try_join!(one_way(a, b), one_way(b, a)).map(drop)
}

async fn one_way(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    let (flags, mut is_large) = (SpliceFlags::MOVE | SpliceFlags::NONBLOCK, false);
    loop {
        consume_budget().await;
        // The pipe is empty here, so only the connection can make this wait.
        let fill = || Ok(splice(from, None, &writer, None, LARGE_PIPE_SIZE, flags)?);
        let mut left = from.async_io(Interest::READABLE, fill).await?;
        if left == 0 {
            return Ok(shutdown(to, Shutdown::Write)?);
        }
        if left >= SMALL_PIPE_SIZE / 2 && !std::mem::replace(&mut is_large, true) {
            // The kernel limits the sum of a user's pipes.
            let _ = fcntl_setpipe_size(&writer, LARGE_PIPE_SIZE);
        }
        while left > 0 {
            let drain = || Ok(splice(&reader, None, to, None, left, flags)?);
            left -= to.async_io(Interest::WRITABLE, drain).await?;
        }
    }
}

//! Lasting streams: sessions with an agent that continue after their connection is lost.
//!
//! One end is the agent. The other, the *client*, is the `knot` command or an SSH gateway. A *link* carries the
//! stream for a while, through any server. Each end keeps what it has written until the other one confirms it, and
//! sends it again on the next link.
//!
//! The agent names a stream before the client says what to run. So a request that is repeated, or that a frozen server
//! delivers late, runs nothing twice.
//!
//! - `message` has the frames, which `WIRE.md` of knot-protocol describes.
//! - `machine` has the rules, without a socket or a clock. `budget` bounds its memory.
//! - `stream` has the halves that programs use, and `link` carries them.
//! - `client` finds the next link.

#![forbid(unsafe_code)]

mod budget;
mod client;
mod link;
mod machine;
mod message;
mod stream;
#[cfg(test)]
mod tests;

pub use self::{
    budget::Budget,
    client::{Redial, gave_up, keep},
    link::Link,
    machine::Interruption,
    message::{
        Holder, MAX_PATIENCE, Message, Remark, Reply, Request, Status, with_header, without_header,
    },
    stream::{Reader, Stream, Writer},
};

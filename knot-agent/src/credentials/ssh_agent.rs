//! An SSH agent whose keys are on the servers. It lists keys and signs, and refuses all else.
//!
//! To add keys, users start their own `ssh-agent`. An agent that `ssh -A` forwards takes precedence over this one.

use std::{io, time::Duration};

use bytes::Bytes;
use knot_protocol::agent::credentials::{Reply, Wanted, put_string, take_string};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    time::timeout,
};

use super::asking::Asker;

/// Maximum length of a message, in bytes.
const MAX_MESSAGE: u32 = 64 << 10;
/// How long a connection may last without a message. `ssh` may wait for its user in between.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

const FAILURE: u8 = 5;
const REQUEST_IDENTITIES: u8 = 11;
const IDENTITIES_ANSWER: u8 = 12;
const SIGN_REQUEST: u8 = 13;
const SIGN_RESPONSE: u8 = 14;

/// Answers the messages of one connection, until it ends.
pub(super) async fn serve(mut stream: UnixStream, asker: &Asker) -> io::Result<()> {
    while timeout(IDLE_TIMEOUT, exchange(&mut stream, asker)).await?? {}
    Ok(())
}

/// Answers one message. Returns whether the connection continues.
async fn exchange(stream: &mut UnixStream, asker: &Asker) -> io::Result<bool> {
    let Ok(length @ ..=MAX_MESSAGE) = stream.read_u32().await else { return Ok(false) };
    let mut message = vec![0; length as usize];
    stream.read_exact(&mut message).await?;
    let response = match wanted(&message) {
        Some(wanted) => {
            let is_list = matches!(wanted, Wanted::Keys {});
            response(asker.ask(wanted).await, is_list)
        }
        None => vec![FAILURE],
    };
    let mut framed = Vec::new();
    put_string(&mut framed, &response);
    stream.write_all(&framed).await?;
    Ok(true)
}

/// Returns what a message asks for, if a server can answer it.
fn wanted(message: &[u8]) -> Option<Wanted> {
    match message.split_first()? {
        (&REQUEST_IDENTITIES, []) => Some(Wanted::Keys {}),
        (&SIGN_REQUEST, mut rest) => {
            let key = Bytes::copy_from_slice(take_string(&mut rest)?);
            let data = Bytes::copy_from_slice(take_string(&mut rest)?);
            Some(Wanted::Signature { key, data })
        }
        _ => None,
    }
}

fn response(reply: Reply, is_list: bool) -> Vec<u8> {
    match reply {
        Reply::Keys { keys } => {
            let mut message = vec![IDENTITIES_ANSWER];
            message.extend(u32::try_from(keys.len()).unwrap_or_default().to_be_bytes());
            for key in keys {
                put_string(&mut message, &key.blob);
                put_string(&mut message, key.name.as_bytes());
            }
            message
        }
        Reply::Signature { signature } => {
            let mut message = vec![SIGN_RESPONSE];
            put_string(&mut message, &signature);
            message
        }
        _ if is_list => vec![IDENTITIES_ANSWER, 0, 0, 0, 0],
        _ => vec![FAILURE],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_requests_to_list_and_to_sign_reach_a_server() {
        assert_eq!(wanted(&[REQUEST_IDENTITIES]), Some(Wanted::Keys {}));
        let sign = b"\x0d\0\0\0\x01k\0\0\0\x02da\0\0\0\0";
        assert_eq!(wanted(sign), Some(Wanted::Signature { key: "k".into(), data: "da".into() }));
        let (add_key, lock) = (b"\x11\0\0\0\0", b"\x16\0\0\0\0");
        for message in [&b""[..], &sign[..11], b"\x0d\xff\xff\xff\xff", add_key, lock] {
            assert_eq!(wanted(message), None);
        }
    }
}

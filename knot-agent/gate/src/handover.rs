//! Passes open sockets from one process to another. A socket stays in the network in which it was opened.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    cmsg_space,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
    },
};

/// Maximum number of sockets in one message.
const MAX_SOCKETS: usize = 3;

/// Sends open sockets, or none, over a Unix socket.
///
/// # Errors
/// There are too many, or the other process has ended.
pub fn send(to: impl AsFd, sockets: &[OwnedFd]) -> io::Result<()> {
    let sockets: Vec<_> = sockets.iter().map(AsFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(MAX_SOCKETS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !sockets.is_empty() && !control.push(SendAncillaryMessage::ScmRights(&sockets)) {
        return Err(io::Error::other("too many sockets in one message"));
    }
    // Sockets can only accompany data.
    sendmsg(to, &[IoSlice::new(b".")], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives the sockets of one [`send`].
///
/// # Errors
/// The other process has ended.
pub fn receive(from: impl AsFd) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(MAX_SOCKETS))];
    let (mut control, mut byte) = (RecvAncillaryBuffer::new(&mut space), [0]);
    let received =
        recvmsg(from, &mut [IoSliceMut::new(&mut byte)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    if received.bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut sockets = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received_sockets) = message {
            sockets.extend(received_sockets);
        }
    }
    Ok(sockets)
}

#[cfg(test)]
mod tests {
    use std::{net::UdpSocket, os::unix::net::UnixStream};

    use super::*;

    #[test]
    fn sockets_arrive_in_order_and_the_end_of_the_sender_is_an_error() {
        let (here, there) = UnixStream::pair().unwrap();
        let sockets = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let ports = sockets.each_ref().map(|socket| socket.local_addr().unwrap().port());
        send(&here, &sockets.map(OwnedFd::from)).unwrap();
        send(&here, &[]).unwrap();
        drop(here);
        let received = receive(&there).unwrap().into_iter().map(UdpSocket::from);
        assert_eq!(received.map(|one| one.local_addr().unwrap().port()).collect::<Vec<_>>(), ports);
        assert_eq!(receive(&there).unwrap().len(), 0);
        assert_eq!(receive(&there).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}

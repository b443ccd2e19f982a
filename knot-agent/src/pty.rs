//! Pseudoterminals, as the agent controls them.
//!
//! A terminal's size in pixels is 0, because the protocol carries only columns and rows. Programs
//! can ask the user's terminal with `CSI 14 t`.

use std::{
    fs::OpenOptions,
    io,
    os::{fd::OwnedFd, unix::fs::OpenOptionsExt as _},
    sync::Arc,
};

use knot_protocol::agent::TerminalSize;
use parking_lot::Mutex;
use rustix::{
    fs::{OFlags, fcntl_getfl, fcntl_setfl},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{
        InputModes, OptionalActions, SpecialCodeIndex, Winsize, tcgetattr, tcgetpgrp, tcsetattr,
        tcsetwinsize,
    },
};
use tokio::net::unix::pipe;

use crate::children::Group;

/// The agent's end of a pseudoterminal, until it is closed. Clones share it.
#[derive(Clone, Debug)]
pub struct Pty(Arc<Mutex<Option<OwnedFd>>>);

/// A new pseudoterminal with both of its ends.
#[derive(Debug)]
pub struct PtyPair {
    /// Controls the terminal.
    pub terminal: Pty,
    /// Types into the terminal. (For the async runtime, a terminal resembles a pipe in each
    /// direction.)
    pub input: pipe::Sender,
    /// Reads the terminal's output. Linux returns an error when nobody holds the other end any
    /// longer.
    pub output: pipe::Receiver,
    /// The end that becomes stdin, stdout and stderr of a command.
    pub theirs: OwnedFd,
}

impl Pty {
    /// Opens a new terminal for UTF-8.
    ///
    /// # Errors
    /// Fails if the system cannot open a pseudoterminal.
    pub fn open(size: TerminalSize) -> io::Result<PtyPair> {
        let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        grantpt(&ours)?;
        unlockpt(&ours)?;
        tcsetwinsize(&ours, winsize(size))?;
        let theirs = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(i32::from_ne_bytes(OFlags::NOCTTY.bits().to_ne_bytes()))
            .open(their_path(&ours)?)?;
        let mut modes = tcgetattr(&theirs)?;
        modes.input_modes.insert(InputModes::IUTF8);
        tcsetattr(&theirs, OptionalActions::Now, &modes)?;
        let flags = fcntl_getfl(&ours)?;
        fcntl_setfl(&ours, flags | OFlags::NONBLOCK)?;
        Ok(PtyPair {
            input: pipe::Sender::from_owned_fd_unchecked(ours.try_clone()?)?,
            output: pipe::Receiver::from_owned_fd_unchecked(ours.try_clone()?)?,
            terminal: Self(Arc::new(Mutex::new(Some(ours)))),
            theirs: theirs.into(),
        })
    }

    /// Returns the path of the other end.
    pub(crate) fn path(&self) -> Option<String> {
        their_path(self.0.lock().as_ref()?).ok()
    }

    /// Changes the size. Linux notifies the foreground process group.
    ///
    /// # Errors
    /// Fails if the system refuses.
    pub fn resize(&self, size: TerminalSize) -> io::Result<()> {
        self.0.lock().as_ref().map_or(Ok(()), |ours| Ok(tcsetwinsize(ours, winsize(size))?))
    }

    /// Returns the foreground process group.
    pub fn foreground(&self) -> Option<Group> {
        tcgetpgrp(self.0.lock().as_ref()?).ok().map(Group::new)
    }

    /// Returns the character that ends the input, by default control-D.
    pub fn end_of_file(&self) -> Option<u8> {
        let modes = tcgetattr(self.0.lock().as_ref()?).ok()?;
        Some(modes.special_codes[SpecialCodeIndex::VEOF])
    }

    /// Closes this end. Linux hangs up the terminal once its input and output are dropped too.
    pub fn close(&self) {
        self.0.lock().take();
    }
}

fn their_path(ours: &OwnedFd) -> io::Result<String> {
    Ok(ptsname(ours, Vec::new())?.to_string_lossy().into_owned())
}

fn winsize(size: TerminalSize) -> Winsize {
    Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 }
}

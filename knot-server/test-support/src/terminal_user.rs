//! A user at a terminal that runs a program.

use std::{
    os::fd::OwnedFd,
    process::{Child, Command},
};

use rustix::termios::{InputModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use crate::screen::{Screen, put_on, resize};

/// A user at a terminal. The program on it is killed on drop.
pub struct TerminalUser {
    screen: Screen,
    pub line: OwnedFd,
    pub child: Child,
}

impl TerminalUser {
    /// Starts a program on a new UTF-8 terminal of 101 columns and 33 rows, whose erase key is Ctrl+H.
    pub fn at(command: &mut Command) -> Self {
        let (screen, line) = Screen::new();
        resize(&line, 101, 33);
        let mut modes = tcgetattr(&line).unwrap();
        modes.special_codes[SpecialCodeIndex::VERASE] = 8;
        modes.input_modes.insert(InputModes::IUTF8);
        tcsetattr(&line, OptionalActions::Now, &modes).unwrap();
        let child = put_on(command, &line).spawn().unwrap();
        Self { screen, line, child }
    }

    pub fn types(&mut self, keys: &str) {
        self.screen.types(keys);
    }

    /// Waits until the screen shows `text`, and returns all output since the last call.
    #[track_caller]
    pub fn sees(&mut self, text: &str) -> String {
        self.screen.sees(text)
    }
}

impl Drop for TerminalUser {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

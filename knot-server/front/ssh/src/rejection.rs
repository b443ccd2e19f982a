//! Tells a client whose keys were rejected that this server may lack new keys.
//!
//! The library sends a banner only before the first key, so every user would see it. Instead, a rejection offers the
//! method `keyboard-interactive`, which clients try after their last key. It shows the note, asks nothing, and fails.
//! With `BatchMode`, `ssh` skips that method, and so does not show the note.

use russh::{MethodKind, MethodSet, server::Auth};

const NOTE: &str = "knot: some servers cannot be reached, so a new SSH key may not work here yet";

/// The replies to the failed attempts of one connection.
#[derive(Default)]
pub(super) struct Rejections {
    note: Note,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Note {
    #[default]
    NotNeeded,
    Offered,
    Shown,
}

impl Rejections {
    /// Returns the reply to an unknown key.
    pub(super) fn unknown_key(&mut self, is_cut_off: bool) -> Auth {
        if !is_cut_off || self.note == Note::Shown {
            return Auth::reject();
        }
        self.note = Note::Offered;
        continue_with(&[MethodKind::PublicKey, MethodKind::KeyboardInteractive])
    }

    /// Returns the reply to each message of the method `keyboard-interactive`. It never accepts.
    pub(super) fn interactive(&mut self) -> Auth {
        if self.note != Note::Offered {
            return continue_with(&[MethodKind::PublicKey]);
        }
        self.note = Note::Shown;
        Auth::Partial { name: "".into(), instructions: NOTE.into(), prompts: Vec::new().into() }
    }
}

fn continue_with(methods: &[MethodKind]) -> Auth {
    Auth::Reject { proceed_with_methods: Some(MethodSet::from(methods)), partial_success: false }
}

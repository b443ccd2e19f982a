//! Decides when a command counts as use of its space.
//!
//! Usually a client waits for its command, however quiet that is. But if an SSH client has no terminal, has sent input
//! and keeps it open, then two programs are talking. A desktop editor does that all night. Such a *conversation* counts
//! only by its traffic.

use std::time::Instant;

use knot_protocol::agent::CommandSpec;
use parking_lot::Mutex;

use crate::activity::{Activity, Traffic};

/// Records the use by one command.
pub(super) struct Attention<'a> {
    activity: &'a Activity,
    phase: Mutex<Phase>,
}

enum Phase {
    /// The first input would begin a conversation.
    Undecided,
    Conversation {
        input: Traffic,
        output: Traffic,
    },
    Awaited,
}

impl<'a> Attention<'a> {
    pub(super) fn new(spec: &CommandSpec, activity: &'a Activity) -> Self {
        let may_converse =
            spec.terminal.is_none() && spec.environment.contains_key("SSH_CONNECTION");
        let phase = if may_converse { Phase::Undecided } else { Phase::Awaited };
        Self { activity, phase: Mutex::new(phase) }
    }

    /// Returns whether somebody waits for the command to end.
    pub(super) fn is_awaited(&self) -> bool {
        !matches!(*self.phase.lock(), Phase::Conversation { .. })
    }

    pub(super) fn input(&self, bytes: usize) {
        let phase = &mut *self.phase.lock();
        match phase {
            Phase::Undecided => {
                *phase =
                    Phase::Conversation { input: Traffic::default(), output: Traffic::default() };
                self.activity.touch();
            }
            Phase::Conversation { input, .. } => self.count(input, bytes),
            Phase::Awaited => self.activity.touch(),
        }
    }

    pub(super) fn output(&self, bytes: usize) {
        match &mut *self.phase.lock() {
            Phase::Conversation { output, .. } => self.count(output, bytes),
            Phase::Undecided | Phase::Awaited => self.activity.touch(),
        }
    }

    pub(super) fn end_input(&self) {
        *self.phase.lock() = Phase::Awaited;
    }

    fn count(&self, traffic: &mut Traffic, bytes: usize) {
        if traffic.is_use(bytes, Instant::now()) {
            self.activity.touch();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_conversation_over_ssh_is_judged_by_its_traffic() {
        let activity = Activity::new(Instant::now());
        let mut spec = CommandSpec::default();
        let exec = Attention::new(&spec, &activity);
        exec.input(40);
        assert!(exec.is_awaited());

        spec.environment.insert("SSH_CONNECTION".to_owned(), String::new());
        let ssh = Attention::new(&spec, &activity);
        assert!(ssh.is_awaited(), "ssh app.knot make");
        ssh.input(40);
        let before = activity.last();
        ssh.output(1);
        ssh.input(20);
        assert!(!ssh.is_awaited() && activity.last() == before, "an open editor");
        ssh.output(4_000);
        assert!(activity.last() > before);
        ssh.end_input();
        assert!(ssh.is_awaited(), "ssh app.knot sh < script");
    }
}

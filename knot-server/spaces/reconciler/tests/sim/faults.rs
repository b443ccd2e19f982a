//! The faults of an engine's calls, and the choice of the call that suffers one.

use tokio_util::sync::CancellationToken;

/// A call of a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Probe,
    List,
    ListVolumes,
    Logs,
    Start,
    StartHelper,
    Stop,
    StopHelper,
    Pause,
    EnsureVolume,
    RemoveVolume,
    RemoveLeftovers,
}

impl Call {
    pub(crate) const ALL: [Self; 12] = [
        Self::Probe,
        Self::List,
        Self::ListVolumes,
        Self::Logs,
        Self::Start,
        Self::StartHelper,
        Self::Stop,
        Self::StopHelper,
        Self::Pause,
        Self::EnsureVolume,
        Self::RemoveVolume,
        Self::RemoveLeftovers,
    ];

    /// Returns whether the call can change the engine.
    pub(crate) fn has_effect(self) -> bool {
        !matches!(self, Self::Probe | Self::List | Self::ListVolumes | Self::Logs)
    }

    /// Returns the faults that a home can tell apart in this call.
    pub(crate) fn faults(self) -> &'static [Fault] {
        use Fault::{Fails, Hangs, KillsAfter, KillsBefore, LosesAnswer};
        match self.has_effect() {
            true => &[Fails, Hangs, KillsBefore, LosesAnswer, KillsAfter],
            false => &[Fails, Hangs, KillsBefore],
        }
    }
}

/// The way in which a call goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The call returns an error, and has no effect.
    Fails,
    /// The call has no effect, and returns an error only after the home's deadlines for a start and a stop.
    Hangs,
    /// The call has its effect, but returns an error.
    LosesAnswer,
    /// The server is killed before the call has its effect. The server then starts again.
    KillsBefore,
    /// The server is killed after the call has had its effect. The server then starts again.
    KillsAfter,
}

/// The faults that await calls of one engine.
#[derive(Default)]
pub(crate) struct Faults {
    /// Each fault, with the number of calls that it still spares.
    planned: Vec<(Call, usize, Fault)>,
    /// All calls so far.
    pub(crate) calls: Vec<Call>,
    /// Once this is cancelled, a call that hangs fails at once.
    pub(crate) end_of_hangs: CancellationToken,
    /// Whether each call fails. The containers keep running.
    pub(crate) is_down: bool,
    /// Whether the disk has no room for another container or volume.
    pub(crate) is_full: bool,
}

impl Faults {
    /// Lets one call go wrong, after `spared` further calls of its kind.
    pub(crate) fn plan(&mut self, call: Call, spared: usize, fault: Fault) {
        self.planned.push((call, spared, fault));
    }

    /// Withdraws the faults that have not happened. Returns whether there were any.
    pub(crate) fn withdraw(&mut self) -> bool {
        !std::mem::take(&mut self.planned).is_empty()
    }

    /// Counts a call, and returns its fault.
    pub(crate) fn next(&mut self, call: Call) -> Option<Fault> {
        self.calls.push(call);
        let due = self.planned.iter().position(|(kind, spared, _)| (*kind, *spared) == (call, 0));
        for (_, spared, _) in self.planned.iter_mut().filter(|(kind, ..)| *kind == call) {
            *spared = spared.saturating_sub(1);
        }
        due.map(|at| self.planned.remove(at).2)
    }
}

//! The steps that a seed stands for.

use rand::{
    RngExt as _, SeedableRng as _,
    rngs::Xoshiro256PlusPlus,
    seq::{IndexedRandom as _, SliceRandom as _},
};

/// The paths of the first volume and of later ones. The image has files at those that begin with `/image`.
pub(super) const VOLUMES: [&str; 4] = ["/volume", "/image/later", "/later", "/deep/er/later"];
/// Smaller seeds take each action only once. The slow tier plays these.
const FIRST_LONG_SEED: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    /// A setting that Docker changes in place.
    NewLimit,
    /// A setting that no engine changes in place.
    NewContainer,
    NewVolume,
    Copy,
    Move,
    /// A backup, and its restore into the space itself.
    Restore,
    /// A backup, the loss of the home, and a recovery.
    Recover,
    Undelete,
}

impl Action {
    const ALL: [Self; 8] = [
        Self::NewLimit,
        Self::NewContainer,
        Self::NewVolume,
        Self::Copy,
        Self::Move,
        Self::Restore,
        Self::Recover,
        Self::Undelete,
    ];

    pub(super) fn changes_template(self) -> bool {
        matches!(self, Self::NewLimit | Self::NewContainer | Self::NewVolume)
    }

    /// Returns whether a stopped space gets its files only at the next start.
    fn restores(self) -> bool {
        matches!(self, Self::Restore | Self::Recover | Self::Undelete)
    }
}

/// The state of the space during a step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    Running,
    Stopped,
    /// The next step follows without a start, so it may meet a system that is not unpacked yet.
    StaysStopped,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) state: State,
    /// The seed of the edits before the step.
    pub(super) edits: u64,
}

pub(super) struct Story {
    /// The user of the image. Only root's agent reads the files without a helper.
    pub(super) user: u32,
    pub(super) retention_hours: u32,
    pub(super) steps: Vec<Step>,
    /// The paths of the volumes, in the order in which the template gains them.
    volumes: [&'static str; VOLUMES.len()],
}

impl Story {
    pub(super) fn random(seed: u64) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut actions = Action::ALL.repeat(if seed < FIRST_LONG_SEED { 1 } else { 2 });
        actions.shuffle(&mut random);
        let mut steps: Vec<Step> = Vec::new();
        for action in actions {
            let is_stopped = steps.last().is_some_and(|last| last.state == State::StaysStopped);
            let state = match (is_stopped || random.random_bool(0.4), random.random_bool(0.5)) {
                (false, _) => State::Running,
                (true, true) if !action.restores() => State::StaysStopped,
                (true, _) => State::Stopped,
            };
            steps.push(Step { action, state, edits: random.random() });
        }
        let mut volumes = VOLUMES;
        volumes[1..].rotate_left(seed as usize % (VOLUMES.len() - 1));
        let user = if seed.is_multiple_of(2) { 0 } else { 1500 };
        Self { user, retention_hours: *[0, 24].choose(&mut random).unwrap(), steps, volumes }
    }

    /// Returns the lines of the template after this many steps.
    pub(super) fn template(&self, steps: usize) -> String {
        let count = |action: Action| {
            self.steps[..steps].iter().filter(|step| step.action == action).count()
        };
        let volumes = self.volumes[..=count(Action::NewVolume)].iter().enumerate();
        let volumes: Vec<_> = volumes.map(|(n, path)| format!("v{n}: {path}")).collect();
        format!(
            "memory: {}m\nshm_size: {}m\nvolumes: {{{}}}\n",
            500 + count(Action::NewLimit),
            70 + count(Action::NewContainer),
            volumes.join(", ")
        )
    }
}

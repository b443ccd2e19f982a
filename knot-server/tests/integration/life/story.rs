//! Stories and their steps: how they are generated, printed and read.

use std::{fmt, str::FromStr};

use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus, seq::IndexedRandom as _};

/// The number of steps in a random story.
const LENGTH: usize = 50;

/// Declares the actions, each with its weight in random stories, and its route.
macro_rules! actions {
    ($($name:ident $weight:literal $route:literal,)*) => {
        /// Something that a user, an admin or a machine does.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Action { $($name),* }

        const ACTIONS: &[(Action, u32, &str)] = &[$((Action::$name, $weight, $route)),*];
    };
}

actions! {
    Create 2 "POST /spaces",
    CreateConfined 2 "POST /spaces",
    TakeOver 2 "POST /spaces/{space}/take-over",
    Extend 1 "POST /spaces/{space}/extend",
    Write 8 "",
    Start 6 "POST /spaces/{space}/start",
    StartEmpty 1 "POST /spaces/{space}/start?empty_volumes=true",
    Stop 4 "POST /spaces/{space}/stop",
    Restart 4 "POST /spaces/{space}/restart",
    Rebuild 2 "POST /spaces/{space}/rebuild",
    Rename 1 "PATCH /spaces/{space}",
    Move 3 "POST /spaces/{space}/move",
    Recover 3 "POST /spaces/{space}/recover",
    Delete 3 "DELETE /spaces/{space}",
    Undelete 6 "POST /spaces/{space}/undelete",
    BackUp 4 "POST /spaces/{space}/backups",
    Restore 2 "POST /spaces/{space}/backups/{backup}/restore",
    RestoreAsNew 2 "POST /spaces/{space}/backups/{backup}/restore",
    Copy 3 "POST /spaces/{space}/copy",
    Share 4 "POST /spaces/{space}/shares",
    Unshare 3 "POST /spaces/{space}/unshare",
    Offer 3 "POST /spaces/{space}/transfer",
    WithdrawOffer 1 "DELETE /spaces/{space}/transfer/{user}",
    Accept 4 "POST /spaces/{space}/accept",
    Decline 1 "POST /spaces/{space}/decline",
    Consent 2 "PUT /spaces/{space}/consent",
    WithdrawConsent 1 "DELETE /spaces/{space}/consent",
    AddSecret 2 "POST /me/secrets",
    ChangeSecret 1 "PATCH /me/secrets/{secret}",
    DeleteSecret 1 "DELETE /me/secrets/{secret}",
    AddDeployKey 1 "POST /templates/{template}/secrets",
    ChangeDeployKey 1 "PATCH /templates/{template}/secrets/{secret}",
    DeleteDeployKey 1 "DELETE /templates/{template}/secrets/{secret}",
    SetVariable 1 "PUT /variables/{variable}",
    ChangeTemplate 4 "PUT /templates",
    ChangeImage 2 "PUT /templates",
    AllowHost 1 "PUT /templates/{template}/outgoing/{host}",
    DenyHost 1 "DELETE /templates/{template}/outgoing/{host}",
    AllowMount 1 "PUT /host-policy/{access}",
    DenyMount 1 "DELETE /host-policy/{access}",
    Join 2 "PUT /groups/{group}/members/{user}",
    Leave 2 "DELETE /groups/{group}/members/{user}",
    SetRole 2 "PATCH /users/{user}",
    Reset 2 "POST /users/{user}/reset",
    Disable 1 "POST /users/{user}/disable",
    Enable 3 "POST /users/{user}/enable",
    DeleteUser 1 "DELETE /users/{user}",
    LoseVolume 3 "",
    StopServer 2 "",
    Partition 2 "",
    Heal 3 "",
    SetClock 2 "",
    UseKeepers 0 "PUT /keepers",
    LoseDisk 0 "",
    DeleteToken 1 "DELETE /me/tokens/{id}",
}

impl Action {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        ACTIONS.iter().map(|(action, ..)| *action)
    }

    /// Returns the method and the path of its request, if it is one.
    pub(super) fn route(self) -> Option<(&'static str, &'static str)> {
        ACTIONS[self as usize].2.split_once(' ')
    }

    pub(super) fn is_about_a_space(self) -> bool {
        matches!(self, Self::Write | Self::LoseVolume | Self::DeleteToken)
            || ACTIONS[self as usize].2.contains("{space}")
    }

    /// Returns whether the model can merge it with the steps of the other side of a partition.
    pub(super) fn merges(self) -> bool {
        use Action::{
            Consent, Disable, Join, Leave, Offer, Rename, Share, Unshare, WithdrawConsent,
            WithdrawOffer,
        };
        [
            Share,
            Unshare,
            Offer,
            WithdrawOffer,
            Consent,
            WithdrawConsent,
            Rename,
            Join,
            Leave,
            Disable,
        ]
        .contains(&self)
    }
}

/// An action with its choices. Each number counts round among the candidates, so a step makes sense in
/// any story.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) space: usize,
    /// The user whom it concerns.
    pub(super) user: usize,
    /// The server, role, template or kind of secret that it concerns.
    pub(super) other: usize,
    /// The user who tries it in place of the space's owner.
    pub(super) by: Option<usize>,
    /// The server that gets the request.
    pub(super) through: usize,
    /// Whether the request goes to the server that is cut off instead, if there is one.
    pub(super) apart: bool,
}

impl Step {
    pub(super) fn of(action: Action) -> Self {
        Self { action, space: 0, user: 0, other: 0, by: None, through: 0, apart: false }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Story(pub(super) Vec<Step>);

impl Story {
    /// Each story leaves out half of the actions, so that the others meet more often.
    pub(super) fn random(seed: u64) -> Self {
        use Action::{
            Accept, Create, Delete, Heal, LoseVolume, Offer, Rename, Start, Stop, StopServer, Write,
        };
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut actions = ACTIONS.to_vec();
        actions.retain(|(_, weight, _)| *weight > 0);
        actions.retain(|(action, ..)| [Write, Start, Heal].contains(action) || random.random());
        let mut steps = vec![Step::of(Create), Step::of(Write)];
        // Backups make up for many a loss.
        if random.random_bool(0.25) {
            steps.insert(0, Step { other: 1, ..Step::of(Action::ChangeTemplate) });
        }
        while steps.len() < LENGTH {
            let action = actions.choose_weighted(&mut random, |(_, weight, _)| *weight).unwrap().0;
            let step = Step {
                action,
                space: random.random_range(0..12),
                user: random.random_range(0..3),
                other: random.random_range(0..15),
                by: random.random_bool(0.15).then(|| random.random_range(0..3)),
                through: random.random_range(0..6),
                apart: action.merges() && random.random(),
            };
            // Chance alone would seldom put these steps together.
            match action {
                LoseVolume => steps.push(Step { action: Stop, ..step }),
                Accept if random.random() => steps.push(Step { action: Offer, ..step }),
                Delete if step.user == 0 => {
                    steps.extend([StopServer, Rename].map(|action| Step { action, ..step }))
                }
                _ => {}
            }
            steps.push(step);
        }
        Self(steps)
    }

    /// Returns a random story in which lost disks are the only trouble. One keeper does not cover two at once.
    pub(super) fn with_keepers(seed: u64) -> Self {
        use Action::{
            BackUp, ChangeTemplate, Heal, LoseDisk, LoseVolume, Partition, SetClock, StopServer,
            Undelete, UseKeepers,
        };
        let mut steps = vec![Step::of(UseKeepers)];
        for step in Self::random(seed).0 {
            let actions = match step.action {
                Heal => vec![Undelete, BackUp, LoseDisk],
                LoseVolume => vec![LoseDisk],
                ChangeTemplate | Partition | SetClock | StopServer => Vec::new(),
                action => vec![action],
            };
            steps.extend(actions.into_iter().map(|action| Step { action, ..step }));
        }
        Self(steps)
    }

    pub(super) fn has_store(&self) -> bool {
        self.0.first().is_none_or(|step| step.action != Action::UseKeepers)
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, Step { action, space, user, other, by, through, apart }) in
            self.0.iter().enumerate()
        {
            write!(f, "{}{action:?}", if n == 0 { "" } else { " " })?;
            let numbers =
                [("space", space), ("user", user), ("other", other), ("through", through)];
            let numbers = numbers.into_iter().filter(|(_, number)| **number > 0);
            for (name, number) in numbers.chain(by.as_ref().map(|by| ("by", by))) {
                write!(f, ":{name}={number}")?;
            }
            f.write_str(if *apart { ":apart" } else { "" })?;
        }
        Ok(())
    }
}

impl FromStr for Story {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = |word: &str| {
            let mut parts = word.split(':');
            let name = parts.next()?;
            let mut step = Step::of(Action::all().find(|action| format!("{action:?}") == name)?);
            for part in parts {
                match part.split_once('=').unwrap_or((part, "")) {
                    ("space", number) => step.space = number.parse().ok()?,
                    ("user", number) => step.user = number.parse().ok()?,
                    ("other", number) => step.other = number.parse().ok()?,
                    ("through", number) => step.through = number.parse().ok()?,
                    ("by", number) => step.by = Some(number.parse().ok()?),
                    ("apart", "") => step.apart = true,
                    _ => return None,
                }
            }
            Some(step)
        };
        let steps =
            text.split_whitespace().map(|word| read(word).ok_or(format!("unknown step {word}")));
        steps.collect::<Result<_, _>>().map(Self)
    }
}

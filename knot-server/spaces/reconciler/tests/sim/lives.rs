//! Generated lives: a user starts, stops, writes, moves and continues, while machines and engines fail.
//!
//! After the faults end, the space must run once, with its files. With keepers, it must then survive the loss of its
//! home. `KNOT_SIM_SEED` sets the first seed, and `KNOT_SIM_CASES` the number of lives. A seed repeats the steps, but
//! not the order of all tasks.

use std::{env, time::Duration};

use knot_facts::backups::SecondCopy;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::{
    faults::Call,
    world::{SERVERS, World, play},
};

/// The default number of lives.
const CASES: u64 = 2;
/// The number of steps in a life.
const STEPS: usize = 24;
/// One in this many lives has keepers, which cost more than all the rest.
const LIVES_PER_KEEPERS: u64 = 4;
/// The times between two steps, in milliseconds. The short ones end within a start or a move.
const PAUSES: [u64; 6] = [0, 20, 50, 100, 1_000, 8_000];
/// The calls that can go wrong.
const CALLS: [Call; 8] = [
    Call::List,
    Call::ListVolumes,
    Call::Start,
    Call::StartHelper,
    Call::Stop,
    Call::StopHelper,
    Call::EnsureVolume,
    Call::RemoveVolume,
];

#[test]
fn generated_lives_keep_the_files_and_settle() {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("KNOT_SIM_SEED");
    let cases = number("KNOT_SIM_CASES").unwrap_or(if first.is_some() { 1 } else { CASES });
    for seed in (first.unwrap_or(0)..).take(cases.try_into().unwrap()) {
        play(seed, async |world| {
            let rng = StdRng::seed_from_u64(seed);
            let _seed = NameOnFailure(seed);
            Life { world, rng, troubled: None }.live(seed.is_multiple_of(LIVES_PER_KEEPERS)).await;
        });
    }
}

/// Prints the seed of a life that fails.
struct NameOnFailure(u64);

impl Drop for NameOnFailure {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("play this life again with KNOT_SIM_SEED={}", self.0);
        }
    }
}

struct Life<'a> {
    world: &'a mut World,
    rng: StdRng,
    /// The server that is down or cut off. With only one, each request of the user knows all earlier ones.
    troubled: Option<Trouble>,
}

enum Trouble {
    Down(usize),
    CutOff,
}

impl Life<'_> {
    async fn live(mut self, has_keepers: bool) {
        self.world.start().await;
        self.world.write("first", "first");
        if has_keepers {
            self.world.enable_keepers().await;
            self.world.save().await;
        }
        for number in 0..STEPS {
            self.step(number).await;
            let pause = Duration::from_millis(*PAUSES.choose(&mut self.rng).unwrap());
            self.world.pass(pause).await;
        }
        self.mend().await;
        self.world.story.add("the faults end");
        for engine in &self.world.engines {
            engine.faults.lock().withdraw();
        }
        self.world
            .until("the end of the move", |world| world.doc().moving_to().is_none().then_some(()))
            .await;
        self.world.settle().await;
        if has_keepers {
            self.world.save().await;
            self.world.lose(self.world.home()).await;
            self.world.request_to_continue().await;
            self.world.settle().await;
        }
    }

    async fn step(&mut self, number: usize) {
        // Each step draws the same values, so that a seed means the same steps whatever their outcomes are.
        let (choice, server) =
            (self.rng.random_range(0..16), *SERVERS.choose(&mut self.rng).unwrap());
        let call = *CALLS.choose(&mut self.rng).unwrap();
        let fault = *call.faults().choose(&mut self.rng).unwrap();
        let world = &mut *self.world;
        world.spread().await;
        let home = world.home();
        match choice {
            0 | 1 => world.request_start().await,
            2 => world.request_stop().await,
            3..=5 => {
                world.try_write(&format!("file-{number}"), &number.to_string());
            }
            6..=8 if world.is_up(home) && world.is_up(server) => world.request_move(server).await,
            6..=8 if can_continue(world) => {
                world.request_to_continue().await;
            }
            6..=8 => {}
            9..=11 => world.inject(server, call, 0, fault),
            _ if self.troubled.is_some() => self.mend().await,
            12 | 13 => {
                world.kill(server).await;
                self.troubled = Some(Trouble::Down(server));
            }
            14 => {
                world.power_off(server).await;
                self.troubled = Some(Trouble::Down(server));
            }
            _ => {
                world.cut_off(Some(server));
                self.troubled = Some(Trouble::CutOff);
            }
        }
    }

    async fn mend(&mut self) {
        match self.troubled.take() {
            Some(Trouble::Down(server)) => self.world.run(server),
            Some(Trouble::CutOff) => self.world.cut_off(None),
            None => {}
        }
        self.world.spread().await;
    }
}

/// Returns whether the home is away, and the records name a keeper that is up.
fn can_continue(world: &World) -> bool {
    let is_kept =
        |copy| matches!(copy, SecondCopy::Kept { keeper, .. } if world.is_up(world.number(keeper)));
    !world.is_up(world.home()) && is_kept(world.second_copy())
}

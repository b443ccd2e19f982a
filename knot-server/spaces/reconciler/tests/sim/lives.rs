//! Generated lives of spaces: users start, stop, write, move, copy, delete, undelete, prune, continue and remove sets,
//! while machines and engines fail. In an interlude without faults, they empty volumes and take sets back.
//!
//! A seed stands for one of the `clusters`, in which ten spaces of generated `templates` live at the same time. Most of
//! a cluster's cost is the time in which it idles, and they share that. The `oracle` judges each step, `claims` what users
//! are told meanwhile, `sets` the files that were set aside, and `end` what remains after the faults.
//!
//! `KNOT_SIM_SEED` sets the first seed, and `KNOT_SIM_CASES` the number of lives. A seed repeats the steps, but not the
//! order of all tasks.

mod ages;
mod claims;
mod clusters;
mod deletions;
mod end;
mod found;
mod harms;
mod history;
mod pauses;
mod requests;
mod sets;
mod templates;
mod troubles;

use std::{
    collections::BTreeSet,
    env,
    panic::{AssertUnwindSafe, resume_unwind},
    path::PathBuf,
    time::Duration,
};

use futures_util::FutureExt as _;
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Placement, Space, Volume},
    replica::CausalityToken,
    sim::quic::Storage,
};
use knot_records::Snapshot;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::time::Instant;
use uuid::Uuid;

use self::{clusters::Kind, requests::Request, troubles::Trouble};
use crate::{
    disks::omit_key_files,
    world::{World, play_on},
};

/// The default number of lives. Their seeds have each kind of cluster. A life costs less than a CPU second.
const LIVES: usize = 50;
/// The number of lives in one cluster. The copies of these spaces do not count.
const LIVES_PER_SEED: usize = 10;
/// The number of scenes for each life. A scene is a few steps that concern one space, and overtake each other.
const SCENES: usize = 4;
/// Maximum number of steps in a scene.
const MAX_STEPS: usize = 5;
/// Maximum time between two steps of a scene, in milliseconds. A move takes about twice as long.
const MAX_GAP: u64 = 150;
/// The times between two scenes in milliseconds, with their weights.
const PAUSES: [(u64, u32); 3] = [(100, 10), (700, 8), (6_000, 1)];
/// One in this many clusters is slow, so that its homes miss deadlines and replace keepers.
const SEEDS_PER_SLOW: u64 = 10;
/// In one of this many clusters, keepers or the store lose parts of their data.
const SEEDS_PER_HARMED: u64 = 3;
/// The factor for the pauses and the troubles of a slow cluster.
const SLOWNESS: u64 = 7;

#[test]
#[ignore = "slow, often"]
fn generated_lives_keep_the_files_and_settle() {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (first, lives) = (number("KNOT_SIM_SEED"), number("KNOT_SIM_CASES"));
    let lives = lives.map_or(first.map_or(LIVES, |_| 1), |lives| lives.try_into().unwrap());
    let seeds = (first.unwrap_or(0)..).take(lives.div_ceil(LIVES_PER_SEED));
    let failed = Vec::from_iter(seeds.filter(|&seed| {
        let result = std::panic::catch_unwind(|| {
            play_on(seed, Kind::of(seed).servers(), Storage::Memory, async |world| {
                Lives::play(world, seed).await
            })
        });
        result.inspect_err(|_| eprintln!("play this again with KNOT_SIM_SEED={seed}")).is_err()
    }));
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

/// The spaces of one cluster, and its faults.
struct Lives<'a> {
    world: &'a mut World,
    rng: StdRng,
    spaces: Vec<Life>,
    /// The lasting faults, each with its server and its end.
    troubles: Vec<(Trouble, usize, Instant)>,
    /// The disks of the sets that users have removed.
    given_up: BTreeSet<String>,
    kind: Kind,
    /// The directories of all repositories.
    repositories: Vec<PathBuf>,
    slowness: u64,
    is_harmed: bool,
}

/// The user's view of a space.
struct Life {
    id: Id<Space>,
    /// The ids from before each undelete.
    earlier_ids: Vec<Id<Space>>,
    original: Option<Id<Space>>,
    /// The user's requests. As with real clients, a server answers only if it holds them.
    token: CausalityToken,
    /// The last home that the user has seen, and the last target of a move.
    servers: [usize; 2],
    writes: usize,
    /// The time of the deletion, unless that is undone.
    deleted: Option<Timestamp>,
    /// The backups that the user has seen.
    backups: Vec<Snapshot>,
}

impl<'a> Lives<'a> {
    async fn play(world: &'a mut World, seed: u64) {
        let kind = Kind::of(seed);
        kind.set_up(world).await;
        let mut lives = Self {
            repositories: world.repository_paths(),
            world,
            kind,
            rng: StdRng::seed_from_u64(seed),
            spaces: Vec::new(),
            troubles: Vec::new(),
            given_up: BTreeSet::new(),
            slowness: if seed.is_multiple_of(SEEDS_PER_SLOW) { SLOWNESS } else { 1 },
            is_harmed: seed % SEEDS_PER_HARMED == 1,
        };
        if let Err(panic) = AssertUnwindSafe(lives.live()).catch_unwind().await {
            lives.shorten_story();
            resume_unwind(panic);
        }
    }

    async fn live(&mut self) {
        self.begin().await;
        for scene in 0..SCENES * LIVES_PER_SEED {
            if scene == SCENES * LIVES_PER_SEED / 2 {
                self.interlude().await;
            }
            omit_key_files(&self.repositories);
            // The same draws follow, however many spaces there are.
            let life = usize::from(self.rng.random::<u16>()) % self.spaces.len();
            for _ in 0..self.rng.random_range(2..=MAX_STEPS) {
                self.step(life).await;
                let gap = self.rng.random_range(1..=MAX_GAP);
                self.pass(Duration::from_millis(gap)).await;
                self.check_records();
                self.check_removed();
            }
            self.perhaps_harm_backups();
            let pause = self.draw(&PAUSES) * self.slowness;
            self.pass(Duration::from_millis(pause)).await;
        }
        self.end().await;
    }

    /// Creates the spaces. Most of them start, and get a file.
    async fn begin(&mut self) {
        omit_key_files(&self.repositories);
        self.add(self.world.space, None, 0);
        let mut templates = Vec::new();
        for file in templates::generate(&mut self.rng) {
            templates.push(self.world.apply_template(&file).await);
        }
        for number in 1..LIVES_PER_SEED {
            let template = *templates.choose(&mut self.rng).unwrap();
            let (home, name) = (number % self.kind.servers().len(), format!("space-{number}"));
            self.world.story.turn_to(Some(self.world.id_for(&name).uuid()));
            let id = self.world.create_on(home, &name, template, |_, _| ()).await;
            self.add(id, None, home);
        }
        self.world.story.turn_to(None);
        self.world.spread().await;
        for request in [Request::Switch, Request::Write] {
            for life in 2..LIVES_PER_SEED {
                self.request(life, request, 0, 0).await;
            }
            self.pass(Duration::from_secs(1)).await;
        }
    }

    fn add(&mut self, id: Id<Space>, original: Option<Id<Space>>, home: usize) {
        let (earlier_ids, token, writes, deleted, backups) = Default::default();
        let servers = [home; 2];
        self.spaces.push(Life {
            id,
            earlier_ids,
            original,
            token,
            servers,
            writes,
            deleted,
            backups,
        });
    }

    /// Makes a request about a space, or causes a fault. Most faults hit a server that the space needs.
    async fn step(&mut self, life: usize) {
        let [any, via] = [(); 2].map(|()| self.any_server());
        let [home, target] = self.spaces[life].servers;
        let victim = self.draw(&[(home, 3), (target, 2), (any, 2)]);
        match self.rng.random_range(0..60) {
            0..5 => self.cause_trouble(victim).await,
            5..16 => self.spoil_call(life, victim),
            16 => self.disturb_pause(life).await,
            _ => {
                let request = self.draw(&Request::WEIGHTS);
                self.request(life, request, via, any).await;
            }
        }
    }

    fn any_server(&mut self) -> usize {
        *self.kind.servers().choose(&mut self.rng).unwrap()
    }

    fn draw<T: Copy>(&mut self, weighted: &[(T, u32)]) -> T {
        weighted.choose_weighted(&mut self.rng, |(_, weight)| *weight).unwrap().0
    }

    /// Leaves in the story only the machines, and the space that has failed with its original.
    fn shorten_story(&self) {
        let offender = self.world.oracle.lock().offender.map_or(self.world.space, Id::from_uuid);
        let life_of = |id| self.spaces.iter().find(|life| life.ids().any(|one| one == id));
        let life = life_of(offender);
        let original = life.and_then(|life| life_of(life.original?));
        let subjects = |life: &Life| {
            Vec::from_iter(life.ids().map(|id| id.uuid()).chain(self.possible_volumes(life)))
        };
        self.world
            .story
            .keep_only(&Vec::from_iter(life.into_iter().chain(original).flat_map(subjects)));
    }

    /// Returns the ids that the volumes of a space's placements have on engines.
    fn possible_volumes(&self, life: &Life) -> Vec<Uuid> {
        let terms = 1..=u64::try_from(SCENES * MAX_STEPS).unwrap();
        let placements = terms.flat_map(|term| {
            self.world.servers.iter().map(move |at| Placement { term, server: self.world.id(*at) })
        });
        let volumes = Vec::from_iter(
            life.ids().flat_map(|space| templates::VOLUMES.map(|name| Volume::id_of(space, name))),
        );
        let on_engines =
            |placement| volumes.iter().map(move |id| Volume::engine_id_of(*id, placement));
        placements.chain([Placement::default()]).flat_map(on_engines).collect()
    }
}

impl Life {
    fn ids(&self) -> impl Iterator<Item = Id<Space>> {
        self.earlier_ids.iter().copied().chain([self.id])
    }
}

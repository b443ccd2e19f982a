//! Captures of trees in memory, whose programs can act between any two entries of a reading.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use knot_core::agent::files::{Entry, FileTime, Item, Kind, Purpose, Sequence};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;

/// A tree, by the names in each path. A file's content is the time of its last write.
type Nodes = BTreeMap<Vec<String>, Node>;
/// The contents of all files and directories, without the filling.
type State = Vec<(usize, String, Option<Bytes>)>;

/// The directory whose many files make the first tree a large one.
const FILLING: &str = "z";

#[derive(Clone, Copy)]
struct Node {
    inode: i64,
    changed: i64,
    written: Option<i64>,
}

/// The things that programs do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// They save a file a few times.
    Edits,
    /// They keep writing one file in each tree.
    Logs,
    /// They keep writing one large file. It begins with a hole.
    Database,
    /// They keep creating, writing, removing and renaming.
    Anything,
}

struct Disk {
    trees: [Nodes; 2],
    clock: i64,
    random: StdRng,
    work: Work,
    /// The number of further changes.
    budget: usize,
    paused: Vec<usize>,
    states: Vec<State>,
    /// The number of entries that each pause has read.
    pauses: Vec<usize>,
    /// How often the large file has been read.
    readings: Arc<AtomicUsize>,
}

fn tree(number: usize) -> Tree {
    Tree::Volume(number.to_string())
}

fn number(of: &Tree) -> usize {
    usize::from(*of != tree(0))
}

fn names(path: &str) -> Vec<String> {
    path.split_terminator('/').map(str::to_owned).collect()
}

fn content(written: i64) -> Bytes {
    written.to_string().into()
}

impl Disk {
    fn new(seed: u64, work: Work, budget: usize) -> Self {
        let (random, trees, paused, states, pauses) =
            (StdRng::seed_from_u64(seed), Default::default(), Vec::new(), Vec::new(), Vec::new());
        let readings = Arc::default();
        let mut disk =
            Self { trees, clock: 0, random, work, budget, paused, states, pauses, readings };
        for (at, path) in
            [0, 1].into_iter().flat_map(|at| ["", "a", "a/b", "c"].map(|one| (at, one)))
        {
            disk.put(at, names(path), false);
            disk.put(at, [names(path), names("f")].concat(), true);
        }
        disk.put(0, names(FILLING), false);
        (0..2_000).for_each(|n| disk.put(0, vec![FILLING.to_owned(), n.to_string()], true));
        disk.note_state();
        disk
    }

    fn touch(&mut self, at: usize, path: &[String]) {
        self.clock += 1;
        self.trees[at].get_mut(path).into_iter().for_each(|node| node.changed = self.clock);
    }

    fn put(&mut self, at: usize, path: Vec<String>, is_file: bool) {
        if !self.trees[at].contains_key(&path) {
            self.touch(at, &path[..path.len().saturating_sub(1)]);
        }
        self.clock += 1;
        let new =
            Node { inode: self.clock, changed: self.clock, written: is_file.then_some(self.clock) };
        let node = self.trees[at].entry(path).or_insert(new);
        *node = Node { inode: node.inode, written: node.written.map(|_| self.clock), ..new };
    }

    /// Removes an entry with everything in it, and returns that.
    fn take(&mut self, at: usize, path: &[String]) -> Nodes {
        self.touch(at, path);
        self.touch(at, &path[..path.len() - 1]);
        self.trees[at]
            .extract_if(path.to_vec()..names(FILLING), |other, _| other.starts_with(path))
            .collect()
    }

    fn own(&self, at: usize) -> impl Iterator<Item = (&Vec<String>, &Node)> {
        self.trees[at].range(..names(FILLING))
    }

    fn note_state(&mut self) {
        let of = |at| {
            self.own(at).map(move |(path, node)| (at, path.join("/"), node.written.map(content)))
        };
        let state = of(0).chain(of(1)).collect();
        self.states.push(state);
    }

    fn act(&mut self) {
        let at = if self.work == Work::Database { 0 } else { self.random.random_range(0..2) };
        if self.budget == 0 || self.paused.contains(&at) || self.random.random_bool(0.3) {
            return;
        }
        self.budget -= 1;
        let directories = self.own(at).filter(|(_, node)| node.written.is_none());
        let directories: Vec<_> = directories.map(|(path, _)| path.clone()).collect();
        let [from, to] = [(); 2].map(|()| {
            let name = ["a", "b", "c", "f"][self.random.random_range(0..4)];
            [directories[self.random.random_range(0..directories.len())].clone(), names(name)]
                .concat()
        });
        match (self.work, self.random.random_range(0..8)) {
            (Work::Edits | Work::Logs | Work::Database, _) => self.put(at, names("a/f"), true),
            (_, 0..3) => self.put(at, from, true),
            (_, 3..5) => self.put(at, from, false),
            (_, 5) => drop(self.take(at, &from)),
            _ if to.starts_with(&from) || self.trees[at].contains_key(&to) => {}
            _ => {
                for (path, node) in self.take(at, &from) {
                    self.trees[at].insert([&to, &path[from.len()..]].concat(), node);
                }
                self.touch(at, &to[..to.len() - 1]);
            }
        }
        self.note_state();
    }
}

struct Space {
    disk: Arc<Mutex<Disk>>,
    can_pause: bool,
    ignores_scopes: bool,
}

struct Paused(Arc<Mutex<Disk>>);

impl Drop for Paused {
    fn drop(&mut self) {
        self.0.lock().paused.clear();
    }
}

/// Like an agent, it lists a directory first, and looks at each entry later.
struct Walk {
    disk: Arc<Mutex<Disk>>,
    at: usize,
    known: Vec<Stamp>,
    scope: Scope,
    listed: Vec<Vec<String>>,
    items: VecDeque<Item>,
}

impl Items for Walk {
    async fn next(&mut self) -> Result<Option<Item>, Failure> {
        while self.items.is_empty()
            && let Some(path) = self.listed.pop()
        {
            let mut disk = self.disk.lock();
            if path.first().is_none_or(|name| name != FILLING) {
                disk.act();
            }
            if !disk.paused.is_empty() {
                *disk.pauses.last_mut().unwrap() += 1;
            }
            let Some(node) = disk.trees[self.at].get(&path) else { continue };
            let data = node.written.map(content);
            let is_large = disk.work == Work::Database && self.at == 0 && path == names("a/f");
            let hole = if is_large { BULK } else { 0 };
            let mut entry = Entry {
                path: path.join("/").into(),
                kind: data
                    .as_ref()
                    .map_or(Kind::Directory, |data| Kind::File { size: hole + data.len() as u64 }),
                inode: node.inode as u64,
                changed: Some(FileTime(node.changed, 0)),
                ..Entry::default()
            };
            let is_known =
                entry.stamp().is_some_and(|stamp| self.known.binary_search(&stamp).is_ok());
            match data {
                Some(_) if is_known || self.scope.purpose == Purpose::Compare => {
                    self.items.push_back(Item::Unchanged(entry));
                }
                Some(data) => {
                    entry.changed.take_if(|_| self.scope.purpose == Purpose::Capture);
                    self.items.push_back(Item::Entry(entry));
                    self.items.extend(is_large.then_some(Item::Hole(hole)));
                    self.items.push_back(Item::Data(data));
                }
                None if self.scope.enters(&entry.path) => {
                    let below = disk.trees[self.at].range(path.clone()..).map(|(other, _)| other);
                    let below = below.take_while(|other| other.starts_with(&path));
                    let inner: Vec<_> =
                        below.filter(|other| other.len() == path.len() + 1).cloned().collect();
                    self.listed.extend(inner.into_iter().rev());
                    self.items.push_back(Item::Entry(entry));
                }
                None => self.items.push_back(Item::Entry(entry)),
            }
        }
        if matches!(self.items.front(), Some(Item::Hole(_))) {
            self.disk.lock().readings.fetch_add(1, Relaxed);
        }
        Ok(self.items.pop_front())
    }
}

impl Origin for Space {
    type Items = Walk;
    type Pause = Paused;

    fn trees(&self) -> Vec<Tree> {
        vec![tree(0), tree(1)]
    }

    async fn read(&self, tree: &Tree, known: &[Stamp], scope: Scope) -> Result<Walk, Error> {
        let (disk, at, mut known) = (Arc::clone(&self.disk), number(tree), known.to_vec());
        known.sort_unstable();
        let scope = if self.ignores_scopes { Scope::default() } else { scope };
        Ok(Walk { disk, at, known, scope, listed: vec![Vec::new()], items: VecDeque::new() })
    }

    async fn pause(
        &mut self,
        trees: &[Tree],
    ) -> Result<Result<(Paused, Instant), Obstacle>, Error> {
        if !self.can_pause {
            return Ok(Err(Obstacle::Platform));
        }
        let mut disk = self.disk.lock();
        disk.paused = trees.iter().map(number).collect();
        disk.pauses.push(0);
        Ok(Ok((Paused(Arc::clone(&self.disk)), Instant::now() + Duration::from_secs(60))))
    }
}

struct Empty;

impl Receiver<Space> for Empty {
    async fn known(&self, _: &Tree) -> Vec<Stamp> {
        Vec::new()
    }

    fn admits(&self, _: u64) -> bool {
        true
    }

    async fn take_bulk(&mut self, space: &Space) -> Result<(), AttemptError> {
        space.disk.lock().readings.fetch_add(1, Relaxed);
        tokio::time::sleep(2 * SHORT_ROUND).await;
        Ok(())
    }
}

/// Captures a disk. Returns the doubt, whether the state has existed, and the entries that each pause has read.
async fn outcome(
    disk: Disk,
    can_pause: bool,
    ignores_scopes: bool,
) -> (Option<Doubt>, bool, Vec<usize>) {
    let mut space = Space { disk: Arc::new(disk.into()), can_pause, ignores_scopes };
    let captured = capture(&mut space, &mut Empty, &std::env::temp_dir()).await.ok().unwrap();
    let (mut state, mut filling) = (State::new(), 0);
    for at in [0, 1] {
        let (mut items, mut sequence) =
            (captured.items(&tree(at)).ok().unwrap(), Sequence::default());
        while let Some(item) = items.next().await.ok().unwrap() {
            sequence.accept(&item).unwrap();
            match item {
                Item::Entry(entry) => {
                    state.push((at, String::from_utf8(entry.path.into()).unwrap(), None))
                }
                Item::Data(data) => state.last_mut().unwrap().2 = Some(data),
                Item::Hole(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }
    state.retain(|(_, path, _)| !path.starts_with(FILLING) || (filling += 1, false).1);
    assert_eq!(filling, 2_001);
    let disk = space.disk.lock();
    (captured.doubt.clone(), disk.states.contains(&state), disk.pauses.clone())
}

#[tokio::test(start_paused = true)]
async fn each_capture_without_a_doubt_is_a_state_that_existed() {
    let cases = std::env::var("KNOT_SIM_CASES").map_or(12, |cases| cases.parse().unwrap());
    for seed in 0..cases {
        let budget = [3, 12, 40, 90, 200, 5_000][seed as usize % 6];
        let (can_pause, is_old) = (seed % 5 != 0, seed % 7 == 2);
        let (doubt, has_existed, _) =
            outcome(Disk::new(seed, Work::Anything, budget), can_pause, is_old).await;
        assert!(has_existed || (doubt.is_some() && !can_pause), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_reads_only_the_busy_directories() {
    let (doubt, has_existed, pauses) =
        outcome(Disk::new(1, Work::Logs, usize::MAX), true, false).await;
    assert_eq!((doubt, has_existed), (None, true));
    // Seven entries of the large tree, and all eight of the small one.
    assert_eq!(pauses, [15]);
}

#[tokio::test(start_paused = true)]
async fn a_large_busy_file_is_read_in_the_bulk_once_more_and_in_the_pause() {
    let disk = Disk::new(1, Work::Database, usize::MAX);
    let readings = Arc::clone(&disk.readings);
    assert_eq!(outcome(disk, true, false).await, (None, true, vec![7]));
    assert_eq!(readings.load(Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn a_user_who_saves_files_is_not_paused() {
    assert_eq!(outcome(Disk::new(1, Work::Edits, 25), true, false).await, (None, true, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn without_a_pause_the_doubt_names_a_busy_file() {
    let (doubt, ..) = outcome(Disk::new(1, Work::Logs, usize::MAX), false, false).await;
    let example = "volumes/0/a/f: the file changed while it was read".to_owned();
    assert_eq!(doubt, Some(Doubt { example, obstacle: Obstacle::Platform }));
}

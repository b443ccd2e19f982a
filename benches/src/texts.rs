//! Texts that merge by character: a real editing trace beside plain automerge, and single keystrokes.

mod together;

use std::{
    fs::{self, File},
    io::{BufReader, Write as _},
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

use automerge::{AutoCommit, ObjType, ROOT, ReadDoc as _, transaction::Transactable as _};
use knot_core::{
    id::ServerId,
    prelude::*,
    replica::{Replica, Service},
    schema::{Schema, Text},
    store::sqlite::SqliteStore,
};
use serde::Deserialize;
use uuid::Uuid;

use crate::{
    BenchResult,
    figures::{Times, format_ms, print_ratio},
};

/// The number of edits in one commit.
const BATCH: usize = 100;
const KEYSTROKES: usize = 1_000;
/// The number of earlier insertions in an old text.
const PLACES: usize = 50_000;

nested! { struct Card { body: Text, edits: Counter } }
entity! { struct Note("note") { body: Text, cards: List<Nested<Card>> } }

/// Returns a text of a note.
type Place = fn(&mut Note) -> &mut Text;

fn own_text(note: &mut Note) -> &mut Text {
    &mut note.body
}

/// The edit also changes another member of that item.
fn text_of_item(note: &mut Note) -> &mut Text {
    if note.cards.is_empty() {
        note.cards.push(Card::default());
    }
    let Some(card) = note.cards.iter_mut().next() else { return &mut note.body };
    card.edits += 1;
    &mut card.body
}

/// A file of the repository `josephg/editing-traces`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Trace {
    end_content: String,
    txns: Vec<Transaction>,
}

#[derive(Deserialize)]
struct Transaction {
    patches: Vec<Patch>,
    /// In a trace of two authors: which of them has typed, and the last transactions that this one had seen.
    #[serde(default)]
    agent: usize,
    #[serde(default)]
    parents: Vec<usize>,
}

/// A position, the number of characters to remove there, and the text to insert.
type Patch = (usize, usize, String);

/// The cost of one replay.
struct Replay {
    time: Duration,
    bytes: u64,
    opening: Duration,
}

pub(crate) async fn measure(trace: &Path) -> BenchResult<()> {
    let reader = BufReader::new(flate2::read::GzDecoder::new(File::open(trace)?));
    let trace: Trace = serde_json::from_reader(reader)?;
    if trace.txns.iter().any(|one| one.agent > 0) {
        return together::measure(trace).await;
    }
    let Trace { end_content, txns } = trace;
    let patches = Vec::from_iter(txns.into_iter().flat_map(|one| one.patches));
    println!("A trace of {} edits, in commits of {BATCH}", patches.len());
    let (own, peer) = (replay(&patches, &end_content).await?, plain(&patches, &end_content)?);
    for (name, Replay { time, bytes, opening }) in [("knot", &own), ("automerge", &peer)] {
        println!(
            "  {name}: {}, {bytes} bytes, opened in {}",
            format_ms(*time),
            format_ms(*opening)
        );
    }
    print_ratio("  the replay, beside automerge", own.time, peer.time);
    println!("{:58} ×{:.2}", "  the size", own.bytes as f64 / peer.bytes as f64);
    print_ratio("  opening and reading", own.opening, peer.opening);

    let (short, _) = type_into(own_text, 1_000, 0).await?;
    let (long, _) = type_into(own_text, 1_000_000, 0).await?;
    let (old, _) = type_into(own_text, 1_000_000, PLACES).await?;
    let (item, _) = type_into(text_of_item, 1_000_000, PLACES).await?;
    short.print("A stored keystroke in 1 kB");
    long.print("A stored keystroke in 1 MB");
    print_ratio("  the second, beside the first", long.median(), short.median());
    old.print(&format!("The same after edits at {PLACES} places"));
    print_ratio("  that one, beside the first", old.median(), short.median());
    item.print("The same in an item of a list");
    print_ratio("  that one, beside the first", item.median(), short.median());
    let (short, long) = (observe(1_000).await?, observe(1_000_000).await?);
    short.print("A keystroke in 1 kB, until an observer shows it");
    long.print("The same in 1 MB");
    print_ratio("  the second, beside the first", long.median(), short.median());
    println!(
        "{KEYSTROKES} keystrokes in 49 kB: {} bytes on disk",
        type_into(own_text, 49_000, 0).await?.1
    );
    Ok(())
}

fn open(directory: &Path) -> BenchResult<(Service, Replica)> {
    let store = Box::new(SqliteStore::open(&directory.join("knot.db"))?);
    Ok(Service::start(ServerId(Uuid::from_u128(1)), Schema::new().with::<Note>(), store)?)
}

fn size(directory: &Path) -> BenchResult<u64> {
    fs::read_dir(directory)?.map(|file| Ok(file?.metadata()?.len())).sum()
}

fn check(found: &str, wanted: &str) -> BenchResult<()> {
    if found == wanted { Ok(()) } else { Err("the replay has not given the final text".into()) }
}

/// Returns the bytes that a patch removes from a text.
fn byte_range(text: &str, (at, removed, _): &Patch) -> Range<usize> {
    let offset = |n| text.char_indices().nth(n).map_or(text.len(), |(offset, _)| offset);
    if text.is_ascii() { *at..at + removed } else { offset(*at)..offset(at + removed) }
}

/// Converts the positions of patches from characters to bytes.
fn in_bytes(patches: &[Patch]) -> Vec<(Range<usize>, String)> {
    let mut text = String::new();
    let convert = |patch @ (.., inserted): &Patch| {
        let range = byte_range(&text, patch);
        text.replace_range(range.clone(), inserted);
        (range, inserted.clone())
    };
    patches.iter().map(convert).collect()
}

async fn replay(patches: &[Patch], wanted: &str) -> BenchResult<Replay> {
    let (directory, splices) = (tempfile::tempdir()?, in_bytes(patches));
    let (service, replica) = open(directory.path())?;
    let began = Instant::now();
    for batch in splices.chunks(BATCH).map(<[_]>::to_vec) {
        let apply =
            |note: &mut Note| batch.into_iter().for_each(|(at, text)| note.body.splice(at, &text));
        replica.all().upsert("post", apply).await?;
    }
    let time = began.elapsed();
    service.stop().await;
    let (bytes, began) = (size(directory.path())?, Instant::now());
    let (service, replica) = open(directory.path())?;
    check(&replica.all::<Note>().get("post").ok_or("the note is missing")?.body, wanted)?;
    let opening = began.elapsed();
    service.stop().await;
    Ok(Replay { time, bytes, opening })
}

/// automerge appends each commit to a file, and waits for the disk as knot does. Its size is that of one saved document.
fn plain(patches: &[Patch], wanted: &str) -> BenchResult<Replay> {
    let directory = tempfile::tempdir()?;
    let (mut document, path) = (AutoCommit::new(), directory.path().join("post"));
    let (text, mut log) = (document.put_object(ROOT, "body", ObjType::Text)?, File::create(&path)?);
    let began = Instant::now();
    for batch in patches.chunks(BATCH) {
        for (at, removed, inserted) in batch {
            document.splice_text(&text, *at, isize::try_from(*removed)?, inserted)?;
        }
        log.write_all(&document.save_incremental())?;
        log.sync_data()?;
    }
    let time = began.elapsed();
    fs::write(&path, document.save())?;
    let (bytes, began) = (size(directory.path())?, Instant::now());
    check(&AutoCommit::load(&fs::read(&path)?)?.text(&text)?, wanted)?;
    Ok(Replay { time, bytes, opening: began.elapsed() })
}

/// Types letters at scattered places of a text that has had some `earlier` insertions. Returns the time of each, and the size
/// of the database in the end.
async fn type_into(text: Place, len: usize, earlier: usize) -> BenchResult<(Times, u64)> {
    let directory = tempfile::tempdir()?;
    let (service, replica) = open(directory.path())?;
    let (notes, mut times) = (replica.all::<Note>(), Times::default());
    notes.upsert("post", move |note| *text(note) += &words(len)).await?;
    for first in (0..earlier).step_by(BATCH) {
        let places = (first..first + BATCH).map(move |n| n * 104_729 % len);
        notes
            .edit("post", move |note| places.for_each(|at| text(note).insert_str(at, "y")))
            .await?;
    }
    for n in 0..KEYSTROKES {
        let (at, began) = (place_of_keystroke(n, len), Instant::now());
        notes.edit("post", move |note| text(note).insert_str(at, "x")).await?;
        times.add(began);
    }
    service.stop().await;
    Ok((times, size(directory.path())?))
}

/// Returns the time from each keystroke until an observer has stored and shown it.
async fn observe(len: usize) -> BenchResult<Times> {
    let directory = tempfile::tempdir()?;
    let node = Node::at(directory.path().join("member")).listen("127.0.0.1:0");
    let node = node.with::<Note>().create().await?;
    let (notes, mut times) = (node.all::<Note>(), Times::default());
    notes.upsert("post", move |note| note.body += &words(len)).await?;
    let ticket = node.invite_observer().of::<Note>().await?;
    let observer = Observer::at(directory.path().join("observer")).with::<Note>();
    let observer = observer.join(ticket).await?;
    let shown = observer.all::<Note>();
    let mut changes = shown.watch();
    for n in 0..KEYSTROKES {
        let (at, began) = (place_of_keystroke(n, len), Instant::now());
        notes.edit("post", move |note| note.body.insert_str(at, "x")).await?;
        while shown.get("post").is_none_or(|note| note.body.len() <= len + n) {
            tokio::time::timeout(Duration::from_secs(10), changes.next()).await?;
        }
        times.add(began);
    }
    Ok(times)
}

fn words(len: usize) -> String {
    (0..len).flat_map(|n| format!("{n} ").into_bytes()).take(len).map(char::from).collect()
}

/// Ten letters make a word.
fn place_of_keystroke(n: usize, len: usize) -> usize {
    n / 10 * 7_919 % len + n % 10
}

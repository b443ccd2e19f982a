//! Plays steps on two versions, and judges each by what the wide version then reads.

use std::sync::Arc;

use knot_core::{id::ChangeHash, sync::Updates};
use serde_json::Value;

use super::{
    changes::{Change, Op, Place},
    counts::Counts,
    declarations::Difference,
    program::{AUTHOR, Program, Way, wait},
    reverts,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Side {
    Narrow,
    Wide,
}

impl Side {
    fn other(self) -> Self {
        if self == Self::Wide { Self::Narrow } else { Self::Wide }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Edit(Side, Way, (Op, Place, u8)),
    /// The narrow version edits while the wide one enriches the items.
    EditConcurrently((Op, Place, u8)),
    /// Both versions add to all counters at once.
    CountConcurrently(u8),
    /// One version clears a field and reverts that, while the other one counts.
    ClearAndRevert(Side, Place),
    InsertCopy(Side),
    /// The narrow version imports a file from before the wide one has enriched the items.
    ImportStale,
    Enrich,
    /// Two nodes grant and revoke the same rights at once.
    Race,
    SeedLate(Side),
    /// Reverts to an earlier state, modulo their number.
    Revert(Side, usize),
    Undelete(Side),
    /// Exports the document, and imports the file with both versions.
    Export(Side),
}

pub(super) struct Story {
    difference: Difference,
    narrow: Box<dyn Program>,
    wide: Box<dyn Program>,
    /// The states to revert to. Within them, a name always stands for the same item.
    history: Vec<(Vec<ChangeHash>, Value)>,
    /// The last counts and marks of each item, including removed ones.
    latest: Counts,
    last_number: u32,
    has_raced: bool,
}

/// Gives one replica the changes and tombstones of another.
fn send(from: &dyn Program, to: &dyn Program) {
    let mut delta = from.replica().cut().since(&to.replica().cut());
    // The sender may lack the receiver's heads.
    delta.documents.iter_mut().for_each(|advance| advance.from = Arc::default());
    let changes = wait(from.replica().export(&delta.documents)).unwrap();
    let updates = Updates { changes, tombstones: delta.tombstones, ..Updates::default() };
    wait(to.replica().merge(updates)).unwrap();
}

impl Story {
    pub(super) fn begin(difference: Difference) -> Self {
        let (narrow, wide) = (difference.start_narrow(), difference.start_wide());
        let (older, newer) = match difference {
            Difference::RetireField | Difference::RetireMember => (wide.rules(), narrow.rules()),
            _ => (narrow.rules(), wide.rules()),
        };
        for rule in older {
            assert!(newer.contains(&rule), "upgraded members would refuse observers with {rule:?}");
        }
        let mut story = Self {
            difference,
            narrow,
            wide,
            history: Vec::new(),
            latest: Counts::default(),
            last_number: 100,
            has_raced: false,
        };
        story.prepare(Side::Wide, Op::Title);
        story.prepare(Side::Wide, Op::Fill);
        story.remember();
        story.play(Step::Enrich);
        story
    }

    pub(super) fn play(&mut self, step: Step) {
        match step {
            Step::Edit(side, way, change) => self.edit(side, way, change),
            Step::EditConcurrently(change) => {
                // A `Serde` value conflicts as a whole, a copy is another item, and a reset writes each member.
                let planned = Change::new(change, 0, false);
                if !self.difference.is_in_serde() && !planned.copies() && !planned.resets_by_key() {
                    self.prepare(Side::Wide, Op::Enrich);
                    self.history.clear();
                }
                self.edit(Side::Narrow, Way::Edit, change);
            }
            // A `Serde` value has no counters.
            Step::CountConcurrently(_) | Step::ClearAndRevert(..)
                if self.difference.is_in_serde() => {}
            Step::CountConcurrently(at) => self.count_concurrently(at),
            Step::ClearAndRevert(side, place) => self.clear_and_revert(side, place),
            Step::Enrich => self.edit(Side::Wide, Way::Edit, (Op::Enrich, Place::One, 0)),
            Step::InsertCopy(side) => self.insert_copy(side),
            Step::ImportStale => self.import_stale(),
            Step::Race => self.race(),
            Step::SeedLate(side) => self.seed_late(side),
            Step::Revert(side, to) => self.revert(side, to),
            Step::Undelete(side) => self.undelete(side),
            Step::Export(side) => self.export(side),
        }
        assert_eq!(self.narrow.read()["title"], self.wide.read()["title"]);
        self.remember();
    }

    fn on(&self, side: Side) -> &dyn Program {
        match side {
            Side::Narrow => &*self.narrow,
            Side::Wide => &*self.wide,
        }
    }

    fn remember(&mut self) {
        let doc = self.wide.read();
        if !self.history.is_empty() {
            self.latest.check_no_mark_fell(&doc);
        }
        self.latest.update(&doc);
        self.history.push((self.wide.heads().1, doc));
    }

    fn change(&mut self, change: (Op, Place, u8)) -> Change {
        self.last_number += 1;
        Change::new(change, self.last_number, self.difference.is_in_serde())
    }

    /// Makes an edit that the other side does not receive yet.
    fn prepare(&mut self, side: Side, op: Op) {
        let change = self.change((op, Place::One, 0));
        self.on(side).edit(Way::Upsert, change).unwrap();
    }

    /// Makes both replicas equal, after a step of one side.
    fn exchange(&self, first: Side) {
        send(self.on(first), self.on(first.other()));
        send(self.on(first.other()), self.on(first));
    }

    fn edit(&mut self, side: Side, way: Way, change: (Op, Place, u8)) {
        if matches!(way, Way::Resolve) {
            self.prepare(Side::Narrow, Op::Title);
            self.prepare(Side::Wide, Op::Title);
            self.exchange(side);
        }
        let change = self.change(change);
        let (before, expected) = (self.wide.read(), self.wide.preview(change));
        let may_do_nothing = side == Side::Narrow && self.sees_no_change(change);
        let known = (side == Side::Narrow && self.difference.leaves_members(change))
            .then(|| self.narrow.preview(change));
        let outcome = self.on(side).edit(way, change);
        self.exchange(side);
        let after = self.wide.read();
        if let Err(error) = outcome {
            assert!(
                side == Side::Narrow && self.difference.may_refuse(change),
                "{change:?}: {error}"
            );
            assert_eq!(after, before, "{change:?} has failed, but changed the document");
            return;
        }
        let (after, expected) =
            known.map_or((after, expected), |known| (self.narrow.read(), known));
        assert!(
            after == expected || (may_do_nothing && after == before),
            "{change:?} has turned\n{before}\ninto\n{after}\ninstead of\n{expected}"
        );
        if change.copies() {
            self.history.clear();
        }
    }

    /// Returns whether a change leaves the defaults that stand in for unreadable values as they are.
    /// A removal of rights must still take effect, or fail.
    fn sees_no_change(&self, change: Change) -> bool {
        let revokes =
            change.op == Op::Revoke || (change.place == Place::Rights && change.op != Op::Set);
        self.difference == Difference::AddSerdeVariant
            && !revokes
            && self.narrow.preview(change) == self.narrow.read()
    }

    fn lacks_rules(&self, side: Side) -> bool {
        side == Side::Narrow
            && matches!(self.difference, Difference::AddField | Difference::AddMember)
    }

    fn race(&mut self) {
        let (other, change) =
            (self.difference.start_wide(), self.change((Op::Enrich, Place::One, 0)));
        send(&*self.wide, &*other);
        let before = self.wide.read();
        // The second edit on a node reverses the grants and revocations of the first.
        for node in [&self.wide, &other, &other] {
            node.edit(Way::Edit, change).unwrap();
        }
        let expected = Counts::merged(&before, [&self.wide.read(), &other.read()]);
        send(&*other, &*self.wide);
        self.exchange(Side::Wide);
        expected.check_all(&self.wide.read());
        self.has_raced = true;
    }

    fn count_concurrently(&mut self, at: u8) {
        let [narrow, wide] = [at, at + 1].map(|at| self.change((Op::Count, Place::One, at)));
        let edited = [&self.wide.preview(narrow), &self.wide.preview(wide)];
        let expected = Counts::merged(&self.wide.read(), edited);
        self.narrow.edit(Way::Edit, narrow).unwrap();
        self.wide.edit(Way::Edit, wide).unwrap();
        self.exchange(Side::Narrow);
        expected.check_all(&self.wide.read());
    }

    fn clear_and_revert(&mut self, side: Side, place: Place) {
        let [count, clear] = [Op::Count, Op::Clear].map(|op| self.change((op, place, 3)));
        let (expected, (doc, heads)) = (Counts::of(&self.wide.preview(count)), self.wide.heads());
        self.on(side.other()).edit(Way::Edit, count).unwrap();
        self.on(side).edit(Way::Edit, clear).unwrap();
        let revert = |side| wait(self.on(side).replica().revert_document(doc, &heads, AUTHOR));
        if let Err(error) = revert(side) {
            assert!(self.may_refuse_revert(side), "{error}");
            self.exchange(side);
            revert(Side::Wide).unwrap();
        }
        self.exchange(side);
        expected.check_all(&self.wide.read());
    }

    /// An item cannot return without the members that a version lacks.
    fn may_refuse_revert(&self, side: Side) -> bool {
        side == Side::Narrow && self.difference == Difference::AddMember
    }

    fn seed_late(&mut self, side: Side) {
        let (before, change) = (self.wide.read(), self.change((Op::Title, Place::One, 0)));
        let late = match side {
            Side::Narrow => self.difference.start_narrow(),
            Side::Wide => self.difference.start_wide(),
        };
        late.edit(Way::Seed, change).unwrap();
        send(&*late, self.on(side));
        self.exchange(side);
        assert_eq!(self.wide.read(), before, "a late seed has changed the document");
    }

    fn revert(&self, side: Side, to: usize) {
        let (heads, then) = &self.history[to % self.history.len()];
        let (before, doc) = (self.wide.read(), self.wide.heads().0);
        let outcome = wait(self.on(side).replica().revert_document(doc, heads, AUTHOR));
        self.exchange(side);
        match outcome {
            Ok(_) => {
                let after = self.wide.read();
                reverts::check(then, &before, &after);
                self.latest.check(&after);
            }
            Err(error) => {
                assert!(self.may_refuse_revert(side), "{error}");
                assert_eq!(self.wide.read(), before, "a failed revert has changed the document");
            }
        }
    }

    fn undelete(&mut self, side: Side) {
        let (before, doc) = (self.wide.read(), self.wide.heads().0);
        self.on(side).delete();
        self.exchange(side);
        if let Err(error) = wait(self.on(side).replica().undelete_document(doc, AUTHOR)) {
            assert!(self.has_raced && self.lacks_rules(side), "{error}");
            wait(self.wide.replica().undelete_document(doc, AUTHOR)).unwrap();
        }
        self.exchange(side);
        assert_eq!(self.wide.read(), before, "the undeleted copy differs");
        self.history.clear();
        self.has_raced = false;
    }

    fn insert_copy(&self, side: Side) {
        let may_fail = side == Side::Narrow && self.difference == Difference::AddVariant;
        match self.on(side).insert_copy() {
            Ok(copy) => assert_eq!(copy, self.on(side).read()),
            Err(error) => assert!(may_fail, "{error}"),
        }
    }

    fn import_stale(&mut self) {
        let file = self.wide.export().unwrap();
        self.play(Step::Enrich);
        let before = self.wide.read();
        let (_, outcome) = self.narrow.import(&file);
        self.exchange(Side::Narrow);
        self.history.clear();
        let after = self.wide.read();
        if let Err(error) = outcome {
            let rebuild = Change::new((Op::Rebuild, Place::List, 0), 0, false);
            assert!(self.difference.may_refuse(rebuild), "{error}");
            assert_eq!(after, before, "a failed import has changed the document");
        }
        let unknown: &[&str] = match self.difference {
            Difference::AddField | Difference::RetireField => &["/extra"],
            Difference::AddMember | Difference::RetireMember => {
                &["/one/extra", "/list/0/extra", "/keyed/0/extra", "/rights/0/extra"]
            }
            Difference::AddSerdeMember => &["/one/zone", "/list/0/zone", "/rights/0/zone"],
            _ => &[],
        };
        for path in unknown {
            assert_eq!(after.pointer(path), before.pointer(path), "the import has changed {path}");
        }
    }

    fn export(&self, side: Side) {
        let before = self.wide.read();
        let Some(file) = self.on(side).export() else {
            assert!(self.has_raced && self.lacks_rules(side), "the export has failed");
            return;
        };
        for importer in [Side::Narrow, Side::Wide] {
            let read = self.on(importer).read();
            let (imported, stored) = self.on(importer).import(&file);
            assert_eq!(imported, read, "the import of {importer:?} differs from its document");
            let may_fail =
                importer == Side::Narrow && self.difference == Difference::AddSerdeVariant;
            assert!(stored.is_ok() || may_fail, "{stored:?}");
            self.exchange(importer);
            assert_eq!(
                self.wide.read(),
                before,
                "the import of {importer:?} has changed the document"
            );
        }
    }
}

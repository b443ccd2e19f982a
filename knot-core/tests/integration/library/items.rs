//! Removals and insertions next to unknown items, and the ids that seeds and resets derive.

use knot_core::{prelude::*, replica::Replica, schema::Schema};
use serde::{Deserialize, Serialize};

use super::fixture::{exchange, replica};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct OldDisk {
    size: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Disk {
    size: u16,
    rack: u8,
}

entity! {
    struct OldShelf("shelf") {
        disks: List<Serde<OldDisk>>,
        lent: Map<u8, Serde<OldDisk>> [RemovalWins],
        doors: Set<u8> [RemovalWins],
    }
}
entity! {
    struct Shelf("shelf") {
        disks: List<Serde<Disk>>,
        lent: Map<u8, Serde<Disk>> [RemovalWins],
        doors: Set<u16> [RemovalWins],
        order: List<char>,
    }
}

fn shelves() -> [Replica; 2] {
    [(); 2].map(|()| replica(Schema::new().with::<Shelf>()))
}

fn order(replica: &Replica) -> String {
    replica.all::<Shelf>().get("one").unwrap().order.iter().collect()
}

/// Returns the older version's view of a disk of size 5, and one of this size.
async fn with_disk(size: u16) -> Collection<OldShelf> {
    let ([new, _], old) = (shelves(), replica(Schema::new().with::<OldShelf>()));
    let fill = move |shelf: &mut Shelf| {
        shelf.disks.extend([Disk { size: 5, rack: 1 }, Disk { size, rack: 2 }].map(Serde));
        shelf.lent.insert(1, Serde(Disk { size, rack: 3 }));
        shelf.doors.extend([1, size]);
    };
    new.all::<Shelf>().upsert("one", fill).await.unwrap();
    exchange(&new, &old).await;
    old.all()
}

async fn check_refused(old: &Collection<OldShelf>, changes: &[fn(&mut OldShelf)], reason: &str) {
    for (at, change) in changes.iter().enumerate() {
        let refusal = old.edit("one", *change).await.err().map(|error| error.to_string());
        assert!(refusal.as_ref().is_some_and(|text| text.contains(reason)), "{at}: {refusal:?}");
    }
}

fn rotate(shelf: &mut OldShelf) {
    let last = shelf.disks.pop().unwrap();
    shelf.disks.insert(0, last);
}

#[tokio::test]
async fn no_edit_builds_on_an_unreadable_item() {
    let old = with_disk(300).await;
    let changes: [fn(&mut OldShelf); 7] = [
        rotate,
        |shelf| shelf.disks.retain(|disk| disk.size > 0),
        |shelf| shelf.disks.clear(),
        |shelf| shelf.disks.sort_by_key(|disk| disk.size),
        |shelf| shelf.disks.push(shelf.disks[1].clone()),
        |shelf| shelf.lent.clear(),
        |shelf| shelf.doors.clear(),
    ];
    check_refused(&old, &changes, "this version cannot read").await;
    old.edit("one", |shelf| shelf.disks[0].size = 6).await.unwrap();
    let shelf = old.get("one").unwrap();
    assert!(shelf.is_unknown(OldShelf::disks) && shelf.is_unknown(OldShelf::doors));
    assert!(shelf.is_unknown(OldShelf::lent) && shelf.lent.is_empty());
    old.revoke("one", OldShelf::lent, 1_u8).await.unwrap();
    assert!(!old.get("one").unwrap().is_unknown(OldShelf::lent));
}

#[tokio::test]
async fn no_edit_rebuilds_an_item_without_its_unknown_members() {
    let old = with_disk(5).await;
    let changes: [fn(&mut OldShelf); 3] = [
        rotate,
        |shelf| shelf.disks = shelf.disks.iter().map(|_| Serde(OldDisk { size: 9 })).collect(),
        |shelf| shelf.disks = shelf.disks.iter().skip(1).cloned().collect(),
    ];
    check_refused(&old, &changes, "members of another version").await;
    old.edit("one", |shelf| shelf.disks.iter_mut().for_each(|disk| disk.size = 9)).await.unwrap();
    old.edit("one", |shelf| shelf.disks.clear()).await.unwrap();
}

#[tokio::test]
async fn concurrent_resets_leave_the_items_of_a_last_one() {
    // Each letter is a reset to that item, and `-` one to no items.
    let reset = async |replica: &Replica, letters: &str| {
        for letter in letters.chars() {
            let items = Vec::from_iter((letter != '-').then_some(letter));
            replica.all::<Shelf>().reset("one", Shelf::order, items).await.unwrap();
        }
    };
    for (left, right, expected) in
        [("g", "gb", "b"), ("g", "g-b", "b"), ("rg", "gr", "gr"), ("ggg", "g", "g")]
    {
        let [one, other] = &shelves();
        one.all::<Shelf>().upsert("one", |_| ()).await.unwrap();
        reset(one, "b").await;
        exchange(one, other).await;
        reset(one, left).await;
        reset(other, right).await;
        exchange(one, other).await;
        let mut items = Vec::from_iter(order(one).chars());
        items.sort_unstable();
        assert_eq!(String::from_iter(items), expected, "{left} and {right}");
    }
}

#[tokio::test]
async fn the_removal_of_a_seeded_item_hits_no_other_one() {
    let [one, late] = &shelves();
    one.all::<Shelf>().seed("one", |shelf| shelf.order.extend("sbb".chars())).await.unwrap();
    one.all::<Shelf>().edit("one", |shelf| shelf.order.retain(|item| *item != 's')).await.unwrap();
    late.all::<Shelf>().seed("one", |shelf| shelf.order.extend("asbb".chars())).await.unwrap();
    exchange(one, late).await;
    assert_eq!(['a', 's', 'b'].map(|item| order(one).matches(item).count()), [1, 0, 2]);
    assert_eq!(one.all::<Shelf>().get("one").unwrap().conflicts().count(), 0);
}

#[tokio::test]
async fn a_serde_value_takes_no_unknown_members_of_another_entry() {
    let ([new, _], old) = (shelves(), replica(Schema::new().with::<OldShelf>()));
    let disks = [1_u8, 2].map(|rack| (rack, Serde(Disk { size: rack.into(), rack })));
    new.all::<Shelf>().upsert("one", move |shelf| shelf.lent.extend(disks)).await.unwrap();
    exchange(&new, &old).await;
    let rename: fn(&mut OldShelf) = |shelf| shelf.lent = [(1, shelf.lent[&2].clone())].into();
    old.all::<OldShelf>().edit("one", rename).await.unwrap();
    exchange(&new, &old).await;
    let lent = [(1, Serde(Disk { size: 2, rack: 1 }))].into();
    assert_eq!(new.all::<Shelf>().get("one").unwrap().lent, lent);
}

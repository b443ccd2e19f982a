//! Plain edits that several nodes make apart mean what each of them has said.

use knot_core::{
    prelude::*,
    replica::Replica,
    schema::{Count, Schema},
    sim::{Action, Test},
};

use super::fixture::{exchange_all, replica};

nested! {
    struct Part {
        budget: Counter,
        columns: List<String>,
        cards: List<Nested<Card>>,
        about: Text,
        guests: Set<String> [RemovalWins],
        ports: Map<u16, String> [RemovalWins],
        owners: Map<String, Nested<Card>> [RemovalWins],
        deputy: Field<Option<String>> [RemovalWins],
    }
}
nested! { struct Card { title: Field<String>, votes: Counter } }
entity! { struct Board("board") { own: Nested<Part>, listed: List<Nested<Part>>, named: Map<String, Nested<Part>> } }

fn parts(board: &mut Board) -> impl Iterator<Item = &mut Part> {
    [&mut board.own].into_iter().chain(&mut board.listed).chain(board.named.values_mut())
}

fn add_parts(board: &mut Board) {
    board.listed.push(Part::default());
    board.named.entry("web".into()).or_default();
}

async fn replicas() -> [Replica; 3] {
    let all = [(); 3].map(|()| replica(Schema::new().with::<Board>()));
    all[0].all::<Board>().upsert("team", add_parts).await.unwrap();
    exchange_all(&all).await;
    all
}

async fn edit(replica: &Replica, change: fn(&mut Part)) {
    replica.all::<Board>().edit("team", move |board| parts(board).for_each(change)).await.unwrap();
}

/// Lets each replica make a change apart, and returns the three parts after the merge.
async fn apart(all: &[Replica; 3], changes: [fn(&mut Part); 3]) -> Vec<Part> {
    for (replica, change) in all.iter().zip(changes) {
        edit(replica, change).await;
    }
    exchange_all(all).await;
    let mut board = Board::clone(&all[0].all::<Board>().get("team").unwrap());
    parts(&mut board).map(|part| part.clone()).collect()
}

fn fill(part: &mut Part) {
    part.columns = ["todo", "done"].map(String::from).into_iter().collect();
    part.cards = vec![Card { title: "start".into(), votes: 2.into() }].into();
    part.about = "our board".into();
}

fn grant(part: &mut Part) {
    part.guests.insert("guest".into());
    part.ports.insert(80, "guest".into());
    part.owners.entry("guest".into()).or_default();
    part.deputy = Some("guest".to_owned()).into();
}

fn dismiss(part: &mut Part) {
    part.guests.remove("guest");
    part.ports.remove(&80);
    part.owners.remove("guest");
    part.deputy = None.into();
}

#[tokio::test]
async fn an_assigned_count_counts_once_and_each_addition_counts() {
    let all = replicas().await;
    let budgets = |parts: Vec<Part>| Vec::from_iter(parts.iter().map(|part| part.budget.get()));
    assert_eq!(budgets(apart(&all, [|part| part.budget = Count::from(10); 3]).await), [10; 3]);
    assert_eq!(budgets(apart(&all, [|part| part.budget += 10; 3]).await), [40; 3]);
    let clear = |part: &mut Part| part.budget = Count::default();
    assert_eq!(budgets(apart(&all, [clear, clear, |part| part.budget += 1]).await), [1; 3]);
}

#[tokio::test]
async fn equal_lists_and_texts_that_are_assigned_over_empty_ones_count_once() {
    let all = replicas().await;
    let mut filled = Part::default();
    fill(&mut filled);
    for _ in 0..2 {
        assert_eq!(apart(&all, [fill; 3]).await, [&filled; 3].map(Part::clone));
        apart(&all, [|part| *part = Part::default(); 3]).await;
    }
    for part in apart(&all, [|part| part.columns.push("mine".into()); 3]).await {
        assert_eq!(part.columns, ["mine"; 3]);
    }
}

#[tokio::test]
async fn a_removal_beats_a_grant_that_has_not_arrived() {
    let all = replicas().await;
    assert_eq!(apart(&all, [grant, dismiss, |_| ()]).await, vec![Part::default(); 3]);
    for part in apart(&all, [grant, |_| (), |_| ()]).await {
        assert_eq!((part.guests.len(), part.ports.len(), part.owners.len()), (1, 1, 1));
        assert_eq!(part.deputy.as_deref(), Some("guest"));
    }
    let both = |part: &mut Part| {
        part.guests.remove("other");
        part.guests.insert("other".into());
    };
    assert!(apart(&all, [both, |_| (), |_| ()]).await.iter().all(|part| part.guests.len() == 2));
}

#[test]
fn no_schedule_mistakes_an_intent() {
    let on_all = |change: fn(&mut Part)| {
        move || Action::upsert("team", move |board| parts(board).for_each(change))
    };
    Test::new()
        .with::<Board>()
        .operation("add parts", || Action::upsert("team", add_parts))
        .operation("fill", on_all(fill))
        .operation("clear", on_all(|part| *part = Part::default()))
        .operation("add", on_all(|part| part.budget += 3))
        .operation("assign", on_all(|part| part.budget = 10.into()))
        .operation("grant", on_all(grant))
        .operation("dismiss", on_all(dismiss))
        .run(super::fixture::cases(20))
        .unwrap();
}

//! Failure schedules for ordered lists.

use knot_core::{
    doc::LayerPolicy,
    entity,
    id::{Author, Id, ServerId},
    replica::{Doc, Replica, Service},
    schema::{Edit, Items, Scalar, Schema, View},
    sim::{Action, Network, Simulation},
    store::memory::MemoryStore,
};
use uuid::Uuid;

use crate::schedules::{counters::copy, fixture::perform};

entity! { struct Recipe("recipe") { steps: List<char> } }

const ID: Id<Recipe> = Id::from_uuid(Uuid::from_u128(1));
const AUTHOR: Author = Author::User(Uuid::nil());

fn schema() -> Schema {
    Schema::new().with::<Recipe>()
}

/// Returns two servers that have the list `abc`, and cannot reach each other.
fn apart(layering: LayerPolicy) -> Simulation {
    let mut sim = Simulation::with_layering(7, 2, schema(), Network::default(), layering).unwrap();
    change(&mut sim, 0, |steps| steps.extend("abc".chars()));
    sim.settle().unwrap();
    sim.partition(&[]);
    sim
}

fn change<R>(
    sim: &mut Simulation,
    at: usize,
    change: impl FnOnce(&mut Items<char>) -> R + Send + 'static,
) {
    perform(sim, at, Action::update(ID, |recipe| change(&mut recipe.steps)));
}

fn text(recipe: &Recipe) -> String {
    recipe.steps.iter().collect()
}

/// Settles, and returns the list that all servers show, and its number of conflicts.
fn settled(sim: &mut Simulation) -> (String, usize) {
    sim.settle().unwrap();
    let recipe = sim.replica(0).unwrap().get(ID).unwrap();
    (text(&recipe), recipe.conflicts().count())
}

fn start() -> (Service, Replica) {
    Service::start(ServerId(Uuid::now_v7()), schema(), Box::new(MemoryStore::new())).unwrap()
}

async fn edit<R>(
    replica: &Replica,
    change: impl FnOnce(&mut Items<char>) -> R + Send + 'static,
) -> Doc<Recipe> {
    let edit = |recipe: &mut Edit<'_, Recipe>| Ok(recipe.list(Recipe::steps, change).map(drop)?);
    replica.put(ID, AUTHOR, edit).await.unwrap();
    replica.get(ID).unwrap()
}

#[test]
fn move_against_edit() {
    let mut sim = apart(LayerPolicy::default());
    change(&mut sim, 0, |steps| steps.move_item(0, 2));
    change(&mut sim, 1, |steps| steps[0] = 'A');
    assert_eq!(settled(&mut sim), ("bcA".to_owned(), 0));
}

#[test]
fn move_against_removal() {
    for remover in [0, 1] {
        let mut sim = apart(LayerPolicy::default());
        change(&mut sim, remover, |steps| steps.remove(0));
        change(&mut sim, 1 - remover, |steps| steps[0] = 'A');
        change(&mut sim, 1 - remover, |steps| steps.move_item(0, 2));
        assert_eq!(settled(&mut sim), ("bc".to_owned(), 0));
        assert_eq!(sim.replica(0).unwrap().get(ID).unwrap().fields().len(), 4);
    }
}

#[test]
fn two_moves_leave_one_item() {
    let mut sim = apart(LayerPolicy::default());
    change(&mut sim, 0, |steps| steps.move_item(1, 0));
    change(&mut sim, 1, |steps| steps.move_item(1, 2));
    let (list, conflicts) = settled(&mut sim);
    assert!(["bac", "acb"].contains(&list.as_str()) && conflicts == 1, "{list}");
    let at = list.find('b').unwrap();
    change(&mut sim, 0, move |steps| steps.move_item(at, at));
    assert_eq!(settled(&mut sim), (list, 0));
}

#[test]
fn two_edits_of_one_item_conflict() {
    let mut sim = apart(LayerPolicy::default());
    change(&mut sim, 0, |steps| steps[1] = 'x');
    change(&mut sim, 1, |steps| steps[1] = 'y');
    let (list, conflicts) = settled(&mut sim);
    assert!(["axc", "ayc"].contains(&list.as_str()) && conflicts == 1, "{list}");
    change(&mut sim, 0, |steps| steps.remove(1));
    assert_eq!(settled(&mut sim), ("ac".to_owned(), 0));
}

#[test]
fn two_runs_at_one_place() {
    for place in 0..=3 {
        let mut sim = apart(LayerPolicy::default());
        for (n, (forwards, backwards)) in "123".chars().zip("987".chars()).enumerate() {
            change(&mut sim, 0, move |steps| steps.insert(place + n, forwards));
            change(&mut sim, 1, move |steps| steps.insert(place, backwards));
        }
        let (before, after) = "abc".split_at(place);
        let allowed = ["123789", "789123"].map(|runs| (format!("{before}{runs}{after}"), 0));
        let shown = settled(&mut sim);
        assert!(allowed.contains(&shown), "{shown:?}");
    }
}

#[test]
fn late_move_into_a_cold_layer() {
    let mut sim = apart(LayerPolicy { max_changes: 3, max_unchunked: 2 });
    change(&mut sim, 1, |steps| steps.move_item(0, 2));
    change(&mut sim, 1, |steps| steps.move_item(0, 1));
    for value in "stuvwxyz".chars() {
        change(&mut sim, 0, move |steps| steps[0] = value);
    }
    change(&mut sim, 0, |steps| steps.remove(1));
    assert!(sim.history(0, ID).unwrap().unwrap().layers() > 3);
    assert_eq!(settled(&mut sim), ("cz".to_owned(), 0));
}

#[tokio::test]
async fn an_edit_writes_only_what_it_changes() {
    let (_service, replica) = start();
    let recipe = edit(&replica, |steps| steps.extend("bcdea".chars())).await;
    let view = View { fields: recipe.fields().clone(), ..View::default() };
    let keys = |change: fn(&mut Items<char>)| -> Vec<String> {
        let write = |edit: &mut Edit<'_, Recipe>| edit.list(Recipe::steps, change).unwrap();
        Edit::preview(&view, write).into_keys().collect()
    };
    let id = |at| recipe.steps.id(at).unwrap();
    assert_eq!(keys(|steps| assert!(steps.move_item(0, 1))), [format!("steps@/{}", id(0))]);
    assert_eq!(keys(|steps| steps.sort_by_key(|step| *step)), [format!("steps@/{}", id(4))]);
    assert_eq!(keys(|steps| steps[2] = 'x'), [format!("steps/{}", id(2))]);
    assert_eq!(keys(|steps| steps.insert(2, 'x')).len(), 2);
    assert_eq!(keys(|steps| steps.retain(|step| *step < 'd')).len(), 4);
    assert_eq!(keys(|steps| steps[2] = 'd').len(), 0);
    assert_eq!(keys(|steps| assert!(steps.remove(9).is_none() && !steps.move_item(9, 0))).len(), 0);
    let moved = edit(&replica, |steps| steps.move_item(0, 99)).await;
    assert_eq!(moved.steps.index_of(id(0)), Some(4));
}

#[tokio::test]
async fn several_changes_in_one_edit_build_on_each_other() {
    let (_service, replica) = start();
    edit(&replica, |steps| steps.push('a')).await;
    let twice = |recipe: &mut Edit<'_, Recipe>| {
        recipe.list(Recipe::steps, |steps| steps.push('b'))?;
        Ok(recipe.list(Recipe::steps, |steps| steps.insert(1, steps[1].to_ascii_uppercase()))?)
    };
    replica.edit(ID, AUTHOR, twice).await.unwrap();
    assert_eq!(replica.get(ID).unwrap().steps, ['a', 'B', 'b']);
    let from_copies = |recipe: &mut Edit<'_, Recipe>| {
        recipe.update(|recipe| recipe.steps.push('c'))?;
        Ok(recipe.update(|recipe| recipe.steps.push('d'))?)
    };
    let refused = replica.edit(ID, AUTHOR, from_copies).await.unwrap_err();
    assert!(refused.to_string().contains("has changed the list already"), "{refused}");
}

#[tokio::test]
async fn revert_and_undelete_keep_items_in_order() {
    let (_service, replica) = start();
    let early = edit(&replica, |steps| steps.extend("abcd".chars())).await;
    let later = edit(&replica, |steps| {
        steps.remove(1);
        steps.move_item(2, 0);
        steps[1] = 'A';
        steps.push('e');
    });
    assert_eq!(text(&*later.await), "dAce");
    replica.revert(ID, early.heads(), AUTHOR).await.unwrap();
    assert_eq!(replica.get(ID).unwrap().fields(), early.fields());
    replica.delete(ID, AUTHOR).await.unwrap();
    let id = replica.undelete(ID, AUTHOR).await.unwrap().id;
    replica.all::<Recipe>().edit(id, |recipe| recipe.steps.insert(2, 'x')).await.unwrap();
    assert_eq!(text(&replica.get(id).unwrap()), "abxcd");
}

#[tokio::test]
async fn an_item_fits_between_two_with_one_position() {
    let [(_one, replica), (_other, peer)] = [(); 2].map(|()| start());
    let early = edit(&replica, |steps| steps.extend("ab".chars())).await;
    edit(&replica, Items::pop).await;
    copy(&replica, &peer).await;
    peer.revert(ID, early.heads(), AUTHOR).await.unwrap();
    edit(&replica, |steps| steps.push('d')).await;
    copy(&peer, &replica).await;
    let tied = replica.get(ID).unwrap();
    let position = |at| &tied.fields()[&format!("steps@/{}", tied.steps.id(at).unwrap())];
    assert_eq!(position(1), position(2));
    assert_eq!(text(&*edit(&replica, |steps| steps.insert(2, 'c')).await), "abcd");
}

#[tokio::test]
async fn a_full_gap_refuses_the_edit() {
    let (_service, replica) = start();
    let long = "V".repeat(1_019);
    let item = move |id: &str| (format!("steps@/{id}"), Scalar::Text(format!("V.w.{long}{id}")));
    replica.put_fields(ID.into(), AUTHOR, move |_| [item("1"), item("2")].into()).await.unwrap();
    let recipes = replica.all::<Recipe>();
    let refused = recipes.edit(ID, |recipe| recipe.steps.insert(1, 'x')).await.unwrap_err();
    assert!(refused.to_string().contains("no room between these two items"), "{refused}");
    edit(&replica, |steps| steps.move_item(1, 0)).await;
    edit(&replica, |steps| steps.move_item(0, 1)).await;
    assert_eq!(edit(&replica, |steps| steps.insert(1, 'x')).await.steps[1], 'x');
}

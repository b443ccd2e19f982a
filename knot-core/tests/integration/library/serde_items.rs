//! `Serde` values whose items have members of another version.

use std::collections::{BTreeMap, HashSet};

use knot_core::{
    id::Author,
    prelude::*,
    schema::{FieldValue as _, Schema},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::fixture::{exchange, replica};

macro_rules! values {
    ($($item:item)+) => {$(
        #[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        $item
    )+};
}

values! {
    struct OldUser { number: u8 }
    struct User { number: u8, #[serde(default)] is_admin: bool }
    struct Titled<T> { title: u8, content: T }
}

fn users<C: FromIterator<User>>() -> C {
    (0..8).map(|number| User { number, is_admin: number == 3 }).collect()
}

/// Edits a value as another type. Returns `None` if the edit is refused.
fn edited<T, Other>(value: T, change: impl FnOnce(&mut Other)) -> Option<T>
where
    T: Serialize + DeserializeOwned + Default,
    Other: Serialize + DeserializeOwned + Default,
{
    let stored = Serde(value).to_scalar();
    let mut read = Serde::<Other>::from_scalar(&stored).unwrap();
    change(&mut read.0);
    Some(Serde::<T>::from_scalar(&read.to_scalar_over(&stored)?).unwrap().0)
}

#[tokio::test]
async fn an_older_version_cannot_change_a_set_and_is_told_the_types_that_can() {
    entity! { struct Old("team") { users: Field<Serde<HashSet<OldUser>>> } }
    entity! { struct New("team") { users: Field<Serde<HashSet<User>>> } }
    let [old, new] = [Schema::new().with::<Old>(), Schema::new().with::<New>()].map(replica);
    new.all::<New>().upsert("a", |team| team.users = Serde(users())).await.unwrap();
    exchange(&old, &new).await;

    let teams = old.all::<Old>();
    let by_closure = teams.edit("a", |team| team.users.extend([OldUser { number: 9 }])).await;
    let by_setter = old.edit(teams.get("a").unwrap().id(), Author::Server(old.me()), |team| {
        team.set(Old::users, Serde([OldUser { number: 3 }].into()));
        Ok(())
    });
    for message in [by_closure.unwrap_err().to_string(), by_setter.await.unwrap_err().to_string()] {
        assert!(message.contains("`List<Nested<S>>` or a `Map<K, Nested<S>>`"), "{message}");
    }
    assert!(old.root() == new.root());
}

#[test]
fn an_edit_next_to_a_set_keeps_its_items_even_if_they_look_equal() {
    let mut content: HashSet<User> = users();
    content.insert(User { number: 3, is_admin: false });
    let retitle = |value: &mut Titled<HashSet<OldUser>>| value.title = 1;
    let after = edited(Titled { title: 0, content: content.clone() }, retitle);
    assert_eq!(after, Some(Titled { title: 1, content }));
}

#[test]
fn a_newer_version_edits_the_items_of_an_older_one() {
    let stored = Vec::from_iter((0..8).rev().map(|number| OldUser { number }));
    let after = edited(stored, |users: &mut HashSet<User>| users.retain(|user| user.number == 5));
    assert_eq!(after, Some(vec![OldUser { number: 5 }]));
}

#[test]
fn a_variant_that_reads_as_another_one_stays() {
    values! {
        enum Check { #[default] Tcp, Grpc }
        enum OldCheck { #[default] Tcp, #[serde(other)] Other }
    }
    let after =
        edited(Titled { title: 0, content: Check::Grpc }, |value: &mut Titled<OldCheck>| {
            value.title = 1
        });
    assert_eq!(after, Some(Titled { title: 1, content: Check::Grpc }));
    assert_eq!(
        edited(vec![Check::Grpc], |checks: &mut Vec<OldCheck>| checks.push(OldCheck::Tcp)),
        None
    );
}

#[test]
fn unknown_members_stay_with_their_keys() {
    type Old = BTreeMap<u8, OldUser>;
    let by_number = || BTreeMap::from_iter((0_u8..).zip(users::<Vec<_>>()));
    let swap =
        |users: &mut Old| users.extend([(2, OldUser { number: 3 }), (3, OldUser { number: 2 })]);
    let rename = |users: &mut Old| {
        let user = users.remove(&3).unwrap();
        users.insert(9, user);
    };
    let swapped = edited(by_number(), swap).unwrap();
    assert_eq!((swapped[&2].is_admin, &swapped[&3]), (false, &User { number: 2, is_admin: true }));
    assert_eq!(edited(by_number(), rename).unwrap()[&9], User { number: 3, is_admin: false });

    let by_user = BTreeMap::from_iter(users::<Vec<_>>().into_iter().zip(0_u8..));
    let add = |users: &mut BTreeMap<OldUser, u8>| users.extend([(OldUser { number: 9 }, 0)]);
    assert_eq!(edited(by_user, add), None);
}

#[test]
fn an_alias_loses_no_unknown_member_below_it() {
    values! { struct Renamed { title: u8, #[serde(alias = "content")] user: OldUser } }
    let stored = Titled { title: 0, content: User { number: 1, is_admin: true } };
    assert_eq!(edited(stored, |value: &mut Renamed| value.title = 1), None);
}

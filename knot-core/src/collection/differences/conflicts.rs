//! Conflicts by path, with the value that each concurrent write gives its place.

use super::{Content, Part, Scope};
use crate::{
    clock::Timestamp,
    id::Author,
    interchange::form_of,
    replica::Doc,
    schema::{ConflictingValue, Entity, Fields, Place, Plain, Scalar, Step, is_seed, layout::Form},
};

/// A place with several concurrent values. If items of a list have the same key, the values are those items.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct PathConflict {
    /// The place.
    pub path: Place,
    /// The stored key, for [`resolve_seen`](crate::collection::Collection::resolve_seen).
    pub key: String,
    /// The values. The one that readers get comes first.
    pub values: Vec<ConcurrentValue>,
}

/// One value of a [`PathConflict`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ConcurrentValue {
    /// The value that the place has if this write wins; `None` for a removal.
    pub value: Option<Plain>,
    /// The author. Seeds, and items with the same key, have none.
    pub author: Option<Author>,
    /// The time of the write, by the clock of the node that accepted it; `None` without an author.
    pub time: Option<Timestamp>,
}

impl<E: Entity> Doc<E> {
    /// Returns the [conflicts](Doc::conflicts) with readable paths and values.
    pub fn conflicts_by_path(&self) -> Vec<PathConflict> {
        let declared = E::declared().unwrap_or_default();
        let document = Scope::document(&declared);
        let explain = |(key, all): (&str, &Vec<ConflictingValue>)| {
            let (path, values) = document.explain(self.fields(), key, all);
            PathConflict { path, key: key.to_owned(), values }
        };
        self.conflicts().map(explain).collect()
    }
}

impl Scope<'_> {
    /// Returns the place of a key, and the value that each of its concurrent writes gives that place.
    fn explain(
        &self,
        fields: &Fields,
        key: &str,
        writes: &[ConflictingValue],
    ) -> (Place, Vec<ConcurrentValue>) {
        let with = |value: &Scalar| {
            // Without these numbers, the write alone decides which entry a key has.
            let numbers = format!("{}{}@#", self.prefix, self.name_in(key));
            let mut fields = fields.clone();
            fields.insert(key.to_owned(), value.clone());
            fields.retain(|key, value| *value != Scalar::Null && !key.starts_with(&numbers));
            fields
        };
        let (own, mut known) = (self.name_in(key), fields.clone());
        known.entry(key.to_owned()).or_insert(Scalar::Null);
        let guess = form_of(&known, &format!("{}{own}", self.prefix));
        let member = self.member(own, &guess);
        let (head, rest) = key.split_once('/').unwrap_or((key, ""));
        let mark = head.strip_prefix(&member.name).unwrap_or_default();
        let (id, inner) = match rest.split_once('/') {
            Some((id, element)) => (id, format!("{head}/{element}")),
            None => (rest, head.to_owned()),
        };
        if mark.starts_with("@.")
            && let Some(Part { place, content: Content::Members(members), .. }) =
                member.parts(fields).into_iter().find(|part| part.id == id)
        {
            return member.item(place).explain(&members, &inner, writes);
        }

        let part = |fields: &Fields| member.parts(fields).into_iter().find(|part| part.key == rest);
        let read = |fields: &Fields| match part(fields) {
            Some(part) if mark == "@" => part.position.map(|(_, index)| index),
            Some(part) => Some(member.content(&part)),
            None => member.value(fields),
        };
        let found = writes.iter().find_map(|one| part(&with(&one.value)));
        let place = found.map_or_else(|| member.place.clone(), |part| part.place);
        let concurrent = |&ConflictingValue { ref value, author, time }: &ConflictingValue| {
            let author = author.filter(|_| !is_seed((author, time)));
            let value = match (member.form, mark, value) {
                // Items with one key: each value is the id of one.
                (Form::StructList(_), "", Scalar::Text(id)) => {
                    let twin = member.parts(fields).into_iter().find(|part| part.id == *id);
                    twin.map(|twin| member.content(&twin))
                }
                _ => read(&with(value)),
            };
            ConcurrentValue { value, author, time: author.map(|_| time) }
        };
        let (mut values, shown) = (Vec::from_iter(writes.iter().map(concurrent)), read(fields));
        values.sort_by_key(|one| one.value != shown);
        (if mark == "@" { place.then(Step::Index) } else { place }, values)
    }
}

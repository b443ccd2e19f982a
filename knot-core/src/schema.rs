//! Declarations of document types: flat, typed, and with a merge rule for each field.
//!
//! A document is a map from keys to scalars. [`entity!`](crate::entity) declares a type: a struct
//! to read documents into, and a typed descriptor for each field to write with. A field is a
//! [`Field`] (one key), a [`Set`] (keys `name/<element>`, true or null), a [`Map`] (keys
//! `name/<key>`), a [`Counter`] (keys `name+/<writer>`), a [`Text`] (keys `name@~/<run>`) or a [`List`] (keys `name/<id>` and
//! `name@/<id>`). The members of a [`Nested`] struct are such fields, named `name.member`.
//! Those of a struct in a list or a map have the keys `name@.member/<id>`.
//!
//! Keys that a type does not declare stay in the document: they are fields of a later version.
//!
//! A [`View`] holds the merged values of a document, and the conflicts between them.

mod assignment;
mod changes;
mod clearable;
mod count;
pub(crate) mod counter;
mod declare;
#[cfg(feature = "net")]
pub(crate) mod declared;
mod edit;
mod entity;
mod enums;
mod field_types;
mod fraction;
mod in_order;
mod incarnation;
mod inspect;
mod intents;
pub(crate) mod item_keys;
mod joined_keys;
mod knowledge;
mod known;
pub(crate) mod layout;
pub(crate) mod list;
mod nested;
mod ordinary;
mod path;
mod place;
mod plain;
mod position;
mod reset;
mod resolve;
mod revocable;
pub(crate) mod runs;
mod serde_value;
mod shape;
mod structs;
mod text;
mod twins;
pub(crate) mod unseen;
mod update;
mod value;
mod view;
mod writer;

use std::{
    any::TypeId,
    collections::{BTreeMap, BTreeSet},
    fmt,
    marker::PhantomData,
    time::Duration,
};

#[doc(hidden)]
pub use changes::{ChangedKeys, Changes};
pub use clearable::Clearable;
pub use count::Count;
pub use counter::Counter;
#[cfg(feature = "net")]
pub use declared::ChangedDeclaration;
pub use edit::Edit;
pub(crate) use edit::Puts;
pub use inspect::Inspect;
pub(crate) use intents::Intents;
#[cfg(feature = "sim")]
pub(crate) use intents::Wanted;
pub(crate) use known::PREDECESSOR;
pub use known::UnknownRule;
pub use layout::Portable;
pub use list::{ItemId, Items, List};
pub use nested::{Member, Members, Nested};
pub use path::{Elements, ItemPath, Path};
pub(crate) use place::KeyMember;
pub use place::{Place, Step};
pub use plain::Plain;
pub use reset::Resettable;
pub use revocable::Revocable;
pub use serde_value::Serde;
pub use shape::{Editable, Shape, Unstorable};
#[cfg(feature = "sim")]
pub(crate) use structs::is_lasting;
pub(crate) use structs::{last_members, revert_items, spare_lasting};
pub use text::{Cursor, Text, TextField};
pub(crate) use twins::{KeyedList, Twins};
pub use value::{FieldValue, Fields, MapKey, Scalar};
pub(crate) use value::{by_text, entries};
pub use view::{Conflict, ConflictingValue, View};
pub(crate) use view::{SEED_AUTHOR, SEED_TIME, is_seed, is_seeded_order};
pub(crate) use writer::Writer;

use crate::id::{DocId, Id, Kind};

/// The functions and types that the macros use.
#[doc(hidden)]
pub mod checks {
    pub use super::{
        entity::{allows, allows_default, count, is_valid_key, version_of},
        field_types::{
            Advice, AnyType, Check, Checked, Declaration, IsNoField, ItemOf, KeyField, KeyedItem,
            NeedsNoStruct, NoAdvice, Passed, Verdict, check_key_member, check_keyed_item,
            misplaced,
        },
        joined_keys::JoinedKeys,
        knowledge::Knowledge,
        layout::{Layout, Part, retire_after},
        nested::Outer,
        path::Route,
        reset::reset_member,
        shape::{follow_member, read_member, write_member},
        structs::Item,
    };
}

/// How long the content of a deleted document stays readable, unless its type says otherwise.
pub const DEFAULT_RETENTION: Duration = Duration::from_secs(30 * 86_400);

/// Marks the stored views of kinds with merge rules. Views without it are rebuilt, because they may
/// lack conflicts in fields where removals win.
const RULES_REVISION: u32 = 1 << 31;

/// The rule that chooses which of several concurrent values of a key is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeRule {
    /// An arbitrary one of them, the same on every server. The others are shown as a conflict.
    Register,
    /// Null, if one of the values is null: a removal beats any concurrent write. Otherwise like a
    /// register. For shares, permissions, keys and tokens.
    RemovalWins,
    /// The largest value, without a conflict. For version numbers, terms and high-water marks.
    ///
    /// It does not count: if two servers each add 5 to 0, the result is 5. Use a [`Counter`].
    LargestWins,
    /// The values are states of some characters of a [`Text`], and are joined. No other field can have this rule.
    Text,
}

/// A document type. Declare one with [`entity!`](crate::entity).
pub trait Entity: Clone + fmt::Debug + Send + Sync + Sized + 'static {
    /// The kind of these documents.
    const KIND: Kind;
    /// The version of the declaration. It differs after every change: views that another version
    /// computed are then rebuilt.
    const VERSION: u32;
    /// The declaration of each field, as text. Tests can find out from it whether a change lacks a new
    /// version.
    const FIELDS: &'static [&'static str];
    /// How long the content and history of a deleted document stay readable. With zero, each deletion
    /// [erases](crate::replica::Replica::erase) them.
    const RETENTION: Duration = DEFAULT_RETENTION;
    /// Returns the fields whose rule is not [`MergeRule::Register`].
    fn rules() -> Vec<(&'static str, MergeRule)>;
    /// Reads the declared fields. A field that is missing or has another type gets its default.
    fn read(fields: &Fields) -> Self;
    /// Like [`Entity::read`], for fields that differ from those of this value only in some keys.
    #[doc(hidden)]
    fn follow(&self, fields: &Fields, _changed: &ChangedKeys) -> Self {
        Self::read(fields)
    }
    /// Describes all fields, including retired ones. With `None`, every key counts as declared.
    #[doc(hidden)]
    fn declared() -> Option<Vec<layout::Layout>> {
        None
    }
}

impl<E: Entity> From<Id<E>> for DocId {
    fn from(id: Id<E>) -> Self {
        Self { kind: E::KIND, uuid: id.uuid() }
    }
}

/// A field that holds one value, stored under one key.
pub struct Field<E, T = ()> {
    name: &'static str,
    default: Option<fn() -> T>,
    types: PhantomData<fn() -> (E, T)>,
}

/// A field that holds a set. Each element is a key of its own, `name/<element>`.
pub struct Set<E, K = ()> {
    name: &'static str,
    types: PhantomData<fn() -> (E, K)>,
}

/// A field that holds a map. Each entry is a key of its own, `name/<key>`.
///
/// The entries of a `Map<K, Nested<S>>` are structs that merge by member; see [`Nested`].
pub struct Map<E, K, T = ()> {
    name: &'static str,
    entity: PhantomData<fn() -> E>,
    entry: PhantomData<fn() -> (K, T)>,
}

impl<E, K> Clone for Set<E, K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E, K> Copy for Set<E, K> {}

impl<E, T> Field<E, T> {
    /// Describes the field `name`.
    pub const fn new(name: &'static str) -> Self {
        Self { name, default: None, types: PhantomData }
    }

    /// Gives the field the default of its declaration.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_default(self, default: fn() -> T) -> Self {
        Self { default: Some(default), ..self }
    }

    /// Returns the key under which the field is stored.
    pub const fn key(&self) -> &'static str {
        self.name
    }
}

impl<E, K> Set<E, K> {
    /// Describes the set `name`.
    pub const fn new(name: &'static str) -> Self {
        Self { name, types: PhantomData }
    }
}

impl<E, K, T> Map<E, K, T> {
    /// Describes the map `name`.
    pub const fn new(name: &'static str) -> Self {
        Self { name, entity: PhantomData, entry: PhantomData }
    }
}

/// The document types that a replica can read. It stores and forwards documents of other kinds too.
#[derive(Clone, Debug, Default)]
pub struct Schema {
    kinds: BTreeMap<Kind, KindSchema>,
    /// The kinds that more than one type has declared.
    redeclared: BTreeSet<Kind>,
}

#[derive(Clone, Debug)]
struct KindSchema {
    entity: Option<TypeId>,
    version: u32,
    fields: &'static [&'static str],
    rules: Vec<(&'static str, MergeRule)>,
    retention: Duration,
    /// The declared keys, each up to its first `/`; `None` if the type does not list them.
    names: Option<BTreeSet<String>>,
    #[cfg_attr(not(feature = "net"), expect(dead_code, reason = "only nodes store declarations"))]
    layout: fn() -> Option<Vec<layout::Layout>>,
}

impl Schema {
    /// Creates an empty schema.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the type `E`, in place of an earlier type of the same kind. A replica does not start if
    /// that kind is `server`, whose documents define the members.
    #[must_use]
    pub fn with<E: Entity>(mut self) -> Self {
        let (entity, rules) = (Some(TypeId::of::<E>()), E::rules());
        let version = E::VERSION ^ nested::version_of(&rules);
        let kind = KindSchema {
            entity,
            version,
            fields: E::FIELDS,
            rules,
            retention: E::RETENTION,
            names: E::declared().as_deref().map(known::names),
            layout: E::declared,
        };
        if self.kinds.insert(E::KIND, kind).is_some_and(|earlier| earlier.entity != entity) {
            self.redeclared.insert(E::KIND);
        }
        self
    }

    /// Creates a schema that only knows how to merge the fields of one kind.
    pub(crate) fn of_rules(kind: Kind, rules: Vec<(&'static str, MergeRule)>) -> Self {
        let schema = KindSchema {
            entity: None,
            version: 0,
            fields: &[],
            rules,
            retention: DEFAULT_RETENTION,
            names: None,
            layout: || None,
        };
        Self { kinds: [(kind, schema)].into(), ..Self::default() }
    }

    /// Returns each kind with its [`Entity::VERSION`] and [`Entity::FIELDS`].
    pub fn declarations(&self) -> impl Iterator<Item = (Kind, u32, &'static [&'static str])> {
        self.kinds.iter().map(|(kind, schema)| (*kind, schema.version, schema.fields))
    }

    /// Describes each field of the program's own kinds.
    #[cfg(feature = "net")]
    pub(crate) fn declared_fields(&self) -> Vec<declared::Declared> {
        let own = self.kinds.iter().filter(|(kind, _)| !kind.is_reserved());
        own.flat_map(|(kind, one)| {
            declared::Declared::all(*kind, &(one.layout)().unwrap_or_default(), &one.rules)
        })
        .collect()
    }

    /// Returns the version that is stored with the views of `kind`, or 0 for an unknown kind.
    pub(crate) fn version(&self, kind: Kind) -> u32 {
        self.kinds.get(&kind).map_or(0, |kind| match kind.rules.is_empty() {
            true => kind.version,
            false => kind.version ^ RULES_REVISION,
        })
    }

    /// Returns the kinds that more than one type has declared.
    pub(crate) fn redeclared(&self) -> impl Iterator<Item = Kind> {
        self.redeclared.iter().copied()
    }

    /// Returns the kinds with another [retention](Entity::RETENTION) than the default.
    pub(crate) fn retentions(&self) -> BTreeMap<Kind, Duration> {
        let all = self.kinds.iter().map(|(kind, schema)| (*kind, schema.retention));
        all.filter(|(_, retention)| *retention != DEFAULT_RETENTION).collect()
    }

    /// Returns whether this schema merges each kind by all rules of another one.
    #[cfg(feature = "sim")]
    pub(crate) fn has_rules_of(&self, other: &Self) -> bool {
        let has = |(kind, other): (&Kind, &KindSchema)| {
            other.rules.iter().all(|(field, rule)| self.rule(*kind, field) == *rule)
        };
        other.kinds.iter().all(has)
    }

    /// Returns whether `E` is the type of its kind.
    pub(crate) fn declares<E: Entity>(&self) -> bool {
        self.kinds.get(&E::KIND).is_some_and(|kind| kind.entity == Some(TypeId::of::<E>()))
    }

    /// Returns the merge rule of a key, which is that of its field. An [undeclared](Schema::known_rule) key is read as
    /// a register.
    pub fn rule(&self, kind: Kind, key: &str) -> MergeRule {
        let name = key.split_once('/').map_or(key, |(name, _)| name);
        self.kinds
            .get(&kind)
            .and_then(|kind| kind.rules.iter().find(|(field, _)| *field == name))
            .map_or(MergeRule::Register, |(_, rule)| *rule)
    }

    /// Returns whether the documents of a kind have a [`Text`].
    pub(crate) fn has_text(&self, kind: Kind) -> bool {
        let mut rules = self.kinds.get(&kind).into_iter().flat_map(|kind| &kind.rules);
        rules.any(|(_, rule)| *rule == MergeRule::Text)
    }

    /// Returns whether the schema declares this kind.
    pub(crate) fn knows(&self, kind: Kind) -> bool {
        self.kinds.contains_key(&kind)
    }
}

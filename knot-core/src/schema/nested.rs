//! Nested structs: each member is a field of the document, under the key `name.member`.

use std::marker::PhantomData;

use super::{
    Changes, Counter, Edit, Entity, Field, Fields, List, Map, MergeRule, Resettable, Scalar, Set,
    Shape, TextField, Unstorable, entity,
    joined_keys::JoinedKeys,
    knowledge::Knowledge,
    layout::{Form, Layout, Part},
};

/// Declares a struct that documents can contain, as `Nested<T>`. It has the same fields as an
/// [`entity!`](crate::entity), further nested structs included.
///
/// ```
/// use knot_core::prelude::*;
///
/// nested! { struct Limits { retries: Field<u8>, hosts: Set<String> [RemovalWins] } }
/// entity! { struct Job("job") { limits: Nested<Limits> } }
///
/// async fn restrict(jobs: &Collection<Job>) -> Result<(), Error> {
///     jobs.edit("backup", |job| job.limits.retries = 2).await?;
///     jobs.revoke("backup", Job::limits.member(Limits::hosts), "old-host").await?;
///     Ok(())
/// }
/// ```
///
/// Each member merges by itself, and a later version can add and retire members.
#[macro_export]
macro_rules! nested {
    (
        $(#[$doc:meta])*
        $vis:vis struct $name:ident {
            $(
                $(#[$($attribute:tt)+])*
                $field:ident $(as $key:literal)? : $shape:ident $(<$($part:ty),+>)? $([$rule:ident $(($by:ident))?])?
                $(= $default:expr)?
            ),+ $(,)?
        }
        $(retired {
            $(
                $(#[doc = $old_doc:expr])*
                $old:ident $(as $old_key:literal)? : $old_shape:ident $(<$($old_part:ty),+>)? $([$old_rule:ident $(($old_by:ident))?])?
                $(= $old_default:expr)?
            ),* $(,)?
        })?
    ) => {
        $crate::__declare! {
            @sort {
                nested [] $(#[$doc])* $vis struct $name
                [$($({
                    [] $old $(as $old_key)? : $old_shape $(<$($old_part),+>)? $([$old_rule $(($old_by))?])? $(= $old_default)?
                })*)?]
            }
            [] []
            $([$(#[$($attribute)+])*] {
                [$(#[$($attribute)+])*] $field $(as $key)? : $shape $(<$($part),+>)? $([$rule $(($by))?])? $(= $default)?
            })+
        }
    };

    (
        @impls {
            $name:ident []
            [$( [$($when:tt)*] $member:ident )+]
        }
        $({
            [$($cfg:tt)*]
            $field:ident $(as $key:literal)? : $shape:ident $(<$($part:ty),+>)? $([$rule:ident $(($by:ident))?])?
            $(= $default:expr)?
        })+
    ) => {
        const _: () = <$name as $crate::schema::Members>::CANNOT_CONTAIN_ITSELF;

        impl $crate::schema::Members for $name {
            const CANNOT_CONTAIN_ITSELF: () = {
                $(
                    $(#[cfg $cfg])*
                    let () = <
                        $crate::__field!(@checked Self, Self, $shape $(<$($part),+>)?) as $crate::schema::checks::Part
                    >::CANNOT_CONTAIN_ITSELF;
                )+
            };

            fn take_members(
                prefix: &'static str,
                fields: &mut $crate::schema::Fields,
            ) -> $crate::schema::checks::Knowledge {
                let all = $crate::schema::checks::Knowledge::Full;
                $(
                    $(#[cfg $when])*
                    let all = ::std::cmp::max(all, $crate::schema::Inspect::<()>::take(
                        &$crate::nested!(@member (), prefix, Self::$member),
                        fields,
                    ));
                )+
                all
            }

            #[allow(unused_mut, unused_variables, clippy::vec_init_then_push)]
            fn rules(prefix: &'static str) -> ::std::vec::Vec<(&'static str, $crate::schema::MergeRule)> {
                let mut rules = ::std::vec::Vec::new();
                $(
                    $(#[cfg $cfg])*
                    $crate::entity!(
                        @rules rules, [prefix], $crate::entity!(@key $field $($key)?),
                        [$($($part),+)?], $shape $($rule)?
                    );
                )+
                rules
            }

            fn read(prefix: &'static str, fields: &$crate::schema::Fields) -> Self {
                Self { $(
                    $(#[cfg $when])*
                    $member: $crate::schema::checks::read_member(
                        &$crate::nested!(@member $crate::schema::checks::Outer, prefix, Self::$member),
                        fields,
                    ),
                )+ }
            }

            fn follow(
                &self,
                prefix: &'static str,
                fields: &$crate::schema::Fields,
                changes: &$crate::schema::Changes<'_>,
            ) -> Self {
                Self { $(
                    $(#[cfg $when])*
                    $member: $crate::schema::checks::follow_member(
                        &$crate::nested!(@member $crate::schema::checks::Outer, prefix, Self::$member),
                        &self.$member,
                        fields,
                        changes,
                    ),
                )+ }
            }

            fn scalar(&self, key: &str) -> ::std::option::Option<$crate::schema::Scalar> {
                $(
                    $(#[cfg $when])*
                    if $crate::schema::Member::key(&Self::$member) == key {
                        let field = $crate::__field!(
                            @checked_value $crate::schema::Member::moved::<$crate::schema::checks::Outer>(&Self::$member, "")
                        );
                        return $crate::schema::Shape::scalar(&field, &self.$member);
                    }
                )+
                ::std::option::Option::None
            }

            fn write<OuterEntity: $crate::schema::Entity>(
                &self,
                prefix: &'static str,
                after: &Self,
                edit: &mut $crate::schema::Edit<'_, OuterEntity>,
            ) -> ::std::result::Result<(), $crate::schema::Unstorable> {
                $(
                    $(#[cfg $when])*
                    $crate::schema::checks::write_member(
                        &$crate::nested!(@member OuterEntity, prefix, Self::$member),
                        &self.$member,
                        &after.$member,
                        edit,
                    )?;
                )+
                ::std::result::Result::Ok(())
            }

            fn reset_members<OuterEntity: $crate::schema::Entity>(
                &self,
                prefix: &'static str,
                edit: &mut $crate::schema::Edit<'_, OuterEntity>,
            ) -> ::std::result::Result<(), $crate::schema::Unstorable> {
                $(
                    $(#[cfg $when])*
                    $crate::schema::checks::reset_member(
                        &$crate::nested!(@member OuterEntity, prefix, Self::$member),
                        &self.$member,
                        edit,
                    )?;
                )+
                ::std::result::Result::Ok(())
            }

            fn layout() -> ::std::vec::Vec<$crate::schema::checks::Layout> {
                let members: &[&str] = &[$( $(#[cfg $when])* stringify!($member) ),+];
                $crate::schema::checks::retire_after(members.len(), ::std::vec![$(
                    $(#[cfg $cfg])*
                    $crate::schema::checks::Part::layout(&$crate::entity!(@keyed
                        <$crate::__field!(@checked Self, Self, $shape $(<$($part),+>)?)>::new($crate::entity!(@key $field $($key)?))
                            $(.with_default(|| $default))?,
                        $shape [$($($part),+)?] $($rule $($by)?)?
                    ))
                ),+])
            }
        }
    };

    (@member $entity:ty, $prefix:ident, $member:expr) => {
        $crate::__field!(@checked_value $crate::schema::Member::moved::<$entity>(
            &$member,
            $crate::entity!(@below [$prefix], $crate::schema::Member::key(&$member)),
        ))
    };

    ($($other:tt)*) => {
        $crate::__declare! { @invalid "struct Limits { retries: Field<u8> }" }
    };
}

/// A struct whose members are fields of a document. [`nested!`](crate::nested) implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be nested",
    note = "declare it with `nested!`, or store it as one value: `Field<Serde<{Self}>>`"
)]
pub trait Members: Sized {
    /// Refers to the same constant of each member. A struct that contains itself would have endless rules.
    #[doc(hidden)]
    const CANNOT_CONTAIN_ITSELF: () = ();
    /// Takes the keys of the members out of `fields`, and returns how much of them this version knows.
    #[doc(hidden)]
    fn take_members(_prefix: &'static str, _fields: &mut Fields) -> Knowledge {
        Knowledge::Full
    }
    /// Returns the keys of the members whose rule is not [`MergeRule::Register`].
    #[doc(hidden)]
    fn rules(prefix: &'static str) -> Vec<(&'static str, MergeRule)>;
    /// Reads the struct that is stored under a key.
    #[doc(hidden)]
    fn read(prefix: &'static str, fields: &Fields) -> Self;
    /// Like [`Members::read`], for fields that differ from those of this value only in some keys. In an item, they lack
    /// the runs of texts.
    #[doc(hidden)]
    fn follow(&self, prefix: &'static str, fields: &Fields, _changes: &Changes<'_>) -> Self {
        Self::read(prefix, fields)
    }
    /// Encodes the member with this stored key, if it is a [`Field`].
    #[doc(hidden)]
    fn scalar(&self, _key: &str) -> Option<Scalar> {
        None
    }
    /// Writes the differences between this value and `after`.
    #[doc(hidden)]
    fn write<E: Entity>(
        &self,
        prefix: &'static str,
        after: &Self,
        edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable>;
    /// Resets each member to its value in this struct.
    #[doc(hidden)]
    fn reset_members<E: Entity>(
        &self,
        prefix: &'static str,
        _edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable> {
        Err(Unstorable::new(prefix, "only a struct from `nested!` can be reset; reset its members"))
    }
    /// Describes the members, by their own keys.
    #[doc(hidden)]
    fn layout() -> Vec<Layout>;
}

/// A field that holds a struct from [`nested!`](crate::nested).
///
/// In a declaration, `Nested<S>` can also be the item of a [`List`] or the value of a [`Map`]. For that, import the
/// name, or the prelude. Such items merge by member, and keep the members that a version does not know. A removal beats
/// concurrent edits of the members, and an entry that is created again starts with defaults.
///
/// # Concurrent edits of items
///
/// In these examples, `hosts` is a list of structs, and `users` a map of structs.
///
/// - An item that you change in place, assign to, or move with `move_item` or `sort_by_key` stays
///   the same item. A list with [keys](List#keys) also recognises the items of an assigned list.
/// - If two nodes change one member, the key `hosts@.weight/ID` or `users@.MEMBER/anna:1` has a
///   conflict. Without a rule, a value wins over `None` or a removal.
/// - If two nodes create one key, they get one entry, merged by member.
/// - If one node removes a key and another creates it, the key `users/anna` and the cleared members
///   have conflicts. If the entry wins, it has its creator's members, except cleared ones with
///   `[RemovalWins]`, and the counts of both nodes. With that rule on the map, there is no entry.
/// - If one node creates a key while another removes it and then creates it, the key has a
///   conflict, and the entries never merge. With `[RemovalWins]`, the entry after the removal wins.
///   If each follows a removal that the other has not seen, either can win.
/// - `remove` on a `[RemovalWins]` set inside an item beats additions that have not arrived. If the item itself may be
///   missing, use `revoke` with a [`Path`](super::Path).
/// - A map keeps a hash of each key that it has had. Each removal writes one key, which counts
///   towards the limit of an edit.
/// - `revert` returns a removed item with its earlier members, except those with `[RemovalWins]`. A
///   version that does not know all of them refuses. The item has its latest counts and
///   `[LargestWins]` values, including concurrent ones. So these keys outlast a removal, except in
///   a `[RemovalWins]` map, whose entries never return. An entry that was created again is another
///   item: the revert removes it, and the earlier one does not get its counts.
///
/// # Items with unknown members
///
/// Assigning to an item, or inserting at an existing key, changes only the members that your
/// version knows. The unknown and retired ones stay in place, and a new item has none. In a map or a
/// list with keys, that is all: they stay with their key.
///
/// A list without keys, also one of `Serde` items, refuses edits that may separate items from their
/// unknown members. Retired members and additions to counters are never the reason. An edit fails:
///
/// - If it removes such an item, and also inserts a struct into any list without keys or changes a
///   `Serde` field. `map(…).collect()` does that. Change the item in place, or use two edits.
/// - If it swaps such items by assignment. Use `swap` or `move_item`.
/// - If it gives a member the value that it takes from another item, and their unknown members may
///   differ. It succeeds if no value moves back and both keep a member that tells them apart, as
///   when you add 1 to each weight of named hosts.
///
/// No check notices a copy of an unchanged item, a value from another field, or a move in two
/// edits. To replace an item, remove it in one edit, and insert in the next.
pub struct Nested<E, T = ()> {
    pub(super) name: &'static str,
    types: PhantomData<fn() -> (E, T)>,
}

impl<E, T> Nested<E, T> {
    /// Describes the nested struct `name`.
    pub const fn new(name: &'static str) -> Self {
        Self { name, types: PhantomData }
    }

    /// Describes a member as a field of the document, as in `Job::limits.member(Limits::hosts)`.
    pub fn member<M: Member<T>>(&self, member: M) -> M::Of<E> {
        static KEYS: JoinedKeys = JoinedKeys::new();
        member.moved(KEYS.join(self.name, member.key()))
    }
}

impl<E: Entity, T: Members> Shape<E> for Nested<E, T> {
    type Value = T;
    const RULES: &'static [MergeRule] = &[];

    fn read(&self, fields: &Fields) -> T {
        T::read(self.name, fields)
    }

    fn follow(&self, earlier: &T, fields: &Fields, changes: &Changes<'_>) -> T {
        earlier.follow(self.name, fields, changes)
    }

    fn write(&self, before: &T, after: &T, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        before.write(self.name, after, edit)
    }
}

impl<E: Entity, S: Members> Resettable<E> for Nested<E, S> {
    type Value = S;

    fn reset(&self, value: S, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        value.reset_members(self.name, edit)
    }
}

/// The descriptor of a member of the struct `S`.
pub trait Member<S> {
    /// The same descriptor for a field of the document `E`.
    type Of<E>;
    /// Returns the member's own key.
    fn key(&self) -> &'static str;
    /// Describes the field with this key.
    fn under<E>(key: &'static str) -> Self::Of<E>;
    /// Describes the field with this key, and with the rest of the member's declaration.
    #[doc(hidden)]
    fn moved<E>(&self, key: &'static str) -> Self::Of<E> {
        Self::under(key)
    }
}

macro_rules! members {
    ($($shape:ident<$($part:ident),*>),+) => {$(
        impl<S, $($part),*> Member<S> for $shape<S, $($part),*> {
            type Of<E> = $shape<E, $($part),*>;

            fn key(&self) -> &'static str {
                self.name
            }

            fn under<E>(key: &'static str) -> Self::Of<E> {
                $shape::new(key)
            }
        }
    )+};
}

impl<S, T> Member<S> for Field<S, T> {
    type Of<E> = Field<E, T>;

    fn key(&self) -> &'static str {
        self.name
    }

    fn under<E>(key: &'static str) -> Field<E, T> {
        Field::new(key)
    }

    fn moved<E>(&self, key: &'static str) -> Field<E, T> {
        Field { name: key, default: self.default, types: PhantomData }
    }
}

impl<S, T> Member<S> for List<S, T> {
    type Of<E> = List<E, T>;

    fn key(&self) -> &'static str {
        self.name
    }

    fn under<E>(key: &'static str) -> List<E, T> {
        List::new(key)
    }

    fn moved<E>(&self, key: &'static str) -> List<E, T> {
        self.renamed(key)
    }
}

members!(Set<K>, Map<K, T>, Counter<>, TextField<>, Nested<T>);

crate::entity! {
    /// Stands for the document around a nested struct, where its type does not matter.
    pub struct Outer("knot-outer") {
        /// A declaration needs a field.
        unused: Field<bool>,
    }
}

/// Returns a hash of the rules of nested members, or 0 without any. The version of the outer type does not
/// cover their declarations.
pub(super) fn version_of(rules: &[(&str, MergeRule)]) -> u32 {
    let nested = rules.iter().filter(|(key, _)| key.contains('.'));
    let hash = |(key, rule): &(&str, MergeRule)| entity::version_of(&[key, &format!("{rule:?}")]);
    nested.map(hash).fold(0, |all, one| all ^ (one >> 2))
}

impl<E, T: Members> Part for Nested<E, T> {
    const CANNOT_CONTAIN_ITSELF: () = T::CANNOT_CONTAIN_ITSELF;

    fn layout(&self) -> Layout {
        Layout { key: self.name, form: Form::Nested(T::layout()) }
    }
}

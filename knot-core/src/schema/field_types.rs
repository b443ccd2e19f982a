//! The types that a declared field expands to, and the check that reports each wrong one once.
//!
//! A declaration uses each type in many places, and the compiler would complain in all of them. So one constant checks the
//! types, and the other places name them through [`Checked`]. If that constant does not compile, the compiler cannot know
//! those types, and reports nothing about them.
//!
//! The check can judge `Map<String, Counter>` only if `Counter` names a type. So each field type has a default for its last
//! parameter. The prelude lacks these common names, because they would collide with a program's other globs. Without an
//! import, the only error is that the compiler cannot find the type, and a warning from [`Advice`] names the remedy.

use std::{fmt, marker::PhantomData};

use super::{Counter, Field, FieldValue, List, Map, MapKey, Members, Nested, Set, structs::Item};

/// Expands a field of the declaration `$name` to one of its types, or to its check.
#[doc(hidden)]
#[macro_export]
macro_rules! __field {
    (@member $name:ty, [RemovalWins] Set $($rest:tt)*) => {
        $crate::schema::Revocable<$crate::__field!(@member $name, Set $($rest)*)>
    };
    (@member $name:ty, [RemovalWins] Map $($rest:tt)*) => {
        $crate::schema::Revocable<$crate::__field!(@member $name, Map $($rest)*)>
    };
    (@member $name:ty, [RemovalWins] Field<$type:ty>) => { $crate::schema::Clearable<$type> };
    (@member $name:ty, [$rule:ident] $($field:tt)+) => { $crate::__field!(@member $name, $($field)+) };
    (@member $name:ty, Field<$type:ty>) => { $type };
    (@member $name:ty, Set<$key:ty>) => { ::std::collections::BTreeSet<$key> };
    (@member $name:ty, Map<$key:ty, $type:ty>) => {
        ::std::collections::BTreeMap<$key, $crate::schema::checks::ItemOf<$name, $type>>
    };
    (@member $name:ty, List<$type:ty>) => { $crate::schema::Items<$crate::schema::checks::ItemOf<$name, $type>> };
    (@member $name:ty, Nested<$type:ty>) => { $type };
    (@member $name:ty, Counter) => { $crate::schema::Count };
    (@member $name:ty, Text) => { $crate::schema::Text };
    (@member $name:ty, $($other:tt)+) => { $crate::schema::checks::Checked<$name, ()> };

    (@descriptor $name:ty, $of:ty, Field<$type:ty>) => { $crate::schema::Field<$of, $type> };
    (@descriptor $name:ty, $of:ty, Set<$key:ty>) => { $crate::schema::Set<$of, $key> };
    (@descriptor $name:ty, $of:ty, Map<$key:ty, $type:ty>) => { $crate::schema::Map<$of, $key, $type> };
    (@descriptor $name:ty, $of:ty, List<$type:ty>) => { $crate::schema::List<$of, $type> };
    (@descriptor $name:ty, $of:ty, Nested<$type:ty>) => { $crate::schema::Nested<$of, $type> };
    (@descriptor $name:ty, $of:ty, Counter) => { $crate::schema::Counter<$of> };
    (@descriptor $name:ty, $of:ty, Text) => { $crate::schema::TextField<$of> };
    (@descriptor $name:ty, $of:ty, $($other:tt)+) => { $crate::schema::checks::Checked<$name, ()> };

    (@checked $name:ty, $($rest:tt)+) => {
        $crate::schema::checks::Checked<$name, $crate::__field!(@descriptor $name, $($rest)+)>
    };

    // The same for a value, inside an `impl` of the declaration.
    (@checked_value $value:expr) => {{
        let field: $crate::schema::checks::Checked<Self, _> = $value;
        field
    }};

    (@check_with [Key $by:ident] [] List<$type:ty>) => {
        // The item has a verdict of its own, so that a wrong one causes no error about the member.
        let _ = || $crate::schema::checks::check_key_member(<
            <$crate::schema::checks::Verdict<{ $crate::schema::checks::check_keyed_item::<$type>() }>
                as $crate::schema::checks::Passed>::Same<$type> as $crate::schema::checks::KeyedItem
        >::Struct::$by);
    };
    (@check_with $rule:tt $($field:tt)+) => { $crate::__field!(@check $($field)+) };

    (@check [$($default:expr)?] Field<$type:ty>) => { $crate::__field!(@part value $type) };
    (@check [] Set<$key:ty>) => { $crate::__field!(@part key $key) };
    (@check [] Map<$key:ty, $type:ty>) => { $crate::__field!(@part key $key); $crate::__field!(@part item $type) };
    (@check [] List<$type:ty>) => { $crate::__field!(@part item $type) };
    (@check [] Nested<$type:ty>) => { $crate::__field!(@part members $type) };
    (@check [] Counter) => {};
    (@check [] Text) => {};
    (@check [] $shape:ident $(<$($part:ty),+>)?) => {
        compile_error!(concat!(
            "`", stringify!($shape), $("<", stringify!($($part),+), ">",)?
            "` is not a field type: wrap a value as in `Field<bool>`, ",
            "or use `Set<K>`, `Map<K, T>`, `List<T>`, `Nested<T>`, `Counter` or `Text`"
        ))
    };
    (@check [$default:expr] $shape:ident $($parts:tt)*) => {
        compile_error!(concat!(
            "a `", stringify!($shape), "` cannot have a default: only a `Field<T>` can; ",
            "wrap a value in one, or use `seed` instead"
        ))
    };

    (@part $role:ident $type:ty) => {{
        #[allow(unused_imports)]
        use $crate::schema::checks::AnyType as _;
        let _ = <$crate::schema::checks::Check<$type>>::$role::<$type>;
    }};
}

/// A struct from `entity!` or `nested!`.
pub trait Declaration {
    /// A [`Verdict`] whose constant checks the types of all fields.
    type Verdict: Passed;
}

/// Holds the constant that checks a declaration.
pub struct Verdict<const CHECK: bool>;

/// A [`Verdict`] whose constant compiles.
pub trait Passed {
    /// The type `T` itself.
    type Same<T>;
}

impl<const CHECK: bool> Passed for Verdict<CHECK> {
    type Same<T> = T;
}

/// The type `T`, if the declaration `D` has no wrong type.
pub type Checked<D, T> = <<D as Declaration>::Verdict as Passed>::Same<T>;

/// The type that a list or a map of the declaration `D` holds: `S` for a `Nested<S>`, and otherwise `T`.
pub type ItemOf<D, T> = <Checked<D, T> as Item>::Value;

/// Has a function for each place of a type in a field. Its bound names the remedy if `T` does not fit there.
///
/// The compiler prefers the functions for a certain `T` to those of [`AnyType`].
pub struct Check<T>(PhantomData<T>);

/// The checks for a type without more specific advice.
pub trait AnyType {
    /// Checks the value of a `Field`.
    fn value<T: FieldValue>() {}
    /// Checks the elements of a set, or the keys of a map.
    fn key<T: MapKey>() {}
    /// Checks the items of a list, or the values of a map.
    fn item<T: Item>() {}
    /// Checks a nested struct.
    fn members<T: Members>() {}
}

impl<T> AnyType for Check<T> {}

/// No type has this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an item of a list or a map: make it a member of a struct from `nested!`",
    label = "write `Nested<Entry>` here",
    note = "for example, declare `nested! {{ struct Entry {{ calls: Counter, tags: Set<String> }} }}`"
)]
pub trait NeedsNoStruct {}

/// No type has this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is a field type, and not a value: remove the word `Field`",
    label = "write, for example, `Counter`, `Nested<S>` or `List<u8>`"
)]
pub trait IsNoField {}

/// An item of a list that can have a key.
#[diagnostic::on_unimplemented(
    message = "a list of `{Self}` cannot have a key: remove it, or list structs, as in `List<Nested<Rule>> [Key(name)]`"
)]
pub trait KeyedItem {
    /// The struct that has the key.
    type Struct;
}

impl<S: Members> KeyedItem for Nested<S> {
    type Struct = S;
}

/// Checks the items of a list with a key.
pub const fn check_keyed_item<T: KeyedItem>() -> bool {
    true
}

/// A member that can be the key of a list.
#[diagnostic::on_unimplemented(
    message = "this member cannot be the key of a list: name a `Field<T>` in `[Key(member)]`"
)]
pub trait KeyField {}

impl<S, T> KeyField for Field<S, T> {}

/// Checks the member that `[Key(member)]` names.
pub fn check_key_member(_member: impl KeyField) {}

impl<S> Check<Nested<S>> {
    /// Checks the struct itself.
    pub fn item<T>()
    where
        S: Members,
    {
    }
}

macro_rules! field_types {
    ($($shape:ident<$($part:ident),+> $(as item: $advice:ident)?),+) => {$(
        impl<$($part),+> Check<$shape<$($part),+>> {
            /// Refuses a field type as a value.
            pub fn value<X: IsNoField>() {}
            $(
                /// Refuses a field type as an item.
                pub fn item<X: $advice>() {}
            )?
        }

        // The struct of a declaration derives these. Without them, `Field<Counter>` would cause further errors.
        impl<$($part),+> fmt::Debug for $shape<$($part),+> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($shape)).field(&self.name).finish()
            }
        }

        impl<$($part),+> PartialEq for $shape<$($part),+> {
            fn eq(&self, other: &Self) -> bool {
                self.name == other.name
            }
        }
    )+};
}

field_types!(
    Field<E, T> as item: IsNoField,
    Set<E, K> as item: NeedsNoStruct,
    Map<E, K, T> as item: NeedsNoStruct,
    List<E, T> as item: NeedsNoStruct,
    Counter<E> as item: NeedsNoStruct,
    Nested<E, T>
);

/// Stands in for field types that a declaration uses as values, and has not imported. In the prelude, these names could
/// collide with those of a program.
///
/// They also stand in for a type of the same name inside a function, which no import can reach. So their parameters are optional.
#[allow(missing_docs, reason = "`Advice` describes them")]
pub mod misplaced {
    use std::marker::PhantomData;

    pub struct Counter<T = ()>(PhantomData<T>);
    pub struct List<T = ()>(PhantomData<T>);
    pub struct Map<K = (), V = ()>(PhantomData<(K, V)>);
    pub struct Set<T = ()>(PhantomData<T>);
    pub struct Field<T = ()>(PhantomData<T>);
}

/// Warns if `T` is from [`misplaced`], and the declaration `D` is the one that its module exports as `Exported`.
///
/// Otherwise `D` is inside a function, whose own types [`misplaced`] has hidden.
pub struct Advice<D, Exported, T: ?Sized>(PhantomData<(D, Exported)>, PhantomData<T>);

/// The silence about all other types.
pub trait NoAdvice {
    /// Does nothing.
    fn check() {}
}

impl<D, Exported, T: ?Sized> NoAdvice for Advice<D, Exported, T> {}

macro_rules! advice {
    ($($shape:ident<$($part:ident),+>: $note:literal,)+) => {$(
        impl<D, $($part),+> Advice<D, D, misplaced::$shape<$($part),+>> {
            /// Names the remedy.
            #[deprecated = $note]
            pub fn check() {}
        }
    )+};
}

advice! {
    Counter<T>: "a counter is not a value: make it a member of a struct from `nested!`",
    List<T>: "a list is not a value: make it a member of a struct from `nested!`",
    Map<K, V>: "a map is not a value: make it a member of a struct from `nested!`",
    Set<T>: "a set is not a value: make it a member of a struct from `nested!`",
    Field<T>: "a field is not a value: remove the word `Field`",
}

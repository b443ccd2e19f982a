//! The macro that declares document types, and the checks that it runs at compile time.

use super::{Field, FieldValue, MergeRule, Shape};

/// Declares a document type.
///
/// ```
/// knot_core::entity! {
///     /// A task.
///     pub struct Task("task") {
///         /// The task in one line. It was called `title` once, and is still stored under that key.
///         summary as "title": Field<String>,
///         /// Users who work on it.
///         assignees: Set<String> [RemovalWins],
///         /// Hours by day of the year.
///         hours: Map<u16, f64>,
///         /// How much it counts.
///         weight: Field<u32> = 1,
///     }
///     retired { reviewers: Set<String> [RemovalWins] }
///     retention = std::time::Duration::from_secs(3_600);
/// }
/// let task = Task { summary: "write".to_owned(), ..Task::default() };
/// assert!(task.hours.is_empty() && task.weight == 1);
/// ```
///
/// The string is the [kind](crate::id::Kind) of the documents. A version can follow it, as in
/// `Task("task", 2)`, which you must increase with every change. Without one, a hash of the
/// declaration serves as the version. The optional last line says how long
/// [deleted content stays](crate::schema::Entity::RETENTION).
///
/// The macro creates a plain struct with a member for each field (`T`, `BTreeSet<K>`,
/// `BTreeMap<K, T>`, a [`Revocable`](crate::schema::Revocable) of these two for `[RemovalWins]`, a
/// [`Clearable`](crate::schema::Clearable) of an option with that rule, a
/// [`Count`](crate::schema::Count) for a [`Counter`](crate::schema::Counter), `Items<T>` for a
/// [`List`](crate::schema::List), a [`Text`](crate::schema::Text), or `T` for a [`Nested<T>`](crate::schema::Nested)), and an associated
/// constant of the same name, which the setters of [`Edit`](crate::schema::Edit) accept. A [`MergeRule`] in
/// brackets can follow each field. A list of structs can have a [key](crate::schema::List#keys) there: `[Key(name)]`.
///
/// A `Field` can end with a default, unless it holds an option. Documents without a stored value read it, so a
/// [`Node`](crate::Node) does not start if it differs from that of another version.
///
/// `retired` lists the fields of earlier versions, as those declared them. They have no member and no constant, but still
/// merge by their rules, and no other field can take their keys.
///
/// The struct can have further derives. Fields can have attributes for these, and `#[cfg]`.
///
/// A declaration that cannot work does not compile: an invalid kind or key, two fields with one
/// key, a type that cannot be stored, or a rule that does not fit its field. Field types do not contain each other: for
/// a counter, a set, a map or a list in each entry of a map or a list, declare a struct with [`nested!`](crate::nested).
///
/// # Values that this version cannot read
///
/// Such a value reads as the default, and `Doc::is_unknown` reports it. An edit that changes it
/// fails, and names the key. Assigning the default changes nothing; use `reset`, or `Edit::put` for
/// an entry of a map. These edits fail too:
///
/// - Removing an unreadable item of a list, and without keys also copying or sorting it. Use the later version, or `reset`.
/// - Removing an unreadable entry of a map, which reads leave out and a closure sees as the
///   default. Use `revoke`.
/// - Removing the last readable key of a `[RemovalWins]` set or map that has unreadable keys. Use
///   the later version, or `revoke`.
///
/// A closure never sees an unreadable key, so `clear` changes nothing in a set or a map that has
/// only such keys. Use `reset` for a set, and `Edit::retain_keys` for a map.
///
/// Merge rules are in the program, not in the data. So `revert` leaves alone the fields that its
/// version neither declares nor retires. `undelete` and exports copy them, but fail with
/// `UnknownRule` if one has concurrent values: a removal may have won. Use a version that knows the
/// field then, also to resolve the conflict.
///
/// If you drop a field without retiring it, members refuse the observers that still have its rule.
/// You can retire an enum's field as `Field<String>`.
#[macro_export]
macro_rules! entity {
    (
        $(#[$doc:meta])*
        $vis:vis struct $name:ident($kind:literal $(, $version:literal)?) {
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
        $(retention = $retention:expr $(;)?)?
    ) => {
        $crate::__declare! {
            @sort {
                entity [$kind [$($version)?] $($retention)?] $(#[$doc])* $vis struct $name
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
            $name:ident [$kind:literal [$($version:literal)?] $($retention:expr)?]
            [$( [$($when:tt)*] $member:ident )+]
        }
        $({
            [$($cfg:tt)*]
            $field:ident $(as $key:literal)? : $shape:ident $(<$($part:ty),+>)? $([$rule:ident $(($by:ident))?])?
            $(= $default:expr)?
        })+
    ) => {
        const _: () = {
            assert!($crate::id::Kind::is_valid($kind), "{}", concat!(
                "invalid kind `", $kind, "`: expected 1 to 16 lower-case letters, digits and dashes"
            ));
        };

        impl $crate::schema::Entity for $name {
            const KIND: $crate::id::Kind = $crate::id::Kind::new($kind);
            const VERSION: u32 = $crate::entity!(@version $name $($version)?);
            const FIELDS: &'static [&'static str] = &[$(
                $(#[cfg $cfg])*
                stringify!($field $(as $key)?: $shape $(<$($part),+>)? $([$rule $(($by))?])? $(= $default)?),
            )+];
            $( const RETENTION: ::std::time::Duration = $retention; )?

            #[allow(unused_mut, clippy::vec_init_then_push)]
            fn rules() -> ::std::vec::Vec<(&'static str, $crate::schema::MergeRule)> {
                let mut rules = ::std::vec::Vec::new();
                $(
                    $(#[cfg $cfg])*
                    $crate::entity!(
                        @rules rules, [], $crate::entity!(@key $field $($key)?),
                        [$($($part),+)?], $shape $($rule)?
                    );
                )+
                rules
            }

            fn read(fields: &$crate::schema::Fields) -> Self {
                Self { $(
                    $(#[cfg $when])*
                    $member: $crate::schema::checks::read_member::<Self, _, _>(&$crate::__field!(@checked_value Self::$member), fields),
                )+ }
            }

            fn follow(&self, fields: &$crate::schema::Fields, changed: &$crate::schema::ChangedKeys) -> Self {
                let changes = $crate::schema::Changes::new(fields, changed);
                Self { $(
                    $(#[cfg $when])*
                    $member: $crate::schema::checks::follow_member::<Self, _, _>(
                        &$crate::__field!(@checked_value Self::$member),
                        &self.$member,
                        fields,
                        &changes,
                    ),
                )+ }
            }

            fn declared() -> ::std::option::Option<::std::vec::Vec<$crate::schema::checks::Layout>> {
                ::std::option::Option::Some(<Self as $crate::schema::Portable>::layout())
            }
        }

        impl $crate::schema::Editable for $name {
            fn write(
                &self,
                after: &Self,
                edit: &mut $crate::schema::Edit<'_, Self>,
            ) -> ::std::result::Result<(), $crate::schema::Unstorable> {
                $(
                    $(#[cfg $when])*
                    $crate::schema::checks::write_member(
                        &$crate::__field!(@checked_value Self::$member),
                        &self.$member,
                        &after.$member,
                        edit,
                    )?;
                )+
                ::std::result::Result::Ok(())
            }
        }

        impl $crate::schema::Portable for $name {
            #[inline]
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

    (@keyed $field:expr, List [$type:ty] Key $by:ident) => {
        $field.with_key(<$crate::schema::checks::ItemOf<Self, $type>>::$by)
    };
    (@keyed $field:expr, $($other:tt)+) => { $field };

    (@rules $rules:ident, $prefix:tt, $key:expr, $parts:tt, $shape:ident Key) => {
        $crate::entity!(@rules $rules, $prefix, $key, $parts, $shape)
    };
    (@rules $rules:ident, $prefix:tt, $key:expr, [$keys:ty, $type:ty], Map $($rule:ident)?) => {{
        let key = $crate::entity!(@below $prefix, $key);
        $( $rules.push((key, $crate::schema::MergeRule::$rule)); )?
        $rules.extend(<$crate::schema::checks::Checked<Self, $type> as $crate::schema::checks::Item>::map_rules(key));
    }};
    (@rules $rules:ident, $prefix:tt, $key:expr, $parts:tt, $shape:ident $rule:ident) => {
        $rules.push(($crate::entity!(@below $prefix, $key), $crate::schema::MergeRule::$rule))
    };
    (@rules $rules:ident, $prefix:tt, $key:expr, [$type:ty], List) => {{
        let key = $crate::entity!(@below $prefix, $key);
        let positions = $crate::entity!(@below $prefix, concat!($key, "@"));
        $rules.extend([key, positions].map(|key| (key, $crate::schema::MergeRule::RemovalWins)));
        $rules.extend(<$crate::schema::checks::Checked<Self, $type> as $crate::schema::checks::Item>::list_rules(key));
    }};
    (@rules $rules:ident, $prefix:tt, $key:expr, [$type:ty], Nested) => {
        $rules.extend(<$crate::schema::checks::Checked<Self, $type> as $crate::schema::Members>::rules(
            $crate::entity!(@below $prefix, $key),
        ))
    };
    (@rules $rules:ident, $prefix:tt, $key:expr, $parts:tt, Text) => {
        $rules.push(($crate::entity!(@below $prefix, concat!($key, "@~")), $crate::schema::MergeRule::Text))
    };
    (@rules $rules:ident, $prefix:tt, $key:expr, $parts:tt, $shape:ident) => {};

    (@below [], $key:expr) => { $key };
    (@below [$prefix:ident], $key:expr) => {{
        static KEYS: $crate::schema::checks::JoinedKeys = $crate::schema::checks::JoinedKeys::new();
        KEYS.join($prefix, $key)
    }};

    (@key $field:ident) => { stringify!($field) };
    (@key $field:ident $key:literal) => { $key };

    (@version $name:ident) => {
        $crate::schema::checks::version_of(<$name as $crate::schema::Entity>::FIELDS)
    };
    (@version $name:ident $version:literal) => { $version };

    ($($other:tt)*) => {
        $crate::__declare! { @invalid "struct Flag(\"flag\") { on: Field<bool> }" }
    };
}

/// Returns whether a field can be stored under `key`. The other characters separate a field's key
/// from its elements, or begin the keys of the library.
pub const fn is_valid_key(key: &str) -> bool {
    let mut rest = key.as_bytes();
    if matches!(rest, [] | [b'#', ..]) {
        return false;
    }
    while let [first, later @ ..] = rest {
        if matches!(first, b'/' | b'+' | b'@') {
            return false;
        }
        rest = later;
    }
    true
}

/// Returns how often `wanted` occurs in `all`.
pub const fn count(mut all: &[&str], wanted: &str) -> usize {
    let mut count = 0;
    while let [first, later @ ..] = all {
        count += (first.len() == wanted.len() && starts_with(first, wanted)) as usize;
        all = later;
    }
    count
}

/// Returns whether `text` begins with `prefix`.
const fn starts_with(text: &str, prefix: &str) -> bool {
    let (mut text, mut prefix) = (text.as_bytes(), prefix.as_bytes());
    while let ([found, more @ ..], [wanted, rest @ ..]) = (text, prefix) {
        if *found != *wanted {
            return false;
        }
        (text, prefix) = (more, rest);
    }
    prefix.is_empty()
}

/// Returns whether a field can have a merge rule.
pub const fn allows<E, S: Shape<E>>(_field: &S, rule: MergeRule) -> bool {
    let mut rules = S::RULES;
    while let [first, later @ ..] = rules {
        if *first as u8 == rule as u8 {
            return true;
        }
        rules = later;
    }
    false
}

/// Returns whether a field can declare a default.
pub const fn allows_default<E, T: FieldValue>(_field: &Field<E, T>) -> bool {
    !T::IS_OPTIONAL
}

/// Returns the version of a declaration that names none: its FNV-1a hash, in a range that no
/// counted version reaches.
pub const fn version_of(mut fields: &[&str]) -> u32 {
    let mut hash: u32 = 0x811c_9dc5;
    while let [field, later @ ..] = fields {
        let mut rest = field.as_bytes();
        while let [byte, more @ ..] = rest {
            // Compilers differ in how they print spaces.
            if !byte.is_ascii_whitespace() {
                hash = (hash ^ *byte as u32).wrapping_mul(0x0100_0193);
            }
            rest = more;
        }
        fields = later;
    }
    (hash >> 3) | (1 << 30)
}

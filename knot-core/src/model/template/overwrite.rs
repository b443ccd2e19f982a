//! Generates the function that writes a complete template, so that it cannot lack a field.

/// Declares a type as [`entity!`](crate::entity) does, and adds the function `overwrite`.
macro_rules! entity_with_overwrite {
    ($(#[$doc:meta])* pub struct $name:ident $kind:tt $fields:tt) => {
        crate::entity! { $(#[$doc])* pub struct $name $kind $fields }
        entity_with_overwrite! { @function $name $fields }
    };

    (@function $name:ident {
        $( $(#[$doc:meta])* $field:ident: $shape:ident<$($part:ty),+> $([$rule:ident])?, )+
    }) => {
        impl $name {
            /// Writes every value of `wanted`, which also resolves its conflicts. Removes the elements
            /// and entries that only `current` has.
            #[doc(hidden)]
            pub fn overwrite(edit: &mut crate::schema::Edit<'_, Self>, current: &Self, wanted: Self) {
                $( entity_with_overwrite!(@$shape edit, Self::$field, current.$field, wanted.$field); )+
            }
        }
    };

    (@Field $edit:ident, $field:expr, $current:expr, $wanted:expr) => {
        $edit.set_sparse($field, $wanted.into())
    };
    (@Map $edit:ident, $field:expr, $current:expr, $wanted:expr) => {
        $edit.replace($field, &$current, &$wanted)
    };
    (@Set $edit:ident, $field:expr, $current:expr, $wanted:expr) => {
        for element in $current.difference(&$wanted) {
            $edit.remove($field, element);
        }
        for element in &$wanted {
            $edit.insert($field, element);
        }
    };
}

pub(super) use entity_with_overwrite;

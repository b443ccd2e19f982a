//! The steps that `entity!` and `nested!` share: they sort the attributes of fields, and create the struct.

/// Creates the struct of a declaration, and passes its fields to the `@impls` of `entity!` or `nested!`.
#[doc(hidden)]
#[macro_export]
macro_rules! __declare {
    // `@sort` reduces a copy of each field's attributes to its conditions, which every use of the field needs.
    // The first two rules take all fields at once, because the compiler allows only 128 steps.
    (@sort $head:tt [$($done:tt)*] [] $(
        [$( #[
            $(doc $($doc:tt)+)? $(cfg $cfg:tt)? $(serde $serde:tt)? $(cfg_attr $other:tt)?
            $(allow $allow:tt)? $(deprecated $($note:tt)*)?
        ] )*]
        $field:tt
    )*) => {
        $crate::__declare! { @struct $head $($done)* $( [$($($cfg)?)*] $field )* }
    };
    (@sort $head:tt [$($done:tt)*] [] $( [$(#[$word:tt])*] $field:tt )*) => {
        $crate::__declare! { @struct $head $($done)* $( [] $field )* }
    };
    (@sort $head:tt [$($done:tt)*] $cfgs:tt [$(#[doc $($doc:tt)+])*] $field:tt $($rest:tt)*) => {
        $crate::__declare! { @sort $head [$($done)* $cfgs $field] [] $($rest)* }
    };
    (@sort $head:tt $done:tt [$($cfgs:tt)*] [#[cfg $cfg:tt] $($more:tt)*] $($rest:tt)+) => {
        $crate::__declare! { @sort $head $done [$($cfgs)* $cfg] [$($more)*] $($rest)+ }
    };
    (@sort $head:tt $done:tt $cfgs:tt [#$other:tt $($more:tt)*] $($rest:tt)+) => {
        $crate::__declare! { @sort $head $done $cfgs [$($more)*] $($rest)+ }
    };

    (
        @struct { $caller:ident $extra:tt $(#[$doc:meta])* $vis:vis struct $name:ident [$($retired:tt)*] }
        $([$($cfg:tt)*] {
            [$($attribute:tt)*]
            $field:ident $(as $key:literal)? : $shape:ident $(<$($part:ty),+>)? $([$rule:ident $(($by:ident))?])?
            $(= $default:expr)?
        })+
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        $vis struct $name {
            $( $($attribute)* $vis $field: $crate::__field!(@member $name, $([$rule])? $shape $(<$($part),+>)?), )+
        }

        #[automatically_derived]
        impl ::std::default::Default for $name {
            #[inline]
            fn default() -> Self {
                Self { $( $(#[cfg $cfg])* $field: $crate::__declare!(@default $shape $($default)?), )+ }
            }
        }

        #[allow(non_upper_case_globals)]
        impl $name {
            $(
                $crate::__declare! {
                    @constant [$(#[cfg $cfg])*] [$($attribute)*]
                    $vis const $field: $crate::__field!(@descriptor $name, $name, $shape $(<$($part),+>)?) =
                        $crate::entity!(@keyed
                            <$crate::__field!(@checked $name, $name, $shape $(<$($part),+>)?)>::new($crate::entity!(@key $field $($key)?))
                                $(.with_default(|| $default))?,
                            $shape [$($($part),+)?] $($rule $($by)?)?
                        );
                }
            )+
        }

        $crate::__declare! {
            @check $caller $name { $name $extra [$( [$($cfg)*] $field )+] }
            $({ [$($cfg)*] $field $(as $key)? : $shape $(<$($part),+>)? $([$rule $(($by))?])? $(= $default)? })+
            $($retired)*
        }
    };

    // From here on, the fields include the retired ones.
    (
        @check $caller:ident $name:ident $head:tt
        $({
            [$($cfg:tt)*]
            $field:ident $(as $key:literal)? : $shape:ident $(<$($part:ty),+>)? $([$rule:ident $(($by:ident))?])?
            $(= $default:expr)?
        })+
    ) => {
        #[doc(hidden)]
        impl $crate::schema::checks::Declaration for $name {
            type Verdict = $crate::schema::checks::Verdict<{
                $( $(#[cfg $cfg])* { $crate::__field!(@check_with [$($rule $($by)?)?] [$($default)?] $shape $(<$($part),+>)?); } )+
                true
            }>;
        }

        const _: () = {
            use $crate::schema::checks;
            let keys = [$( $(#[cfg $cfg])* $crate::entity!(@key $field $($key)?) ),+];
            $( $(#[cfg $cfg])* {
                let key = $crate::entity!(@key $field $($key)?);
                assert!(checks::is_valid_key(key), "{}", concat!(
                    "invalid key for field `", stringify!($field),
                    "`: a key is not empty, has no `/`, `+` or `@`, and does not begin with `#`"
                ));
                assert!(checks::count(&keys, key) == 1, "{}", concat!(
                    "field `", stringify!($field), "` has the same key as another field"
                ));
                #[allow(unused_variables)]
                let field = <$crate::__field!(@checked $name, checks::Outer, $shape $(<$($part),+>)?)>::new(key);
                $( $crate::__declare!(@rule field $field $shape $rule $($by)?); )?
                $(
                    assert!(checks::allows_default(&field), "{}", concat!(
                        "field `", stringify!($field), "` cannot have the default `", stringify!($default),
                        "`: `None` is stored as a missing value; use a type without `Option`"
                    ));
                )?
            } )+
        };

        // A name that the program lacks leads to a warning with the remedy, next to the compiler's error.
        #[allow(unused_imports)]
        const _: () = {
            type __Declared = $name;
            {
                use $crate::schema::checks::{NoAdvice as _, misplaced::{*, Field as $name}};
                {
                    use self::*;
                    type __Advice<T> = $crate::schema::checks::Advice<__Declared, $name, T>;
                    $( $(#[cfg $cfg])* {
                        use __Declared as $name;
                        $($( let _ = <__Advice<$part>>::check; )+)?
                    } )+
                }
            }
        };

        $crate::$caller! {
            @impls $head
            $({ [$($cfg)*] $field $(as $key)? : $shape $(<$($part),+>)? $([$rule $(($by))?])? $(= $default)? })+
        }
    };

    (@rule $value:ident $field:ident List Key $by:ident) => {};
    (@rule $value:ident $field:ident $shape:ident Key $($by:ident)?) => {
        compile_error!(concat!(
            "`Key` does not fit field `", stringify!($field),
            "`: it names a member of the structs in a list, as in `List<Nested<Rule>> [Key(name)]`"
        ))
    };
    (@rule $value:ident $field:ident $shape:ident $rule:ident $by:ident) => {
        compile_error!(concat!("`", stringify!($rule), "` takes no member: write `[", stringify!($rule), "]`"))
    };
    (@rule $value:ident $field:ident $shape:ident $rule:ident) => {
        let rule = $crate::schema::MergeRule::$rule;
        assert!($crate::schema::checks::allows::<$crate::schema::checks::Outer, _>(&$value, rule), "{}", concat!(
            "`[", stringify!($rule), "]` does not fit field `", stringify!($field),
            "`: its type has no stored order, is not an `Option`, or merges by a rule of its own"
        ));
    };

    (@invalid $example:literal) => {
        compile_error!(concat!(
            "expected one declaration, as in `", $example, "`; check that brackets hold only one of `RemovalWins`, ",
            "`LargestWins` and `Key(member)`, without quotes, that there is a field, and that none has `pub`"
        ));
    };

    (@default Field $default:expr) => { $default };
    (@default $($other:tt)+) => { <$crate::schema::checks::Checked<Self, _> as ::std::default::Default>::default() };

    // A constant gets none of the attributes that belong to derives, such as `#[serde(…)]`.
    (@constant [$($kept:tt)*] [$(#[doc $($doc:tt)+])*] $($item:tt)+) => {
        $($kept)* $(#[doc $($doc)+])* $($item)+
    };
    (@constant [$($kept:tt)*] [#[doc $($doc:tt)+] $($more:tt)*] $($item:tt)+) => {
        $crate::__declare! { @constant [$($kept)* #[doc $($doc)+]] [$($more)*] $($item)+ }
    };
    (@constant [$($kept:tt)*] [#[allow $lints:tt] $($more:tt)*] $($item:tt)+) => {
        $crate::__declare! { @constant [$($kept)* #[allow $lints]] [$($more)*] $($item)+ }
    };
    (@constant [$($kept:tt)*] [#[deprecated $($note:tt)*] $($more:tt)*] $($item:tt)+) => {
        $crate::__declare! { @constant [$($kept)* #[deprecated $($note)*]] [$($more)*] $($item)+ }
    };
    (@constant $kept:tt [#[$other:ident $($arguments:tt)*] $($more:tt)*] $($item:tt)+) => {
        $crate::__declare! { @constant $kept [$($more)*] $($item)+ }
    };
    // Another macro has parsed this attribute, so its name is hidden.
    (@constant [$($kept:tt)*] [#$parsed:tt $($more:tt)*] $($item:tt)+) => {
        $crate::__declare! { @constant [$($kept)* #$parsed] [$($more)*] $($item)+ }
    };
}

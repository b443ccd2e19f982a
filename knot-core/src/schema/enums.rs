//! The macro that declares enums for fields.

/// Declares an enum that can be a value of a field, an element of a set or a key of a map.
///
/// ```
/// knot_core::field_enum! {
///     /// How far a feature is.
///     pub enum Stage {
///         /// Only for its developers.
///         #[default]
///         Draft,
///         /// For everybody. The variant was renamed, and keeps its stored name.
///         Released as "Live",
///         _ => Unknown,
///     }
/// }
/// assert_eq!("Live".parse(), Ok(Stage::Released));
/// assert_eq!(Stage::default().to_string(), "Draft");
/// ```
///
/// A variant is stored by its name. The optional last line adds a variant that stands for the names of other
/// versions. You can replace it with a known variant, but not store it. Without that line, an unknown name reads
/// as the default, and an edit of it fails. Sets and maps leave out unknown elements and keys, and keep them.
///
/// For variants with data, use [`Serde`](crate::schema::Serde).
#[macro_export]
macro_rules! field_enum {
    (
        $(#[$doc:meta])*
        $vis:vis enum $name:ident {
            $( $(#[$variant_doc:meta])* $variant:ident $(as $word:literal)? ),+
            $(, _ => $unknown:ident)? $(,)?
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $vis enum $name {
            $( $(#[$variant_doc])* $variant, )+
            $(
                /// A variant of another version.
                $unknown,
            )?
        }

        const _: () = {
            let words = [$( $crate::entity!(@key $variant $($word)?), )+ $( stringify!($unknown) )?];
            $(
                let word = $crate::entity!(@key $variant $($word)?);
                assert!($crate::schema::checks::count(&words, word) == 1, "{}", concat!(
                    "variant `", stringify!($variant), "` has the same name as another variant"
                ));
            )+
        };

        impl ::std::fmt::Display for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.pad(match self {
                    $( Self::$variant => $crate::entity!(@key $variant $($word)?), )+
                    $( Self::$unknown => stringify!($unknown), )?
                })
            }
        }

        impl ::std::str::FromStr for $name {
            type Err = $crate::id::ParseError;

            fn from_str(text: &str) -> ::std::result::Result<Self, $crate::id::ParseError> {
                $(
                    if text == $crate::entity!(@key $variant $($word)?) {
                        return ::std::result::Result::Ok(Self::$variant);
                    }
                )+
                let expected = concat!("one of", $( " `", $crate::entity!(@key $variant $($word)?), "`" ),+);
                ::std::result::Result::Err($crate::id::ParseError::new(text, expected))
            }
        }

        impl $crate::schema::MapKey for $name {
            fn to_key(&self) -> ::std::string::String {
                ::std::string::ToString::to_string(self)
            }

            fn from_key(key: &str) -> ::std::option::Option<Self> {
                key.parse().ok()
            }
        }

        impl $crate::schema::FieldValue for $name {
            const IS_ORDERED: bool = false;

            fn to_scalar(&self) -> $crate::schema::Scalar {
                $crate::schema::Scalar::Text(::std::string::ToString::to_string(self))
            }

            fn from_scalar(scalar: &$crate::schema::Scalar) -> ::std::option::Option<Self> {
                match scalar {
                    $crate::schema::Scalar::Text(text) => {
                        text.parse().ok() $( .or(::std::option::Option::Some(Self::$unknown)) )?
                    }
                    _ => ::std::option::Option::None,
                }
            }

            $(
                fn stands_for_unknown(&self) -> bool {
                    *self == Self::$unknown
                }
            )?
        }
    };

    ($($other:tt)*) => {
        compile_error!(
            "expected one enum whose variants have no data, as in `enum Stage { #[default] Draft, Live }`; \
             store any other enum as `Serde<T>`"
        );
    };
}

//! The entries of the table: how to declare them, and how to fill in their paths.

use super::route::{Route, parameter};

/// Declares the routes of an area, grouped by their tags in the OpenAPI description.
///
/// An entry is `NAME = Method "/path", fact(…), …;`. Each fact is a method of [`Route`]. A list has
/// `=> Response { field: Item } by [order]` after its path, or only `=> Response` if another entry
/// says the rest.
macro_rules! routes {
    ($( $tag:literal { $(
        $name:ident = $method:ident $path:literal
        $( => $list:ty $( { $field:ident: $item:ty } by $order:tt )? )?
        $( , $fact:ident $arguments:tt )*;
    )+ } )+) => {
        $($(
            #[doc = concat!("`", stringify!($method), " ", $path, "`")]
            pub const $name: super::Entry<{ super::entry::count_parameters($path) }> = super::Entry {
                route: &super::Route::new(super::Method::$method, concat!("/api/v1", $path))
                    .tagged($tag)
                    $( .list::<$list>() )?
                    $( .$fact $arguments )*,
            };

            $($(
                impl super::List for $list {
                    type Item = $item;
                    const NAME: &'static str = stringify!($field);
                    const ORDER: &'static [&'static str] = &$order;
                }
            )?)?
        )+)+

        pub(super) const ALL: &[&super::Route] = &[$($( $name.route, )+)+];
    };
}
pub(super) use routes;

pub(super) const fn count_parameters(path: &str) -> usize {
    let (mut bytes, mut count) = (path.as_bytes(), 0);
    while let [first, rest @ ..] = bytes {
        count += (*first == b'{') as usize;
        bytes = rest;
    }
    count
}

/// A route with `N` parameters in its path. A request with another number does not compile.
#[derive(Clone, Copy, Debug)]
pub struct Entry<const N: usize> {
    /// The facts.
    pub route: &'static Route,
}

impl<const N: usize> Entry<N> {
    /// Returns the route with a value for each parameter, in the order of the path.
    pub fn at(self, values: [&str; N]) -> Target {
        Target::new(self.route, &values)
    }
}

/// A route with values for its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The facts.
    pub route: &'static Route,
    /// The segments of the complete path. They are not escaped, and can contain any character.
    pub segments: Vec<String>,
}

impl Target {
    fn new(route: &'static Route, values: &[&str]) -> Self {
        let mut values = values.iter().copied();
        let segments = route.segments().map(|segment| {
            parameter(segment).and_then(|_| values.next()).unwrap_or(segment).to_owned()
        });
        Self { route, segments: segments.collect() }
    }

    /// Returns the value of a parameter, if the route has it.
    pub fn value(&self, name: &str) -> Option<&str> {
        let index = self.route.segments().position(|segment| parameter(segment) == Some(name))?;
        self.segments.get(index).map(String::as_str)
    }

    /// Returns the path. Use it only with values that need no escaping, such as ids.
    pub fn unescaped_path(&self) -> String {
        format!("/{}", self.segments.join("/"))
    }
}

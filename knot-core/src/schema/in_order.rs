//! Serializes hash maps and hash sets in a fixed order, so that equal values have equal bytes.
//!
//! Other collections keep their order, which may have a meaning. serde tells them apart only by their type.

use serde::{Serialize, Serializer, ser};

use crate::wire;

/// A value whose `HashMap`s and `HashSet`s are sorted, at any depth. A flattened one keeps its order.
pub(super) struct InOrder<T>(pub(super) T);

impl<T: Serialize> Serialize for InOrder<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Sorting(serializer))
    }
}

/// Wraps a serializer, or its state inside a compound value.
struct Sorting<S>(S);

fn is_hashed<Collection>() -> bool {
    let path = std::any::type_name::<Collection>().split('<').next().unwrap_or_default();
    path.ends_with("::HashMap") || path.ends_with("::HashSet")
}

macro_rules! scalars {
    ($($method:ident($($name:ident: $type:ty),*);)+) => {$(
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        }
    )+};
}

macro_rules! wrappers {
    ($($method:ident($($name:ident: $type:ty),*);)+) => {$(
        fn $method<T: Serialize + ?Sized>(self, $($name: $type,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$method($($name,)* &InOrder(value))
        }
    )+};
}

macro_rules! compounds {
    ($($method:ident($($name:ident: $type:ty),*) -> $state:ident;)+) => {$(
        type $state = Sorting<S::$state>;

        fn $method(self, $($name: $type),*) -> Result<Self::$state, S::Error> {
            self.0.$method($($name),*).map(Sorting)
        }
    )+};
}

type Name = &'static str;

impl<S: Serializer> Serializer for Sorting<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    scalars! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_f32(value: f32);
        serialize_f64(value: f64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: Name);
        serialize_unit_variant(name: Name, index: u32, variant: Name);
    }

    wrappers! {
        serialize_some();
        serialize_newtype_struct(name: Name);
        serialize_newtype_variant(name: Name, index: u32, variant: Name);
    }

    compounds! {
        serialize_seq(len: Option<usize>) -> SerializeSeq;
        serialize_tuple(len: usize) -> SerializeTuple;
        serialize_tuple_struct(name: Name, len: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeTupleVariant;
        serialize_map(len: Option<usize>) -> SerializeMap;
        serialize_struct(name: Name, len: usize) -> SerializeStruct;
        serialize_struct_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeStructVariant;
    }

    fn collect_seq<I>(self, items: I) -> Result<S::Ok, S::Error>
    where
        I: IntoIterator,
        I::Item: Serialize,
    {
        let items = items.into_iter().map(InOrder);
        if !is_hashed::<I>() {
            return self.0.collect_seq(items);
        }
        let mut items = Vec::from_iter(items);
        items.sort_by_cached_key(|item| wire::encode(item).ok());
        self.0.collect_seq(items)
    }

    fn collect_map<K, V, I>(self, entries: I) -> Result<S::Ok, S::Error>
    where
        K: Serialize,
        V: Serialize,
        I: IntoIterator<Item = (K, V)>,
    {
        let entries = entries.into_iter().map(|(key, value)| (InOrder(key), InOrder(value)));
        if !is_hashed::<I>() {
            return self.0.collect_map(entries);
        }
        let mut entries = Vec::from_iter(entries);
        entries.sort_by_cached_key(|(key, _)| wire::encode(key).ok());
        self.0.collect_map(entries)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! states {
    ($($state:ident: $($method:ident($($key:ident)?)),+;)+) => {$(
        impl<S: ser::$state> ser::$state for Sorting<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($key: Name,)? value: &T) -> Result<(), S::Error> {
                self.0.$method($($key,)? &InOrder(value))
            })+

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )+};
}

states! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(key);
    SerializeStructVariant: serialize_field(key);
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, HashMap, HashSet},
        net::Ipv4Addr,
    };

    use super::*;

    #[derive(Serialize)]
    enum Tree<T> {
        Leaf(Option<T>),
        Branch { zone: Ipv4Addr, below: Vec<Tree<T>> },
    }

    fn tree<T>(leaf: T) -> Tree<T> {
        Tree::Branch {
            zone: Ipv4Addr::LOCALHOST,
            below: vec![Tree::Leaf(Some(leaf)), Tree::Leaf(None)],
        }
    }

    #[test]
    fn equal_hash_maps_and_sets_have_equal_bytes() {
        let encode = |()| {
            let map: HashMap<u8, HashSet<u8>> = (0..20).map(|n| (n, (0..n).collect())).collect();
            wire::encode(&InOrder(tree(map))).unwrap()
        };
        let [one, other] = [(); 2].map(encode);
        assert_eq!(one, other);
    }

    #[test]
    fn other_values_keep_their_bytes() {
        let sets = vec![HashSet::from([2]), HashSet::from([1])];
        let value = tree((sets, BTreeMap::from([("aa", 0.5), ("b", 1.0)]), 7_u128));
        assert_eq!(wire::encode(&InOrder(&value)).unwrap(), wire::encode(&value).unwrap());
    }
}

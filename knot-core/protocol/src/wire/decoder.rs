//! Hands the items of CBOR to serde.
//!
//! The compiler copies this code for each of some 400 types. So it only dispatches, and for structs, sequences, maps
//! and names only to the shapes that they can have. It accepts the same bytes as `serde_cbor`, whose whole parser is
//! generic. The fuzz target `cbor` compares the two.

use std::borrow::Cow;

use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, Error as _, Unexpected, Visitor,
};
use serde_cbor::Error;

use super::item::{Contents, Input, Item, Strings, Width, cut_off};

/// Decodes one value, which must span all of `bytes`.
pub(super) fn decode<'de, T: Deserialize<'de>>(
    bytes: &'de [u8],
    strings: Strings,
) -> Result<T, Error> {
    let mut input = Input(bytes, strings);
    let value = T::deserialize(Decoder { input: &mut input, depth: 0 })?;
    input.end()?;
    Ok(value)
}

/// Decodes the next item.
struct Decoder<'a, 'de> {
    input: &'a mut Input<'de>,
    /// The number of arrays, maps and tags around the item.
    depth: u8,
}

/// Decodes the contents of an array or a map.
struct Container<'a, 'de> {
    input: &'a mut Input<'de>,
    contents: Contents,
}

impl<'de> Container<'_, 'de> {
    /// Returns a decoder for the next element or key, unless all have been read.
    fn next(&mut self) -> Option<Decoder<'_, 'de>> {
        self.input.advance(&mut self.contents).then(|| self.decoder())
    }

    fn decoder(&mut self) -> Decoder<'_, 'de> {
        Decoder { input: self.input, depth: self.contents.depth }
    }

    fn left(&self) -> Option<usize> {
        usize::try_from(self.contents.left?).ok()
    }

    fn close(self) -> Result<(), Error> {
        self.input.close(self.contents)
    }

    fn visit_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(&mut self)?;
        self.close()?;
        Ok(value)
    }

    fn visit_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(&mut self)?;
        self.close()?;
        Ok(value)
    }
}

impl<'de> Deserializer<'de> for Decoder<'_, 'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        // Text strings begin with these bytes.
        self.input.1 == Strings::Readable && matches!(self.input.0.first(), Some(0x60..=0x7f))
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self { input, depth } = self;
        match input.item(depth)? {
            // The casts lose nothing. A visitor may accept only some widths.
            Item::Unsigned(value, Width::Bits5 | Width::Bits8) => visitor.visit_u8(value as u8),
            Item::Unsigned(value, Width::Bits16) => visitor.visit_u16(value as u16),
            Item::Unsigned(value, Width::Bits32) => visitor.visit_u32(value as u32),
            Item::Unsigned(value, Width::Bits64) => visitor.visit_u64(value),
            Item::Negative(below, Width::Bits5) => visitor.visit_i8(-1 - below as i8),
            Item::Negative(below, Width::Bits8) => visitor.visit_i16(-1 - below as i16),
            Item::Negative(below, Width::Bits16) => visitor.visit_i32(-1 - below as i32),
            Item::Negative(below, _) => match i64::try_from(below) {
                Ok(below) => visitor.visit_i64(-1 - below),
                Err(_) => visitor.visit_i128(-1 - i128::from(below)),
            },
            Item::Bytes(Cow::Borrowed(bytes)) => visitor.visit_borrowed_bytes(bytes),
            Item::Bytes(Cow::Owned(bytes)) => visitor.visit_bytes(&bytes),
            Item::Text(Cow::Borrowed(text)) => visitor.visit_borrowed_str(text),
            Item::Text(Cow::Owned(text)) => visitor.visit_str(&text),
            Item::Array(contents) => Container { input, contents }.visit_seq(visitor),
            Item::Map(contents) => Container { input, contents }.visit_map(visitor),
            Item::Bool(value) => visitor.visit_bool(value),
            Item::Null => visitor.visit_unit(),
            Item::Single(value) => visitor.visit_f32(value),
            Item::Double(value) => visitor.visit_f64(value),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct ignored_any
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.input.skip_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self { input, depth } = self;
        match input.item(depth)? {
            Item::Array(contents) => Container { input, contents }.visit_seq(visitor),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self { input, depth } = self;
        match input.item(depth)? {
            Item::Map(contents) => Container { input, contents }.visit_map(visitor),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Self { input, depth } = self;
        match input.item(depth)? {
            Item::Map(contents) => Container { input, contents }.visit_map(visitor),
            Item::Array(contents) => Container { input, contents }.visit_seq(visitor),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.input.item(self.depth)? {
            Item::Text(Cow::Borrowed(name)) => visitor.visit_borrowed_str(name),
            Item::Text(Cow::Owned(name)) => visitor.visit_str(&name),
            Item::Bytes(name) => visitor.visit_bytes(&name),
            Item::Unsigned(index, _) => visitor.visit_u64(index),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut variant = Variant::open(self)?;
        let value = visitor.visit_enum(&mut variant)?;
        variant.items.close()?;
        Ok(value)
    }
}

impl<'de> de::SeqAccess<'de> for &mut Container<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        match self.next() {
            Some(element) => Ok(Some(seed.deserialize(element)?)),
            None => Ok(None),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left()
    }
}

impl<'de> de::MapAccess<'de> for &mut Container<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.decoder())
    }

    fn size_hint(&self) -> Option<usize> {
        self.left()
    }
}

/// Decodes a variant of an enum.
struct Variant<'a, 'de> {
    form: Form,
    /// The variant's name, followed by its content.
    items: Container<'a, 'de>,
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// The name alone, of a variant without content.
    Name,
    /// A map from the name to the content.
    Map,
    /// An array of the name and the content. knot has never written this form.
    Array,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn open(Decoder { input, depth }: Decoder<'a, 'de>) -> Result<Self, Error> {
        // Only these first bytes count: that of a map with one entry, and those of arrays.
        let opening = match input.0.first() {
            Some(0xa1 | 0x80..=0x9f) => Some(input.item(depth)?),
            _ => None,
        };
        let (form, contents) = match opening {
            Some(Item::Map(entry)) => (Form::Map, Contents { left: Some(2), ..entry }),
            Some(Item::Array(elements)) => (Form::Array, elements),
            _ => (Form::Name, Contents { left: Some(1), depth }),
        };
        Ok(Self { form, items: Container { input, contents } })
    }

    fn next(&mut self) -> Result<Decoder<'_, 'de>, Error> {
        let form = self.form;
        self.items.next().ok_or_else(|| match form {
            Form::Name => Error::invalid_type(Unexpected::UnitVariant, &"a variant with content"),
            Form::Map | Form::Array => cut_off(),
        })
    }
}

impl<'de> de::EnumAccess<'de> for &mut Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        Ok((seed.deserialize(self.next()?)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.form == Form::Name { Ok(()) } else { <()>::deserialize(self.next()?) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.next()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        match self.form {
            Form::Array => visitor.visit_seq(&mut self.items),
            Form::Name | Form::Map => self.next()?.deserialize_seq(visitor),
        }
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.next()?.deserialize_struct("", fields, visitor)
    }
}

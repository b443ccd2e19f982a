//! knot's decoder of CBOR, judged by that of `serde_cbor`: both accept the same bytes, and return the same values.

use std::{collections::BTreeMap, fmt::Debug, net::SocketAddr, time::Duration};

use bytes::Bytes;
use knot_core::wire::{self, Error};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use uuid::Uuid;

/// Each shape of serde's data model, and each of its ways to write an enum.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Shape {
    Unit,
    Empty(()),
    Numbers(u8, i16, u64, i128),
    Floats(f32, f64),
    Text(String, char),
    Binary(Bytes, Uuid, SocketAddr),
    Optional(Option<Box<Shape>>),
    List(Vec<Shape>),
    Map(BTreeMap<String, Shape>),
    Fields { known: Fields, time: Duration },
    Tagged(Tagged),
    Untagged(Untagged),
    Flattened(Flattened),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fields {
    #[serde(alias = "old")]
    pub a: bool,
    #[serde(default)]
    pub b: Option<u32>,
    #[serde(default)]
    pub c: Vec<Lenient>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Lenient {
    Known,
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Tagged {
    Unit,
    Fields(Fields),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Untagged {
    Number(i32),
    Pair(String, bool),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Flattened {
    #[serde(flatten)]
    pub fields: Fields,
    #[serde(flatten)]
    pub others: BTreeMap<String, u8>,
}

/// Checks that both decoders return the same value, the error for an unknown variant, or another error.
pub fn compare<T: DeserializeOwned + Debug>(data: &[u8]) {
    let expected = serde_cbor::from_slice::<T>(data)
        .map_err(|error| error.to_string().starts_with("unknown variant"));
    let found = wire::decode::<T>(data).map_err(|error| matches!(error, Error::Unknown(_)));
    // As text, because NaN does not equal itself.
    assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{data:02x?}");
}

pub fn check(data: &[u8]) {
    compare::<Shape>(data);
    compare::<Fields>(data);
    compare::<IgnoredAny>(data);
    compare::<serde_cbor::Value>(data);
}

/// Returns a value of each shape.
pub fn shapes() -> Vec<Shape> {
    let fields = Fields { a: true, b: Some(70_000), c: vec![Lenient::Known, Lenient::Other] };
    let others = [("d".to_owned(), 4)].into();
    vec![
        Shape::Unit,
        Shape::Empty(()),
        Shape::Numbers(200, -300, u64::MAX, i128::from(i64::MIN) - 1),
        Shape::Floats(1.5, 0.1),
        Shape::Text("größer".repeat(5), 'é'),
        Shape::Binary(Bytes::from_static(b"bytes"), Uuid::max(), ([127, 0, 0, 1], 7300).into()),
        Shape::Optional(Some(Box::new(Shape::Optional(None)))),
        Shape::List(vec![Shape::Unit, Shape::List(Vec::new())]),
        Shape::Map([("key".to_owned(), Shape::Unit)].into()),
        Shape::Fields { known: fields.clone(), time: Duration::from_millis(1_500) },
        Shape::Tagged(Tagged::Fields(fields.clone())),
        Shape::Untagged(Untagged::Pair("pair".to_owned(), false)),
        Shape::Flattened(Flattened { fields, others }),
    ]
}

/// Returns each shape in knot's form, with numbers for names, and with enums as arrays.
pub fn seeds() -> Vec<Vec<u8>> {
    let forms = |shape: Shape| {
        let mut arrays = Vec::new();
        let written = shape.serialize(&mut serde_cbor::Serializer::new(&mut arrays).legacy_enums());
        [
            serde_cbor::to_vec(&shape),
            serde_cbor::ser::to_vec_packed(&shape),
            written.map(|()| arrays),
        ]
    };
    shapes().into_iter().flat_map(forms).map(|form| form.expect("a seed can be encoded")).collect()
}

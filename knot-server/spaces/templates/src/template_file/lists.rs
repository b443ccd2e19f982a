//! The lists and maps of a template file, in each usual form.
//!
//! A section without entries counts as absent, and a list may be a single value. Some maps may be
//! lists, as in Compose or Kubernetes.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer, Serialize as _, Serializer,
    de::{self, MapAccess, SeqAccess, value::MapAccessDeserializer},
};

use super::fields::{FullVolume, Volume};

type Map<T> = BTreeMap<String, T>;

/// Reads a map whose entries may be empty, as may the map itself.
pub(super) fn sections<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<Map<T>, D::Error> {
    let map: Map<Option<T>> = section(deserializer)?;
    Ok(map.into_iter().map(|(name, value)| (name, value.unwrap_or_default())).collect())
}

/// Reads a value that may be empty.
pub(super) fn section<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Reads a list, or its items in one string with commas.
pub(super) fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    optional_list(deserializer).map(Option::unwrap_or_default)
}

/// Like [`list`], but tells an absent list from `[]`.
pub(super) fn optional_list<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    struct Visitor;
    impl<'de> de::Visitor<'de> for Visitor {
        type Value = Option<Vec<String>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list, such as [a, b]")
        }

        fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self::Value, E> {
            Ok(Some(vec![number.to_string()]))
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
            Ok(Some(text.split(',').map(|item| item.trim().to_owned()).collect()))
        }

        fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(de::value::SeqAccessDeserializer::new(list)).map(Some)
        }
    }
    deserializer.deserialize_any(Visitor)
}

/// Like [`list`], for a list that restricts something. Without entries, it does not count as absent.
pub(super) fn required_list<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    list(deserializer).map(Some)
}

/// Writes a list, or `none` instead of an empty one. `any` is a word too.
pub(super) fn list_or_none<S: Serializer>(
    list: &Option<Vec<String>>,
    to: S,
) -> Result<S::Ok, S::Error> {
    match list.as_deref() {
        Some([]) => to.serialize_str("none"),
        Some([word]) if word == "any" => to.serialize_str(word),
        list => list.serialize(to),
    }
}

/// Reads `environment`: also a list of `NAME=VALUE`, or of maps with `name` and `value`.
pub(super) fn environment<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Map<String>, D::Error> {
    map_or_list(deserializer, |item| match item {
        Item::Text(text) => {
            let entry =
                text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
            entry.ok_or_else(|| format!("`{text}` has no value: expected NAME=VALUE"))
        }
        Item::Map(mut map) => {
            match (map.remove("name"), map.remove("value"), map.pop_first()) {
                (Some(name), Some(value), None) => Ok((name, value)),
                (None, None, Some(entry)) if map.is_empty() && !entry.0.contains('=') => Ok(entry),
                _ => Err("expected NAME=VALUE; if the value contains `: `, put both in quotes"
                    .to_owned()),
            }
        }
    })
}

/// Reads `volumes`: also a list of `NAME:PATH`.
pub(super) fn volumes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map<Volume>, D::Error> {
    map_or_list(deserializer, |item| {
        let (name, path) = item.volume().ok_or(
            "expected NAME:PATH, such as data:/data; directories of the host go into `mounts`",
        )?;
        Ok((name, Volume(FullVolume { path, ..FullVolume::default() })))
    })
}

/// Reads the `volumes` of a service, which have only paths.
pub(super) fn paths<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map<String>, D::Error> {
    map_or_list(deserializer, |item| {
        item.volume().ok_or_else(|| "expected NAME:PATH, such as data:/data".to_owned())
    })
}

/// Reads `mounts`: also a list of `HOST:PATH` or `HOST:PATH:ro`.
pub(super) fn mounts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map<String>, D::Error> {
    map_or_list(deserializer, |item| {
        let (source, rest) = item.pair().ok_or("expected HOST:PATH, such as /srv/data:/data:ro")?;
        Ok(match rest.split_once(':') {
            Some((path, mode)) => (path.to_owned(), format!("{source}:{mode}")),
            None => (rest, source),
        })
    })
}

/// Reads `ports`. A list is refused with the remedy, because each port needs a name.
pub(super) fn ports<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map<String>, D::Error> {
    map_or_list(deserializer, |_| {
        Err("each port needs a name: write lines such as `web: 8080/http`".to_owned())
    })
}

/// An item of a list that stands for a map.
enum Item {
    Text(String),
    Map(Map<String>),
}

impl Item {
    /// Returns the name and the path of a volume.
    fn volume(self) -> Option<(String, String)> {
        self.pair().filter(|(name, path)| !name.contains(['/', '.', '~']) && !path.contains(':'))
    }

    /// Splits a string at its first colon.
    fn pair(self) -> Option<(String, String)> {
        let Self::Text(text) = self else { return None };
        text.split_once(':').map(|(first, rest)| (first.to_owned(), rest.to_owned()))
    }
}

/// Converts an item into the entry of a map.
type Convert<T> = fn(Item) -> Result<(String, T), String>;

/// Reads one item. It converts the item within the parser's own call, so that an error has its line.
struct ItemVisitor<T>(Convert<T>);

impl<'de, T> de::DeserializeSeed<'de> for ItemVisitor<T> {
    type Value = (String, T);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, T> de::Visitor<'de> for ItemVisitor<T> {
    type Value = (String, T);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self::Value, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        self.0(Item::Text(text.to_owned())).map_err(E::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let map = Map::deserialize(MapAccessDeserializer::new(map))?;
        self.0(Item::Map(map)).map_err(de::Error::custom)
    }
}

fn map_or_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    convert: Convert<T>,
) -> Result<Map<T>, D::Error> {
    struct Visitor<T>(Convert<T>);
    impl<'de, T: Deserialize<'de>> de::Visitor<'de> for Visitor<T> {
        type Value = Map<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("lines of `name: value`")
        }

        fn visit_unit<E: de::Error>(self) -> Result<Map<T>, E> {
            Ok(Map::new())
        }

        fn visit_str<E: de::Error>(self, _: &str) -> Result<Map<T>, E> {
            Err(E::custom("expected lines of `name: value`"))
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Map<T>, A::Error> {
            Map::deserialize(MapAccessDeserializer::new(map))
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Map<T>, A::Error> {
            let mut map = Map::new();
            while let Some((name, value)) = list.next_element_seed(ItemVisitor(self.0))? {
                if map.contains_key(&name) {
                    return Err(de::Error::custom(format!("duplicate entry `{name}`")));
                }
                map.insert(name, value);
            }
            Ok(map)
        }
    }
    deserializer.deserialize_any(Visitor(convert))
}

//! Fields of a template file that can be written in several ways.

use std::fmt;

use knot_input::{Invalid, duration, keyword, size};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use utoipa::ToSchema;

use crate::render::parse_command;

/// A string. A number or a boolean is read as it is written.
#[derive(ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only the published schema uses it")]
pub(super) enum TextForm {
    /// A string.
    Text(String),
    /// A number.
    Number(f64),
    /// A boolean.
    Bool(bool),
}

/// A command.
#[derive(ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only the published schema uses it")]
pub(super) enum CommandForm {
    /// A command line. If it has the syntax of a shell, `sh` runs it.
    Text(String),
    /// The program and its arguments.
    List(Vec<String>),
}

/// The hosts that spaces may connect to.
#[derive(ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only the published schema uses it")]
pub(super) enum OutgoingForm {
    /// `any`, `none`, or one host.
    Word(String),
    /// Names, addresses and networks, each with a port or for all ports.
    List(Vec<String>),
}

/// The groups that may use a template.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Groups {
    /// `all` or "*" for all users, or the names of groups with commas between them.
    Word(String),
    /// The names of groups.
    List(Vec<String>),
}

impl Groups {
    pub(super) fn is_all(&self) -> bool {
        matches!(self, Self::Word(word) if keyword::normal(word) == "all")
    }

    /// Returns the names of the groups; `None` for all users.
    pub(super) fn names(&self) -> Option<Vec<String>> {
        match self {
            Self::Word(word) if self.is_all() || word.trim() == "*" => None,
            Self::Word(text) => Some(text.split(',').map(|name| name.trim().to_owned()).collect()),
            Self::List(names) => Some(names.clone()),
        }
    }
}

impl<'de> Deserialize<'de> for Groups {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Groups;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list, such as [a, b]")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Groups, E> {
                Ok(Groups::Word(text.to_owned()))
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<Groups, A::Error> {
                Vec::deserialize(de::value::SeqAccessDeserializer::new(list)).map(Groups::List)
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

/// A program and its arguments: a list, or a command line.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Command(pub(super) Vec<String>);

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Command;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a command: a string, or a list of the program and its arguments")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Command, E> {
                parse_command(text).map(Command).map_err(E::custom)
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Command, A::Error> {
                let mut words = Vec::new();
                while let Some(word) = list.next_element()? {
                    words.push(word);
                }
                Ok(Command(words))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

/// Reads a value with one of the shared grammars.
pub(super) fn parsed<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    parse: impl FnOnce(&str) -> Result<T, Invalid>,
) -> Result<T, D::Error> {
    parse(&String::deserialize(deserializer)?).map_err(de::Error::custom)
}

/// A size in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Bytes(pub(super) u64);

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parsed(deserializer, size::parse).map(Self)
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&size::format(self.0))
    }
}

/// Thousandths of a CPU. Files contain the number of CPUs.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Cpus(pub(super) u64);

impl<'de> Deserialize<'de> for Cpus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parsed(deserializer, size::parse_cpus).map(Self)
    }
}

impl Serialize for Cpus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.is_multiple_of(1_000) {
            true => serializer.serialize_u64(self.0 / 1_000),
            false => serializer.serialize_f64(crate::template_file::cpus(self.0)),
        }
    }
}

/// A duration in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Duration(pub(super) u64);

impl<'de> Deserialize<'de> for Duration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parsed(deserializer, duration::parse_seconds).map(Self)
    }
}

impl Serialize for Duration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&duration::format(self.0))
    }
}

/// A volume, written as a path, or as a path and options.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Volume(pub(super) FullVolume);

/// A volume with its options.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FullVolume {
    /// The absolute path in the space. On `local`, it is relative to the space's home directory.
    /// Supports expressions.
    pub(super) path: String,
    /// The size limit, if the engine supports one: 512m, 20g, 1.5 TiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<TextForm>)]
    pub(super) size: Option<Bytes>,
    /// For `nomad`: what creates the volume, `host`, or `csi:` and the id of a plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<String>,
    /// Whether to keep the volume when its space is deleted.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(super) keep: bool,
}

/// A volume.
#[derive(ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only the published schema uses it")]
pub(super) enum VolumeForm {
    /// The path in the space.
    Path(String),
    /// The path and options.
    Full(FullVolume),
}

impl<'de> Deserialize<'de> for Volume {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Volume;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a volume: a path, or a map with path, size, kind and keep")
            }

            fn visit_str<E: de::Error>(self, path: &str) -> Result<Volume, E> {
                Ok(Volume(FullVolume { path: path.to_owned(), ..FullVolume::default() }))
            }

            fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Volume, A::Error> {
                FullVolume::deserialize(de::value::MapAccessDeserializer::new(map)).map(Volume)
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

impl Serialize for Volume {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let FullVolume { path, size, kind, keep } = &self.0;
        if size.is_none() && kind.is_none() && !keep {
            return serializer.serialize_str(path);
        }
        self.0.serialize(serializer)
    }
}

fn is_false(value: &bool) -> bool {
    !*value
}

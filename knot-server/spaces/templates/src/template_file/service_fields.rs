//! The fields `health` and `depends_on` of a service, also in the forms that Compose and the template's own check have.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{
        self, IntoDeserializer as _, MapAccess, SeqAccess,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
};

use super::lists;
use crate::rules::probe_keyword;

/// Reads `health`: a string, a list such as `[CMD, pg_isready]`, or a map with one of them as `check` or `test`.
pub(super) fn health<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    Ok(Option::<Health>::deserialize(deserializer)?.map(|health| health.0))
}

struct Health(String);

impl<'de> Deserialize<'de> for Health {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(HealthVisitor).map(Self)
    }
}

struct HealthVisitor;

impl<'de> de::Visitor<'de> for HealthVisitor {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("tcp:PORT, a URL or a shell command")
    }

    /// `true` is a command too.
    fn visit_bool<E: de::Error>(self, value: bool) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
        let lowered =
            probe_keyword(text).and_then(|word| Some(word.to_owned() + text.get(word.len()..)?));
        Ok(lowered.unwrap_or_else(|| text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<String, A::Error> {
        let words = Vec::<String>::deserialize(SeqAccessDeserializer::new(list))?;
        match Vec::from_iter(words.iter().map(String::as_str)).as_slice() {
            ["CMD-SHELL", script @ ..] if !script.is_empty() => Ok(script.join(" ")),
            [] | ["NONE" | "CMD" | "CMD-SHELL"] => Err(de::Error::custom(
                "missing command: for a check that always passes, write `exec:true`",
            )),
            ["CMD", program @ ..] | program => {
                shlex::try_join(program.iter().copied()).map_err(de::Error::custom)
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<String, A::Error> {
        let mut found = None;
        while let Some(key) = map.next_key::<String>()? {
            if found.is_some() || !["check", "test"].contains(&key.as_str()) {
                return Err(de::Error::custom(format!(
                    "unknown field `{key:.80}`: a service's check has no settings; write `health: tcp:5432`, a URL or a command"
                )));
            }
            found = Some(map.next_value::<Health>()?.0);
        }
        found.ok_or_else(|| de::Error::missing_field("check"))
    }
}

/// Reads `depends_on`: a list, or a map with a `condition` for each service.
pub(super) fn dependencies<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(DependenciesVisitor)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Dependency {
    condition: Option<String>,
}

struct DependenciesVisitor;

impl<'de> de::Visitor<'de> for DependenciesVisitor {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of services, such as [db, cache]")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        lists::list(text.into_deserializer())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let all =
            BTreeMap::<String, Option<Dependency>>::deserialize(MapAccessDeserializer::new(map))?;
        let mut conditions = all.values().flatten().filter_map(|one| one.condition.as_deref());
        match conditions.find(|one| !["service_healthy", "service_started"].contains(one)) {
            Some(other) => Err(de::Error::custom(format!(
                "unsupported condition `{other:.80}`: expected service_healthy, because a service waits for the health check of another"
            ))),
            None => Ok(all.into_keys().collect()),
        }
    }
}

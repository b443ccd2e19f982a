//! Reads a schedule, whose keys are days, ranges of days, and `start`.

use std::{collections::BTreeSet, fmt};

use knot_core::model::TimeRange;
use knot_input::{days, keyword};
use serde::{Deserialize, Deserializer, de};

use super::{fields::parsed, form::Schedule};

/// A key of a schedule.
enum Key {
    Start,
    Days(BTreeSet<usize>),
}

/// Reads a key, and adds its days to those of the earlier keys.
struct NewKey<'a>(&'a mut BTreeSet<usize>);

impl<'de> de::DeserializeSeed<'de> for NewKey<'_> {
    type Value = Key;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Key, D::Error> {
        let text = String::deserialize(deserializer)?;
        if keyword::normal(&text) == "start" {
            return Ok(Key::Start);
        }
        let days = days::parse(&text).map_err(de::Error::custom)?;
        if !days.iter().all(|day| self.0.insert(*day)) {
            let why = format!("with `{text}`, a day has hours twice: name each day only once");
            return Err(de::Error::custom(why));
        }
        Ok(Key::Days(days))
    }
}

struct Hours(TimeRange);

impl<'de> Deserialize<'de> for Hours {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parsed(deserializer, days::parse_hours).map(|(from, to)| Self(TimeRange { from, to }))
    }
}

impl<'de> Deserialize<'de> for Schedule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Schedule;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("lines such as `mon-fri: 08:00-18:00`")
            }

            fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Schedule, A::Error> {
                let (mut week, mut start) = (<[Option<String>; 7]>::default(), false);
                let mut named = BTreeSet::new();
                while let Some(key) = map.next_key_seed(NewKey(&mut named))? {
                    let Key::Days(days) = key else {
                        start = map.next_value()?;
                        continue;
                    };
                    let Some(Hours(hours)) = map.next_value()? else { continue };
                    for (_, day) in
                        week.iter_mut().enumerate().filter(|(day, _)| days.contains(day))
                    {
                        *day = Some(hours.to_string());
                    }
                }
                let [mon, tue, wed, thu, fri, sat, sun] = week;
                Ok(Schedule { mon, tue, wed, thu, fri, sat, sun, start })
            }
        }
        deserializer.deserialize_map(Visitor)
    }
}

//! Gives the programs of a space the time zone of its owner.

use std::{ffi::OsStr, path::Path};

use knot_protocol::agent::TimeZone;

use crate::program::Environment;

/// The directory with the files of time zones, unless `TZDIR` names another one.
const ZONES: &str = "/usr/share/zoneinfo";

/// Sets `TZ`, unless the image, the template or the repository has.
pub(crate) fn export(zone: &TimeZone, environment: &mut Environment) {
    let zones = environment.get(OsStr::new("TZDIR")).map_or(Path::new(ZONES), Path::new);
    // The C library takes a name without a file for UTC.
    let value = if zones.join(&zone.name).is_file() { &zone.name } else { &zone.rule };
    environment.entry("TZ".into()).or_insert_with(|| value.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_without_the_zone_gets_its_rule_and_a_chosen_zone_stays() {
        let (zones, mut zone) = (tempfile::tempdir().unwrap(), TimeZone::default());
        (zone.name, zone.rule) = ("Japan".to_owned(), "JST-9".to_owned());
        let exported = |chosen: Option<&str>| {
            let mut environment = Environment::from([("TZDIR".into(), zones.path().into())]);
            if let Some(chosen) = chosen {
                environment.insert("TZ".into(), chosen.into());
            }
            export(&zone, &mut environment);
            environment.remove(OsStr::new("TZ")).unwrap()
        };
        assert_eq!(exported(None), "JST-9");
        std::fs::write(zones.path().join("Japan"), "").unwrap();
        assert_eq!(exported(None), "Japan");
        assert_eq!(exported(Some("UTC")), "UTC");
    }
}

//! The settings of the baseline, and the configuration file of each release.

use std::{fs, time::Duration};

use knot_server_operations::config::{Config, Error, FILE, Flags};

use super::baseline;
use crate::upgrades::{release_files, releases};

fn load(text: &str) -> Result<Config, Error> {
    let data = tempfile::tempdir().unwrap();
    fs::write(data.path().join(FILE), text).unwrap();
    Config::load(&Flags { data: Some(data.path().to_owned()), ..Flags::default() })
}

#[test]
fn the_file_that_each_release_wrote_loads() {
    for file in releases().iter().map(|commit| release_files(commit).join(FILE)) {
        let loaded = load(&fs::read_to_string(&file).unwrap());
        let config = loaded.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        assert_eq!(config.name, "one");
    }
}

#[test]
fn every_key_of_the_baseline_is_known() {
    // No key accepts this value, so a known one fails for its type.
    let error = |key: &str| load(&format!("{key} = [[1.5]]")).unwrap_err().to_string();
    assert!(error("http.never").contains("unknown field"));
    let file = baseline("settings.txt");
    for key in fs::read_to_string(&file).unwrap().lines() {
        assert!(!error(key).contains("unknown field"), "{}: {}", file.display(), error(key));
    }
}

#[test]
fn old_keys_have_the_effect_of_their_replacements() {
    let config = load("[http]\nplain = true\n[spaces]\nvolume_grace_hours = 2\n").unwrap();
    assert!(config.http_allow_plain);
    assert_eq!(config.spaces.volume_retention, Duration::from_secs(7_200));
    assert!(!load("[http]\nplain = true\nallow_plain = false\n").unwrap().http_allow_plain);
    let error = load("[http]\n\nplain = 7\n").unwrap_err().to_string();
    assert!(error.contains("line 3"), "{error}");
}

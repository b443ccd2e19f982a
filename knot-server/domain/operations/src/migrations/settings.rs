//! Renames the keys that `init` of release `0fe145f` has written into the configuration file. The file stays as it is.

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// Each section with an old key and its replacement.
const KEYS: [(&str, &str, &str); 2] =
    [("http", "plain", "allow_plain"), ("spaces", "volume_grace_hours", "volume_retention_hours")];

/// Gives old keys their current names. If a file has both names, the current one counts.
pub(crate) fn rename_keys(file: &mut DeTable<'_>) {
    for (section, old, new) in KEYS {
        if let Some(DeValue::Table(section)) = file.get_mut(section).map(Spanned::get_mut)
            && let Some((key, value)) = section.remove_entry(old)
        {
            section.entry(Spanned::new(key.span(), new.into())).or_insert(value);
        }
    }
}

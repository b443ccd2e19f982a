//! Paths in spaces and on their hosts.

/// Returns a path without a slash at its end, and without doubled slashes.
///
/// Everything from the first expression on keeps its inner slashes. `.` and `..` stay, so that
/// the rules for paths refuse them.
pub fn normal(path: &str) -> String {
    let (plain, rest) = path.split_at(path.find("${{").unwrap_or(path.len()));
    let mut normal = String::new();
    for character in plain.chars() {
        if character != '/' || !normal.ends_with('/') {
            normal.push(character);
        }
    }
    normal.push_str(rest);
    match normal.trim_end_matches('/') {
        "" => normal,
        trimmed => trimmed.to_owned(),
    }
}

/// Returns the host directory of a bind mount as a [`normal`] path, with `:ro` if it is read-only.
pub fn mount_source(source: &str) -> String {
    match source.rsplit_once(':') {
        Some((path, mode)) if mode.eq_ignore_ascii_case("ro") => format!("{}:ro", normal(path)),
        Some((path, mode)) if mode.eq_ignore_ascii_case("rw") => normal(path),
        _ => normal(source),
    }
}

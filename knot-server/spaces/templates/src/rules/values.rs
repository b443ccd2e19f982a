//! Validation rules for single values.

use knot_core::{agent::MAX_SCRIPT, model::is_path};

use crate::Platform;

/// Maximum length of a Nomad job, in bytes.
const MAX_JOB_LEN: usize = 256 << 10;

/// Checks a name that is defined outside knot, such as that of a network.
pub(super) fn external_name(what: &str, name: &str) -> Result<(), String> {
    if name.is_empty() || name.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(format!(
            "invalid {what} name `{name}`: it must not be empty or contain spaces"
        ));
    }
    Ok(())
}

/// Checks an image reference by the grammar that registries share (OCI distribution, "Pulling
/// manifests").
pub(super) fn image(text: &str) -> Result<(), String> {
    external_name("image", text)?;
    let error = || {
        format!(
            "invalid image `{text}`: expected a reference such as debian:bookworm or registry.example/team/app:1"
        )
    };
    let (rest, digest) = match text.split_once('@') {
        Some((rest, digest)) => (rest, Some(digest)),
        None => (text, None),
    };
    if let Some(digest) = digest {
        let (algorithm, hash) = digest.split_once(':').ok_or_else(error)?;
        if algorithm.is_empty()
            || hash.is_empty()
            || !hash.bytes().all(|byte| byte.is_ascii_alphanumeric())
        {
            return Err(error());
        }
    }
    let name_end = rest.rfind('/').map_or(0, |at| at + 1);
    let (prefix, last) = rest.split_at_checked(name_end).ok_or_else(error)?;
    let (last, tag) = match last.split_once(':') {
        Some((last, tag)) => (last, Some(tag)),
        None => (last, None),
    };
    let in_tag = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    if tag.is_some_and(|tag| {
        tag.is_empty() || tag.len() > 128 || tag.starts_with(['.', '-']) || !tag.bytes().all(in_tag)
    }) {
        return Err(error());
    }
    let mut parts: Vec<&str> = prefix.split_terminator('/').chain([last]).collect();
    if parts.len() > 1
        && let Some(first) = parts.first()
        && (first.contains(['.', ':']) || *first == "localhost")
    {
        let host = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
        if !first.bytes().all(host) {
            return Err(error());
        }
        parts.remove(0);
    }
    let in_part =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    let is_valid = |part: &&str| {
        !part.is_empty()
            && part.bytes().all(in_part)
            && !part.starts_with(['.', '_', '-'])
            && !part.ends_with(['.', '_', '-'])
    };
    if parts.iter().all(is_valid) { Ok(()) } else { Err(error()) }
}

/// Checks an environment variable.
pub(super) fn variable(name: &str, value: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if !name.chars().all(allowed)
        || !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
    {
        return Err(format!(
            "invalid variable name `{name}`: expected letters, digits and _, not beginning with a digit"
        ));
    }
    if name.starts_with("KNOT_") {
        return Err(format!("{name} is reserved: variables that begin with KNOT_ cannot be set"));
    }
    if value.contains('\0') {
        return Err(format!("the value of {name} contains a zero byte"));
    }
    Ok(())
}

/// Checks a mount point in a space.
pub(super) fn path(what: &str, path: &str) -> Result<(), String> {
    if !is_path(path) {
        return Err(format!(
            "invalid path `{path}` for {what}: expected an absolute path other than /, without empty parts, `.` or `..`"
        ));
    }
    if path.split('/').nth(1) == Some(".knot") {
        return Err(format!("{what} cannot use {path}: the agent uses this directory"));
    }
    Ok(())
}

/// Checks the host directory of a bind mount.
pub(super) fn bind_source(at: &str, source: &str) -> Result<(), String> {
    let directory = source.strip_suffix(":ro").unwrap_or(source);
    if is_path(directory) && !directory.contains(':') {
        return Ok(());
    }
    Err(format!(
        "invalid host directory `{source}` for the mount at {at}: expected an absolute path, such as /srv/data or \
         /srv/data:ro"
    ))
}

/// Checks the kind of a volume.
pub(super) fn volume_kind(name: &str, kind: &str, platform: &str) -> Result<(), String> {
    if !platform.parse().is_ok_and(Platform::has_volume_kinds) {
        return Err(format!(
            "volume {name} has a kind, which platform {platform} does not support"
        ));
    }
    match kind.strip_prefix("csi:") {
        Some(plugin) => external_name("plugin", plugin),
        None if kind == "host" => Ok(()),
        None => {
            Err(format!("invalid volume kind `{kind}`: expected host, or csi: and a plugin id"))
        }
    }
}

/// Checks a Linux capability to add or drop.
pub(super) fn capability(text: &str) -> Result<(), String> {
    let name = text.strip_prefix('-').unwrap_or(text);
    if !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_uppercase() || b"_0123456789".contains(&byte))
    {
        return Ok(());
    }
    Err(format!(
        "invalid capability `{text}`: expected a name such as NET_ADMIN, or -NET_RAW to drop it"
    ))
}

/// Checks a device of the host.
pub(super) fn device(text: &str) -> Result<(), String> {
    let parts: Vec<&str> = text.split(':').collect();
    let is_valid = match parts.as_slice() {
        [from] => is_path(from),
        [from, to] => is_path(from) && is_path(to),
        [from, to, rights] => {
            is_path(from)
                && is_path(to)
                && !rights.is_empty()
                && rights.chars().all(|right| "rwm".contains(right))
        }
        _ => false,
    };
    if is_valid {
        return Ok(());
    }
    Err(format!("invalid device `{text}`: expected a path such as /dev/kvm, or /dev/a:/dev/b:rw"))
}

/// Checks a script that the agent runs.
pub(super) fn script(text: &str) -> Result<(), String> {
    if text.len() > MAX_SCRIPT {
        return Err(format!(
            "the script has more than {MAX_SCRIPT} bytes: put most of it into the image, or download it from a short one"
        ));
    }
    no_zero_bytes(text)
}

/// Checks a Nomad job.
pub(super) fn job(text: &str) -> Result<(), String> {
    if text.len() > MAX_JOB_LEN {
        return Err(format!("the job has more than {MAX_JOB_LEN} bytes"));
    }
    no_zero_bytes(text)
}

/// Rejects zero bytes, which programs take for the end of the string.
fn no_zero_bytes(text: &str) -> Result<(), String> {
    if text.contains('\0') {
        return Err("it contains a zero byte".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_references_follow_the_registry_grammar() {
        for name in [
            "x",
            "1:2",
            "debian:bookworm",
            "rust:1.95-bookworm",
            "library/debian",
            "localhost:5000/a/b:c",
            "registry.example/team/app@sha256:0123456789abcdef0123456789abcdef",
            "a__b/c-d.e",
        ] {
            assert_eq!(image(name), Ok(()), "{name}");
        }
        for name in ["", "a b", "Debian", "a:", "a/", "/a", "a//b", "a:-b", "a@b", "a:b:c", "-a"] {
            assert!(image(name).is_err(), "{name}");
        }
    }

    #[test]
    fn devices_and_capabilities_are_validated() {
        for text in ["/dev/kvm", "/dev/a:/dev/b", "/dev/a:/dev/b:rw"] {
            assert_eq!(device(text), Ok(()), "{text}");
        }
        for text in ["", "kvm", "/dev/a:b", "/dev/a:/dev/b:x", "/a:/b:r:w"] {
            assert!(device(text).is_err(), "{text}");
        }
        assert_eq!(capability("-NET_RAW"), Ok(()));
        assert!(capability("net_raw").is_err());
    }
}

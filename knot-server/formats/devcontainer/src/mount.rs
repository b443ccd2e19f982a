//! Mounts, in the syntaxes of `--mount`, `--volume` and Compose.

use serde::{Deserialize, Serialize};

use crate::{
    checkout::{MAX_PATH, PARENT, Place, below, check_length, join},
    node::Node,
    report::quote,
};

/// Maximum length of the name of a volume.
const MAX_NAME: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mount {
    /// The setting, for omissions.
    pub(crate) what: String,
    pub(crate) content: Content,
    /// The mount point, which is [valid](target).
    pub(crate) target: String,
    pub(crate) read_only: bool,
}

impl Mount {
    pub(crate) fn is_of_host(&self) -> bool {
        matches!(self.content, Content::Host(_))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Content {
    /// The checkout.
    Checkout,
    /// The directory above the checkout.
    Parent,
    /// This path in the checkout.
    Part(String),
    /// This path on the host.
    Host(String),
    /// The volume that the repository gives this name; empty for an anonymous one.
    Volume(String),
}

/// The way in which containers get paths of the checkout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Binding {
    /// That of a recipe which release 0.2.0 or an earlier one has stored.
    #[default]
    Earlier,
    Links,
    Mounts,
}

impl Binding {
    pub(crate) fn is_earlier(&self) -> bool {
        *self == Self::Earlier
    }
}

/// A mount as a file spells it.
#[derive(Default)]
pub(crate) struct Spelling {
    /// `bind`, `volume` and so on; empty if the source decides.
    pub(crate) kind: String,
    pub(crate) source: String,
    pub(crate) target: String,
    pub(crate) read_only: bool,
    /// Whether it has options for the driver of a volume.
    pub(crate) has_options: bool,
}

impl Spelling {
    /// Parses `source=…,target=…,type=…`, or an object with these keys.
    pub(crate) fn long(node: &Node) -> Self {
        let mut mount = Self::default();
        for (key, value) in node.entries() {
            mount.has_options |= !value.get("subpath").is_null();
            mount.set(key, value.text().unwrap_or_default());
        }
        let mut is_quoted = false;
        let ends_field = |c| {
            is_quoted ^= c == '"';
            c == ',' && !is_quoted
        };
        for field in node.text().unwrap_or_default().split(ends_field) {
            let field = field.trim().trim_matches('"');
            let (key, value) = field.split_once('=').unwrap_or((field, "true"));
            mount.set(&key.trim().to_ascii_lowercase(), value.trim());
        }
        mount
    }

    fn set(&mut self, key: &str, value: &str) {
        match key {
            "type" => self.kind = value.to_ascii_lowercase(),
            "source" | "src" => value.clone_into(&mut self.source),
            "target" | "destination" | "dst" => value.clone_into(&mut self.target),
            "readonly" | "read_only" | "ro" => {
                self.read_only = knot_input::keyword::boolean(value).unwrap_or(true);
            }
            "volume-driver" | "volume-opt" | "volume-subpath" => self.has_options = true,
            _ => {}
        }
    }

    /// Parses `[SOURCE:]TARGET[:OPTIONS]`.
    pub(crate) fn short(text: &str) -> Self {
        let (kind, source, rest) = match text.trim().split_once(':') {
            // A drive of Windows.
            Some((drive, rest)) if drive.len() == 1 && drive != "." && rest.contains(":/") => {
                let (path, rest) = rest.split_once(':').unwrap_or_default();
                ("bind", format!("{drive}:{path}"), rest)
            }
            Some(("", rest)) => ("bind", String::new(), rest),
            Some((source, rest)) if rest.starts_with('/') || !source.starts_with('/') => {
                ("", source.to_owned(), rest)
            }
            _ => ("volume", String::new(), text.trim()),
        };
        let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
        let read_only = options.split(',').any(|option| option == "ro");
        Self { kind: kind.into(), source, target: target.into(), read_only, has_options: false }
    }

    /// Returns the mount, or why there is none. A relative source starts at `directory`.
    pub(crate) fn resolve(
        &self,
        what: &str,
        place: &Place,
        directory: &str,
    ) -> Result<Mount, String> {
        let source = self.source.as_str();
        check_length(source)?;
        let is_path = source.starts_with(['.', '~']) || source.contains(['/', '\\']);
        let content = match (self.kind.as_str(), is_path) {
            ("volume", _) | ("", false) if place.id.is_empty() => Content::Volume(source.into()),
            // A copy of the space has another id, and must find its volumes.
            ("volume", _) | ("", false) => Content::Volume(match source.replace(&place.id, "") {
                rest if rest == source => rest,
                rest => rest.trim_matches(['-', '_']).to_owned(),
            }),
            ("bind" | "", _)
                if source.is_empty() || source.starts_with('~') || source.contains(':') =>
            {
                Content::Host(source.into())
            }
            ("bind" | "", _) => {
                let path = join(directory, &source.replace('\\', "/"));
                match place.inside(&path) {
                    Some(inside) if inside.is_empty() => Content::Checkout,
                    Some(inside) => Content::Part(inside),
                    None if path == PARENT => Content::Parent,
                    None => Content::Host(path),
                }
            }
            _ => {
                return Err(
                    "knot supports only binds and volumes; the path stays an ordinary directory"
                        .into(),
                );
            }
        };
        let target = target(&self.target)?;
        Ok(Mount { what: quote(what), content, target, read_only: self.read_only })
    }
}

/// Returns a normalised mount point, or why nothing can be mounted there.
pub(crate) fn target(path: &str) -> Result<String, &'static str> {
    let normal = join("", path);
    let is_reserved = |reserved| below(&normal, reserved).is_some();
    if !path.starts_with('/') || path.len() > MAX_PATH || path.contains(char::is_control) {
        Err("invalid target: expected an absolute path")
    } else if path.contains([':', ',']) || path.contains("${") {
        Err("invalid target: expected a path without `:`, `,` and unknown variables")
    } else if normal == "/" || ["/.knot", "/proc", "/sys", "/dev"].into_iter().any(is_reserved) {
        Err(
            "nothing can be mounted at /, or in /.knot, /proc, /sys and /dev; choose another target",
        )
    } else {
        Ok(normal)
    }
}

/// Returns the name that a repository's volume has in a space. Different volumes get different names.
pub(crate) fn volume_name(name: &str) -> String {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut plain = std::iter::once("repo").chain(words).collect::<Vec<_>>().join("-");
    plain.make_ascii_lowercase();
    if plain.len() <= MAX_NAME && plain.strip_prefix("repo-") == Some(name) {
        return plain;
    }
    // FNV-1a. Existing volumes have these names, so it can never change.
    let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    plain.truncate(MAX_NAME - 9);
    format!("{}-{:08x}", plain.trim_end_matches('-'), name.bytes().fold(0x811c_9dc5, mix))
}

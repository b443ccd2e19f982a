//! Files from outside the context of a build: additional contexts, and the URLs of `ADD`.
//!
//! The classic builder has one context, and would download outside the space's network. So the files become an
//! image, from which the build copies them.

use percent_encoding::percent_decode_str;

use super::writer::{escaped, json};
use crate::{checkout::join, report::quote};

/// Downloads the URL `$1` to `files/$2`, with the checksum `$3` and the mode `$4`.
///
/// The `wget` of BusyBox lacks `--version`, and may accept any certificate.
const DOWNLOAD: &str = r#"fail() { echo "knot: $1"; exit 1; }
ulimit -f 4194304 || :
mkdir files
if command -v curl >/dev/null; then
    curl -gfsSL --proto =http,https --connect-timeout 60 --speed-time 60 -o download "$1"
elif wget --version >/dev/null 2>&1; then
    wget -nv --timeout=60 --tries=1 -O download "$1"
elif command -v wget >/dev/null && { [ -n "$3" ] || [ "${1%%:*}" = http ]; }; then
    wget -q -O download "$1"
else
    fail "the template's image has neither curl nor GNU wget; ask an admin to add one"
fi
case $3 in
'') ;;
sha256:* | sha384:* | sha512:*)
    sum=$("${3%%:*}sum" <download)
    [ "${sum%% *}" = "${3#*:}" ] || fail "the file has the checksum ${sum%% *}; check the URL and --checksum" ;;
*) fail "invalid --checksum: expected sha256:HEX" ;;
esac
chmod "$4" download
mv download "files/$2""#;

/// Checks out the ref `$2` of the repository `$1` in `files`. The commit must begin with `$3`. `$4` keeps `.git`.
const CLONE: &str = r#"export GIT_ALLOW_PROTOCOL=http:https GIT_TERMINAL_PROMPT=0
umask 22
git init -q files
cd files
git remote add origin "$1"
git fetch -q --depth 1 -- origin "${2:-HEAD}"
git checkout -q FETCH_HEAD
commit=$(git rev-parse HEAD)
case $commit in
"$3"*) ;;
*) echo "knot: the ref has the commit $commit; check the URL and --checksum"; exit 1 ;;
esac
git submodule -q update --init --recursive --depth 1
[ "$4" = true ] || find . -name .git -prune -exec rm -rf {} +"#;

/// An image with files that a build copies. Build it first, and give its id to [`Build::replace_image`](crate::Build::replace_image).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attachment {
    /// The placeholder of the image.
    pub name: String,
    /// The URL or the directory, for messages.
    pub source: String,
    /// The text to give to the engine. It runs no command, and names no image.
    pub dockerfile: String,
    /// The program that creates the context in an empty directory; empty if the checkout has the context.
    pub program: Vec<String>,
    /// The path of the context in the checkout.
    pub context: String,
    /// The text of the context's `.dockerignore`.
    pub ignore: String,
    /// The needed paths in the context; `None` for all.
    pub only: Option<Vec<String>>,
}

/// The flags of `ADD` that concern URLs.
#[derive(Default)]
pub(super) struct Remote {
    pub(super) checksum: String,
    pub(super) unpacks: bool,
    pub(super) keeps_git: bool,
}

impl Attachment {
    /// Returns the attachment with a directory of the checkout as its root.
    pub(crate) fn directory(name: String, context: String, ignore: String) -> Self {
        let (source, dockerfile) = (format!("./{context}"), from_scratch("COPY", ".", "/"));
        Self { name, source, dockerfile, context, ignore, ..Self::default() }
    }
}

impl Remote {
    /// Returns the attachment for a URL, and the path to copy from it. Takes the `mode` if the attachment sets it.
    pub(super) fn attach(
        &self,
        name: String,
        url: &str,
        mode: &mut Option<String>,
    ) -> Result<(Attachment, String), String> {
        let (address, fragment) = url.split_once('#').unwrap_or((url, ""));
        let Some(("http" | "https", rest)) = address.split_once("://") else {
            return Err(format!("cannot download `{}`: expected an http or https URL", quote(url)));
        };
        let mut dockerfile = from_scratch("COPY", "files", "/files/");
        let (script, [first, last], path) = if address.ends_with(".git") {
            let (reference, directory) = fragment.split_once(':').unwrap_or((fragment, ""));
            (CLONE, [reference.to_owned(), self.keeps_git.to_string()], join("", directory))
        } else if self.unpacks {
            let file = file_name(rest);
            dockerfile = from_scratch("ADD", &format!("files/{file}"), "/files/");
            // The files of an archive keep their modes.
            *mode = None;
            (DOWNLOAD, [file, "600".to_owned()], String::new())
        } else {
            // A context has no other bits.
            let own = mode.take_if(|mode| u32::from_str_radix(mode, 8).is_ok_and(|it| it <= 0o777));
            let file = file_name(rest);
            let path = format!("/{file}");
            (DOWNLOAD, [file, own.unwrap_or_else(|| "600".to_owned())], path)
        };
        let program = ["/bin/sh", "-ec", script, "sh", address, &first, &self.checksum, &last];
        let (source, program) = (quote(url), program.map(str::to_owned).to_vec());
        let attachment = Attachment { name, source, dockerfile, program, ..Attachment::default() };
        Ok((attachment, format!("files{path}")))
    }
}

fn from_scratch(keyword: &str, source: &str, destination: &str) -> String {
    format!("FROM scratch\n{keyword} {}\n", json([source, destination].map(escaped)))
}

/// Returns the name that BuildKit gives to a download, without wildcards. `address` has no scheme.
fn file_name(address: &str) -> String {
    let address = address.split('?').next().unwrap_or_default();
    let (_, path) = address.split_once('/').unwrap_or_default();
    let path = join("", &percent_decode_str(path).decode_utf8_lossy());
    let name = path.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("__unnamed__");
    name.replace(|c: char| c.is_control() || r"*?[\".contains(c), "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_has_the_last_name_of_its_path() {
        for (address, name) in [
            ("host/a%20b?x=/1", "a b"),
            ("host/d/", "d"),
            ("host", "__unnamed__"),
            ("host/%2e%2e%2f..", "__unnamed__"),
            ("host/a*%0a%", "a__%"),
        ] {
            assert_eq!(file_name(address), name);
        }
    }
}

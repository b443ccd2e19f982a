//! The ids and options of Features.

use std::collections::BTreeMap;

use crate::{
    checkout::below,
    image::{Reference, is_digest, is_host, names_host},
    node::Node,
    project::Project,
    report::Error,
};

/// Maximum length of an id, in bytes.
const MAX_ID: usize = 1024;
/// The registry and namespace of the Features that once had short names.
pub(super) const OFFICIAL: &str = "ghcr.io/devcontainers/features";
/// The short names that have not changed.
const SHORT_NAMES: &str = "aws-cli azure-cli desktop-lite docker-from-docker docker-in-docker dotnet git \
    git-lfs github-cli java kubectl-helm-minikube node powershell python ruby rust sshd terraform";

/// The place of a Feature.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// An artifact in an OCI registry.
    Oci {
        /// The registry in lower case, with its port if it has one.
        host: String,
        /// The repository in the registry.
        repository: String,
        /// The locked digest, or else the tag.
        reference: String,
    },
    /// A tar archive on a web server.
    Tarball {
        /// The address, which begins with `https://`.
        url: String,
        /// Its host in lower case, with its port if it has one.
        host: String,
    },
    /// A directory of the repository.
    Directory {
        /// Its path in the checkout.
        path: String,
    },
}

/// The options that a file gives to a Feature, by name.
pub(super) type Options = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub(super) struct Id {
    pub(super) written: String,
    pub(super) source: Source,
    /// The registry and namespace, the address, or `.` for a directory.
    pub(super) collection: String,
    /// The name in the collection, without a version.
    pub(super) name: String,
    pub(super) version: String,
    /// The digest that the id or the lock file demands.
    digest: Option<String>,
}

impl Id {
    /// Parses an id, or returns why knot cannot fetch that Feature.
    pub(super) fn parse(written: &str, project: &Project) -> Result<Self, String> {
        const INVALID: &str =
            "invalid id: expected HOST/NAME[:VERSION], an https:// address, or ./DIRECTORY";
        let text = written.trim();
        let full = long_name(text).unwrap_or_else(|| text.to_ascii_lowercase());
        let locked =
            [&text.to_ascii_lowercase(), &full].into_iter().find_map(|id| project.lock.get(id));
        let id = |source, collection: &str, name: &str, version: &str, digest| Self {
            written: text.to_owned(),
            source,
            collection: collection.to_owned(),
            name: name.to_owned(),
            version: version.to_owned(),
            digest,
        };
        if text.len() > MAX_ID || text.contains(char::is_control) {
            return Err(INVALID.to_owned());
        } else if text.starts_with("./") || text.starts_with("../") {
            let path =
                project.place.resolve(&project.place.directory_of(&project.stored.path), text)?;
            if below(&path, ".devcontainer").is_none() {
                return Err("a Feature of the repository must be in .devcontainer; move it there"
                    .to_owned());
            }
            return Ok(id(Source::Directory { path: path.clone() }, ".", &path, "", None));
        } else if let Some(rest) = full.strip_prefix("https://") {
            let host = rest
                .split_once('/')
                .map(|(host, _)| host)
                .filter(|host| is_host(host))
                .ok_or(INVALID)?;
            let source = Source::Tarball {
                url: text.to_owned(),
                host: host.trim_end_matches(":443").to_owned(),
            };
            return Ok(id(source, text, "", "", locked.cloned()));
        }
        // An empty tag stands for the default one. The Features of `devcontainers-contrib` have moved.
        let full = full.trim_end_matches(':').replacen(
            "ghcr.io/devcontainers-contrib/",
            "ghcr.io/devcontainers-extra/",
            1,
        );
        let has_host = full.split_once('/').is_some_and(|(first, _)| names_host(first));
        let Reference { host, repository, version } =
            Reference::parse(&full).filter(|_| has_host).ok_or(INVALID)?;
        let digest = Some(&version).filter(|version| is_digest(version)).or(locked).cloned();
        let resource = format!("{host}/{repository}");
        let (collection, name) = resource.rsplit_once('/').unwrap_or_default();
        let reference = digest.clone().unwrap_or_else(|| version.clone());
        Ok(id(Source::Oci { host, repository, reference }, collection, name, &version, digest))
    }

    /// Checks the digest of what was fetched.
    pub(super) fn check(&self, digest: &str, project: &Project) -> Result<(), Error> {
        let Some(demanded) = self.digest.as_ref().filter(|demanded| *demanded != digest) else {
            return Ok(());
        };
        let file = if is_digest(&self.version) { &project.stored.path } else { &project.lock_path };
        let why = format!(
            "expected the digest {demanded}, but {} has {digest}; if you trust it, update this file",
            self.written
        );
        Err(Error::new(file, &why))
    }
}

/// Returns the id for an old short name.
fn long_name(short: &str) -> Option<String> {
    let name = match short {
        "golang" => "go",
        "common" => "common-utils",
        _ => SHORT_NAMES.split(' ').find(|name| *name == short)?,
    };
    Some(format!("{OFFICIAL}/{name}:1"))
}

/// Replaces the old Features that have become options of others.
pub(super) fn modernised(features: &Node) -> Node {
    let Node::Map(mut entries) = features.clone() else { return features.clone() };
    for (old, new, option) in [
        ("gradle", "java", "installGradle"),
        ("maven", "java", "installMaven"),
        ("jupyterlab", "python", "installJupyterlab"),
    ] {
        let Some(position) = entries.iter().position(|(id, _)| id == old) else { continue };
        entries.remove(position);
        let long = format!("{OFFICIAL}/{new}");
        let is_new = |id: &str| id == new || id.split(':').next() == Some(&long);
        let (id, given) = match entries.iter().position(|(id, _)| is_new(id)) {
            Some(position) => entries.remove(position),
            None => (format!("{long}:1"), Node::Null),
        };
        let all = options(&given).into_iter().chain([(option.to_owned(), "true".to_owned())]);
        entries.push((id, Node::map(all.map(|(name, value)| (name, Node::Text(value))).collect())));
    }
    Node::Map(entries)
}

/// Reads the options of a Feature. A string is its version.
pub(super) fn options(node: &Node) -> Options {
    if let Node::Text(version) | Node::Number(version) = node {
        return Options::from([("version".to_owned(), version.clone())]);
    }
    node.entries()
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), option_value(value)?)))
        .collect()
}

/// Returns the value of an option as text. A list is joined with commas.
pub(super) fn option_value(node: &Node) -> Option<String> {
    let list = || node.texts().map_or_else(|| node.to_json().to_string(), |items| items.join(","));
    let text = || node.text().map_or_else(list, str::to_owned);
    (!node.is_null()).then(text)
}

/// Returns the name of the variable for an option.
pub(super) fn variable_name(option: &str) -> String {
    let safe = option.replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
    match safe.trim_start_matches(|c: char| !c.is_ascii_alphabetic()) {
        rest if rest.len() < safe.len() => format!("_{rest}"),
        _ => safe,
    }
}

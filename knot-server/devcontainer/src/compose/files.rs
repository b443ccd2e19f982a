//! Reads Compose files, and merges the definitions of each service.
//!
//! A merged definition has one form for each setting: maps instead of lists of `NAME=value`, volumes by
//! target, and absolute paths. Only commands and the values of `environment` still have variables.

use std::{collections::BTreeMap, rc::Rc};

use crate::{
    checkout::{Checkout, check_length, join},
    mount::Spelling,
    node::{Node, OVERHEAD},
    report::{Error, Omissions, UNSUPPORTED, quote},
    shell::COPIES_PER_BYTE,
    variables::Scope,
    yaml,
};

/// Maximum number of services in all files, whether they run or not.
const MAX_DEFINED: usize = 200;
/// Maximum number of documents in all files.
const MAX_DOCUMENTS: usize = 32;
/// Maximum length of a chain of `extends`.
const MAX_EXTENDS: usize = 8;

/// The content of all files.
#[derive(Default)]
pub(super) struct Model {
    pub(super) services: BTreeMap<String, Defined>,
    /// The sections `volumes`, `networks`, `secrets` and `configs`.
    pub(super) resources: Node,
}

pub(super) struct Defined {
    /// The files that define the service.
    pub(super) source: String,
    pub(super) merged: Result<Node, Error>,
}

struct Loader<'a> {
    checkout: &'a Checkout<'a>,
    scope: Scope<'a>,
    parsed: BTreeMap<String, Rc<Vec<Node>>>,
    documents: usize,
    model: Model,
}

impl Model {
    /// Reads the files that `source` names. Their relative paths start at `directory`.
    pub(super) fn read(
        source: &str,
        paths: &[String],
        directory: &str,
        checkout: &Checkout<'_>,
        scope: Scope<'_>,
        omissions: &mut Omissions,
    ) -> Result<Self, Error> {
        let mut loader = Loader {
            checkout,
            scope,
            parsed: BTreeMap::new(),
            documents: 0,
            model: Self::default(),
        };
        paths.iter().try_for_each(|path| loader.add_file(source, path, directory, omissions))?;
        Ok(loader.model)
    }
}

impl Loader<'_> {
    fn parse(&mut self, source: &str, path: &str) -> Result<Rc<Vec<Node>>, Error> {
        if let Some(parsed) = self.parsed.get(path) {
            return Ok(Rc::clone(parsed));
        }
        let text = self.checkout.required(source, path)?;
        let documents = Rc::new(yaml::parse(path, &text)?);
        self.scope
            .budget
            .spend(documents.iter().map(Node::weight).sum())
            .map_err(|why| Error::new(path, &why))?;
        self.parsed.insert(path.to_owned(), Rc::clone(&documents));
        Ok(documents)
    }

    fn add_file(
        &mut self,
        source: &str,
        path: &str,
        directory: &str,
        omissions: &mut Omissions,
    ) -> Result<(), Error> {
        let (place, failure) = (self.checkout.place, |why: String| Error::new(path, &why));
        for document in self.parse(source, path)?.iter() {
            self.documents += 1;
            // A file that is included again is interpolated again.
            self.scope.budget.spend(document.weight() / COPIES_PER_BYTE).map_err(failure)?;
            if self.documents > MAX_DOCUMENTS {
                return Err(failure(format!(
                    "too many Compose files, or they include each other: expected at most {MAX_DOCUMENTS}"
                )));
            } else if !document.is_map() {
                return Err(failure("expected a Compose file, with `services:`".to_owned()));
            }
            for include in self.interpolate(document.get("include")).map_err(failure)?.items() {
                let paths = if include.is_map() { include.get("path") } else { include };
                let mut own =
                    include.get("project_directory").word().map(|own| join(directory, own));
                own.as_deref().map_or(Ok(()), check_length).map_err(failure)?;
                for included in paths.items().iter().filter_map(Node::text) {
                    let included = place.resolve(directory, included).map_err(failure)?;
                    let own = own.get_or_insert_with(|| place.directory_of(&included));
                    self.add_file(path, &included, own, omissions)?;
                }
                if !include.get("env_file").is_null() {
                    omissions.add(
                        path,
                        "include: env_file",
                        "all files use the `.env` beside the first one",
                    );
                }
            }
            for (key, value) in document.entries() {
                match key.as_str() {
                    "services" => self.add_services(path, document, directory)?,
                    "volumes" | "networks" | "secrets" | "configs" => {
                        let mut section = self.interpolate(value).map_err(failure)?;
                        if let Node::Map(entries) = &mut section {
                            self.scope
                                .budget
                                .spend(entries.len() * directory.len())
                                .map_err(failure)?;
                            entries
                                .iter_mut()
                                .for_each(|(_, entry)| make_absolute(entry, "file", directory));
                        }
                        merge(&mut self.model.resources, Node::Map(vec![(key.clone(), section)]));
                    }
                    "version" | "name" | "include" => {}
                    key if key.starts_with("x-") => {}
                    key => omissions.add(path, key, UNSUPPORTED),
                }
            }
        }
        Ok(())
    }

    fn add_services(&mut self, path: &str, document: &Node, directory: &str) -> Result<(), Error> {
        for (name, written) in document.get("services").entries() {
            check_length(name).map_err(|why| Error::new(path, &format!("service {why}")))?;
            if matches!(written, Node::Override(_)) {
                self.model.services.remove(name);
            }
            if *written == Node::Override(Box::default()) {
                continue;
            }
            let definition = self.definition(path, document, name, directory, 0);
            let new = || Defined { source: String::new(), merged: Ok(Node::Null) };
            let defined = self.model.services.entry(name.clone()).or_insert_with(new);
            defined.source +=
                &format!("{}{path}", if defined.source.is_empty() { "" } else { ", " });
            match (&mut defined.merged, definition) {
                (Ok(merged), Ok(definition)) => merge(merged, definition),
                (merged @ Ok(_), failure) => *merged = failure,
                (Err(_), _) => {}
            }
            if self.model.services.len() > MAX_DEFINED {
                return Err(Error::new(
                    path,
                    &format!("too many services: expected at most {MAX_DEFINED}"),
                ));
            }
        }
        Ok(())
    }

    /// Returns what one document says about a service, with what that `extends`.
    fn definition(
        &mut self,
        path: &str,
        document: &Node,
        name: &str,
        directory: &str,
        depth: usize,
    ) -> Result<Node, Error> {
        let failure = |why: String| Error::new(path, &format!("service {}: {why}", quote(name)));
        let written = document.get("services").get(name);
        self.scope.budget.spend(written.weight()).map_err(failure)?;
        if !written.is_map() && (depth > 0 || !written.is_null()) {
            return Err(failure("expected its settings, as lines of `name: value`".to_owned()));
        } else if depth > MAX_EXTENDS {
            return Err(failure(
                "services extend each other in a circle: remove one `extends`".to_owned(),
            ));
        }
        let mut own = Vec::new();
        for (key, value) in written.entries() {
            let normal = self
                .normal(key, value.plain(), directory)
                .map_err(|why| failure(format!("{key}: {why}")))?;
            let replaces = matches!(value, Node::Override(_))
                || ["command", "entrypoint"].contains(&key.as_str());
            own.push((
                key.clone(),
                if replaces { Node::Override(Box::new(normal)) } else { normal },
            ));
        }
        let own = Node::Map(own);
        let extends = own.get("extends");
        let Some(base) = extends.word().or_else(|| extends.get("service").word()) else {
            return Ok(own);
        };
        let mut merged = match extends.get("file").word() {
            Some(file) => {
                let file = self.checkout.place.resolve(directory, file).map_err(failure)?;
                let (documents, directory) =
                    (self.parse(path, &file)?, self.checkout.place.directory_of(&file));
                self.definition(
                    &file,
                    documents.first().unwrap_or(&Node::Null),
                    base,
                    &directory,
                    depth + 1,
                )?
            }
            None => self.definition(path, document, base, directory, depth + 1)?,
        };
        merge(&mut merged, own);
        Ok(merged)
    }

    fn interpolate(&self, node: &Node) -> Result<Node, String> {
        let mut failure = None;
        let result = node.replaced(&mut |text| {
            self.scope.interpolate(text).map_err(|why| failure = Some(why)).unwrap_or_default()
        });
        failure.map_or(Ok(result), Err)
    }

    /// Returns the one form of a setting.
    fn normal(&self, key: &str, value: &Node, directory: &str) -> Result<Node, String> {
        let text = |text: &str| Node::Text(text.to_owned());
        let map = |entries: Vec<(&str, Node)>| {
            Node::map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
        };
        let value = match key {
            _ if value.is_null() || key.starts_with("x-") => return Ok(Node::Null),
            "command" | "entrypoint" => return Ok(value.clone()),
            "healthcheck" => {
                let test = Some(value.get("test")).filter(|test| !test.is_null());
                let mut entries = vec![("disable", self.interpolate(value.get("disable"))?)];
                entries.extend(test.map(|test| ("test", Node::Override(Box::new(test.clone())))));
                return Ok(map(entries));
            }
            "environment" => return self.environment(value),
            _ => self.interpolate(value)?,
        };
        let items = value.items().iter();
        if ["env_file", "volumes"].contains(&key) {
            self.scope.budget.spend(items.len() * (directory.len() + 4 * OVERHEAD))?;
        }
        Ok(match key {
            "depends_on" | "networks" if !value.is_map() => {
                map(items.filter_map(|name| Some((name.text()?, Node::Map(Vec::new())))).collect())
            }
            "extra_hosts" if value.is_map() => {
                let hosts = value
                    .entries()
                    .iter()
                    .map(|(name, to)| format!("{name}={}", to.text().unwrap_or_default()));
                Node::List(hosts.map(Node::Text).collect())
            }
            "env_file" => {
                let files = items.map(|file| {
                    let mut file = if file.is_map() {
                        file.clone()
                    } else {
                        map(vec![("path", file.clone())])
                    };
                    make_absolute(&mut file, "path", directory);
                    file
                });
                Node::List(files.collect())
            }
            "volumes" => {
                let volumes = items.map(|volume| {
                    let spelling =
                        volume.text().map_or_else(|| Spelling::long(volume), Spelling::short);
                    let entry =
                        map(vec![("volume", volume.clone()), ("directory", text(directory))]);
                    (join("", &spelling.target), Node::Override(Box::new(entry)))
                });
                Node::map(volumes.collect())
            }
            "build" => {
                let mut build = if value.is_map() {
                    value.clone()
                } else {
                    map(vec![("context", value.clone())])
                };
                let arguments = build.get("args");
                if !arguments.is_map() && !arguments.is_null() {
                    let pairs = arguments.items().iter().filter_map(Node::text);
                    let pairs = pairs.map(|pair| {
                        pair.split_once('=')
                            .map_or((pair, Node::Null), |(name, value)| (name, text(value)))
                    });
                    let replacement = map(vec![("args", map(pairs.collect()))]);
                    build = Node::map([build.entries(), replacement.entries()].concat());
                }
                make_absolute(&mut build, "context", directory);
                merge(&mut build, map(vec![("x-directory", text(directory))]));
                build
            }
            _ => value,
        })
    }

    /// Returns `environment` as a map. Its values keep their variables, and inherited ones are `Null`.
    fn environment(&self, value: &Node) -> Result<Node, String> {
        if value.is_map() {
            return Ok(value.clone());
        }
        let mut entries = Vec::new();
        for entry in value.items() {
            let entry =
                entry.text().ok_or("expected NAME=value; put a value that has `: ` in quotes")?;
            entries.push(match entry.split_once('=').filter(|(name, _)| !name.contains('$')) {
                Some((name, value)) => (name.to_owned(), Node::Text(value.to_owned())),
                None => {
                    let entry = self.scope.interpolate(entry)?;
                    let pair = entry.split_once('=').map(|(name, value)| {
                        (name.to_owned(), Node::Text(value.replace('$', "$$")))
                    });
                    pair.unwrap_or((entry, Node::Null))
                }
            });
        }
        Ok(Node::map(entries))
    }
}

/// Makes the path in a map's key absolute, unless it is not a local one.
fn make_absolute(map: &mut Node, key: &str, directory: &str) {
    if let Node::Map(entries) = map
        && let Some((_, Node::Text(path))) = entries.iter_mut().find(|(name, _)| name == key)
        && !path.starts_with('~')
        && !path.contains(':')
    {
        *path = join(directory, &path.replace('\\', "/"));
    }
}

/// Merges the value of a later file into that of an earlier one: maps by key, and lists by appending.
fn merge(earlier: &mut Node, later: Node) {
    if let Node::Override(inner) = earlier {
        *earlier = std::mem::take(inner);
    }
    match (earlier, later) {
        (Node::Map(earlier), Node::Map(later)) => {
            let keys = earlier.iter().enumerate().map(|(index, (key, _))| (key.clone(), index));
            let positions: BTreeMap<_, _> = keys.collect();
            for (key, value) in later {
                match positions.get(&key).and_then(|index| earlier.get_mut(*index)) {
                    Some((_, earlier)) => merge(earlier, value),
                    None => earlier.push((key, value)),
                }
            }
        }
        (Node::List(earlier), Node::List(later)) => earlier.extend(later),
        (_, Node::Null) => {}
        (earlier, later) => *earlier = later,
    }
}

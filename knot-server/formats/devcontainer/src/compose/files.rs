//! Reads Compose files, and merges the definitions of each service.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use super::{
    normal::{self, make_absolute, merge, replacing},
    schema,
    shape::Checker,
};
use crate::{
    checkout::{Checkout, check_length, join},
    node::Node,
    report::{Error, Omissions, UNSUPPORTED, quote},
    shell::{self, Budget, COPIES_PER_BYTE, Dialect},
    unset::Unset,
    variables::Scope,
    yaml,
};

/// Maximum number of services in all files, whether they run or not.
const MAX_DEFINED: usize = 200;
/// Maximum number of documents in all files.
const MAX_DOCUMENTS: usize = 32;
/// Maximum length of a chain of `extends`.
const MAX_EXTENDS: usize = 8;

/// The variables that are not set and have no default, by the setting that uses them.
pub(super) type Missed = BTreeMap<String, BTreeSet<String>>;

/// The content of all files.
#[derive(Default)]
pub(super) struct Model {
    pub(super) services: BTreeMap<String, Defined>,
    /// The sections `volumes`, `networks`, `secrets` and `configs`.
    pub(super) resources: Node,
}

#[derive(Default)]
pub(super) struct Defined {
    /// The files that define the service.
    pub(super) source: String,
    /// The number of services that the files define before it.
    pub(super) position: usize,
    /// Its settings, each in its [one form](normal).
    pub(super) merged: Node,
    /// Why it cannot run: a setting needs a variable that is not set, or `extends` fails.
    pub(super) failure: Option<Error>,
    pub(super) unset: Missed,
    /// The warnings of Compose about it.
    pub(super) warnings: Omissions,
}

/// A document, with the base directory of its relative paths.
#[derive(Clone, Copy)]
struct Document<'a> {
    path: &'a str,
    root: &'a Node,
    directory: &'a str,
}

struct Loader<'a> {
    checkout: &'a Checkout<'a>,
    scope: Scope<'a>,
    /// The path of the `.env` that the variables are from.
    dotenv: &'a str,
    parsed: BTreeMap<String, Rc<Vec<Node>>>,
    documents: usize,
    /// The mistakes in all files, also in services that do not run.
    mistakes: Omissions,
    model: Model,
}

impl Model {
    /// Reads the files that `source` names. Their relative paths start at the directory of `dotenv`.
    pub(super) fn read(
        source: &str,
        paths: &[String],
        dotenv: &str,
        checkout: &Checkout<'_>,
        scope: Scope<'_>,
        omissions: &mut Omissions,
    ) -> Result<Self, Error> {
        let (parsed, model) = (BTreeMap::new(), Self::default());
        let mut loader = Loader {
            checkout,
            scope,
            dotenv,
            parsed,
            documents: 0,
            mistakes: Omissions::default(),
            model,
        };
        let directory = checkout.place.directory_of(dotenv);
        paths.iter().try_for_each(|path| loader.add_file(source, path, &directory, omissions))?;
        omissions.extend(&loader.mistakes);
        Ok(loader.model)
    }
}

/// Returns the cause and the remedy for a variable that no secret can fill.
pub(super) fn explain_unset(name: &str, dotenv: &str) -> String {
    format!(
        "the variable {name} is not set, so it is empty; set it in `{}`, or give it a default, as in \
         ${{{name}:-value}}",
        quote(dotenv)
    )
}

impl Loader<'_> {
    fn parse(&mut self, source: &str, path: &str) -> Result<Rc<Vec<Node>>, Error> {
        if let Some(parsed) = self.parsed.get(path) {
            return Ok(Rc::clone(parsed));
        }
        let failure = |why: String| Error::new(path, &why);
        let text = self.checkout.required(source, path)?;
        let documents = Rc::new(yaml::parse(path, &text, &mut self.mistakes)?);
        self.scope.budget.spend(documents.iter().map(Node::weight).sum()).map_err(failure)?;
        if let Err(why) = documents.iter().try_for_each(check_variables) {
            self.mistakes.add_mistake(path, &why);
        }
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
        let failure = |why: String| Error::new(path, &why);
        for root in self.parse(source, path)?.iter() {
            self.documents += 1;
            // A file that is included again is interpolated again.
            self.scope.budget.spend(root.weight() / COPIES_PER_BYTE).map_err(failure)?;
            if self.documents > MAX_DOCUMENTS {
                return Err(failure(format!(
                    "too many Compose files, or they include each other: expected at most {MAX_DOCUMENTS}"
                )));
            } else if !root.is_map() {
                return Err(failure("expected a Compose file, with `services:`".to_owned()));
            }
            let mut checker = Checker::new(self.scope);
            let earlier = [&self.model.resources, &Node::Null];
            checker.check("", root, &schema::DOCUMENT, earlier).map_err(failure)?;
            checker.mistakes.iter().for_each(|why| self.mistakes.add_mistake(path, why));
            checker.warnings.iter().for_each(|(what, why)| omissions.add(path, what, why));
            let document = Document { path, root, directory };
            self.add_includes(document, omissions)?;
            for (key, _) in root.entries() {
                match key.as_str() {
                    "services" => self.add_services(document)?,
                    "volumes" | "networks" | "secrets" | "configs" => {
                        self.add_resources(document, key, omissions)?;
                    }
                    "models" => omissions.add(path, key, UNSUPPORTED),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Returns a top-level section with its variables replaced.
    fn section(
        &self,
        Document { path, root, .. }: Document<'_>,
        key: &str,
        omissions: &mut Omissions,
    ) -> Result<Node, Error> {
        let unset = Unset::default();
        let section = self.scope.noting(&unset).interpolate_all(root.get(key));
        for name in unset.take() {
            omissions.add(path, &format!("{key}: ${{{name}}}"), &explain_unset(&name, self.dotenv));
        }
        section.map_err(|why| Error::new(path, &format!("{key}: {why}")))
    }

    fn add_includes(
        &mut self,
        document: Document<'_>,
        omissions: &mut Omissions,
    ) -> Result<(), Error> {
        let Document { path, directory, .. } = document;
        let (place, failure) = (self.checkout.place, |why: String| Error::new(path, &why));
        for include in self.section(document, "include", omissions)?.one_or_many() {
            let paths = if include.is_map() { include.get("path") } else { include };
            let mut own = include.get("project_directory").word().map(|own| join(directory, own));
            own.as_deref().map_or(Ok(()), check_length).map_err(failure)?;
            for included in paths.one_or_many().iter().filter_map(Node::text) {
                let included = place.resolve(directory, included).map_err(failure)?;
                let own = own.get_or_insert_with(|| place.directory_of(&included));
                self.add_file(path, &included, own, omissions)?;
            }
            let why = format!("all files use `{}`; move the variables there", quote(self.dotenv));
            if !include.get("env_file").is_null() {
                omissions.add(path, "include: env_file", &why);
            } else if let Some(dotenv) = own.and_then(|own| place.resolve(&own, ".env").ok())
                && dotenv != self.dotenv
                && self.checkout.optional(&dotenv)?.is_some()
            {
                omissions.add(path, &format!("include: {dotenv}"), &why);
            }
        }
        Ok(())
    }

    fn add_resources(
        &mut self,
        document: Document<'_>,
        key: &str,
        omissions: &mut Omissions,
    ) -> Result<(), Error> {
        let mut section = self.section(document, key, omissions)?;
        if let Node::Map(entries) = &mut section {
            let spent = self.scope.budget.spend(entries.len() * document.directory.len());
            spent.map_err(|why| Error::new(document.path, &why))?;
            for (name, entry) in entries {
                make_absolute(entry, "file", document.directory);
                if !entry.get("external").get("name").is_null() {
                    let why = "Compose warns of this spelling; write `name` and `external: true`";
                    omissions.add(document.path, &format!("{key}.{name}.external.name"), why);
                }
            }
        }
        if section.is_map() || section.is_null() {
            merge(&mut self.model.resources, Node::Map(vec![(key.to_owned(), section)]));
        }
        Ok(())
    }

    fn add_services(&mut self, document: Document<'_>) -> Result<(), Error> {
        let path = document.path;
        for (name, written) in document.root.get("services").entries() {
            check_length(name).map_err(|why| Error::new(path, &format!("service {why}")))?;
            let earlier = self.model.services.remove(name);
            if written.is_reset() {
                continue;
            }
            let is_replaced = matches!(written, Node::Override(_));
            let position = earlier.as_ref().map_or(self.model.services.len(), |one| one.position);
            let mut defined = earlier.filter(|_| !is_replaced).unwrap_or_default();
            defined.position = position;
            defined.source +=
                &format!("{}{path}", if defined.source.is_empty() { "" } else { ", " });
            match self.definition(document, name, &mut defined, 0) {
                Ok(definition) => merge(&mut defined.merged, definition),
                Err(error) => {
                    self.mistakes.add_mistake(path, &error.to_string());
                    defined.failure = Some(error);
                }
            }
            self.model.services.insert(name.clone(), defined);
            if self.model.services.len() > MAX_DEFINED {
                let why = format!("too many services: expected at most {MAX_DEFINED}");
                return Err(Error::new(path, &why));
            }
        }
        Ok(())
    }

    /// Returns what one document says about a service, with what that `extends`. `defined` is the
    /// service that gets these settings.
    fn definition(
        &mut self,
        document: Document<'_>,
        name: &str,
        defined: &mut Defined,
        depth: usize,
    ) -> Result<Node, Error> {
        let Document { path, root, directory } = document;
        let failure = |why: String| Error::new(path, &format!("service {}: {why}", quote(name)));
        let written = root.get("services").get(name);
        self.scope.budget.spend(written.weight()).map_err(failure)?;
        if depth > 0 && written.is_null() {
            let why = "`extends` names it, but this file does not have it; correct the name";
            return Err(failure(why.to_owned()));
        } else if depth > MAX_EXTENDS {
            let why = "services extend each other in a circle: remove one `extends`";
            return Err(failure(why.to_owned()));
        }
        let (mut own, mut mended) = (Vec::new(), written.clone());
        schema::SERVICE.make_lists(&mut mended);
        let mut missed = Missed::new();
        for (key, value) in mended.entries() {
            let unset = Unset::default();
            let normal = normal::setting(key, value.plain(), directory, self.scope.noting(&unset));
            let normal = normal.unwrap_or_else(|why| {
                defined.failure.get_or_insert_with(|| failure(format!("{key}: {why}")));
                Node::Null
            });
            for name in unset.take() {
                self.scope.budget.spend(name.len()).map_err(failure)?;
                missed.entry(key.clone()).or_default().insert(name);
            }
            let replaces = matches!(value, Node::Override(_));
            own.push((key.clone(), if replaces { replacing(normal) } else { normal }));
        }
        let own = Node::Map(own);
        let extends = own.get("extends");
        let base = extends.word().or_else(|| extends.get("service").word());
        let mut merged = match (base, extends.get("file").word()) {
            (None, _) => Node::Null,
            (Some(base), None) => self.definition(document, base, defined, depth + 1)?,
            (Some(base), Some(file)) => {
                let place = self.checkout.place;
                let file = &place.resolve(directory, file).map_err(failure)?;
                let (documents, directory) = (self.parse(path, file)?, &place.directory_of(file));
                let root = documents.first().unwrap_or(&Node::Null);
                self.definition(Document { path: file, root, directory }, base, defined, depth + 1)?
            }
        };
        for (key, value) in own.entries() {
            // Only lists and maps keep something of their earlier values.
            if !matches!(value, Node::Null | Node::List(_) | Node::Map(_)) {
                defined.unset.remove(key);
            }
        }
        for (key, names) in missed {
            defined.unset.entry(key).or_default().extend(names);
        }
        let mut checker = Checker::new(self.scope);
        let (location, earlier) = (format!("services.{}", quote(name)), [&merged, &defined.merged]);
        let checked = checker.check(&location, written, &schema::SERVICE, earlier);
        checked.map_err(|why| Error::new(path, &why))?;
        checker.mistakes.iter().for_each(|why| self.mistakes.add_mistake(path, why));
        checker.warnings.iter().for_each(|(what, why)| defined.warnings.add(path, what, why));
        merge(&mut merged, own);
        Ok(merged)
    }
}

/// Checks the syntax of the variables in all strings, also in those that a start expands.
fn check_variables(node: &Node) -> Result<(), String> {
    let Some(text) = node.text() else {
        let values = node.entries().iter().map(|(_, value)| value);
        return node.items().iter().chain(values).try_for_each(check_variables);
    };
    let lookup = |_: &str| Some("-".to_owned());
    let expanded = shell::expand(text, Dialect::Compose, &lookup, &Budget::default());
    expanded.map(drop).map_err(|why| format!("`{}`: {why}; write $$ for a $", quote(text)))
}

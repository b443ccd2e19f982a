//! Features: finding out which ones a project needs, and what their installation gets.

mod id;
mod order;
mod own_engine;

use std::collections::{BTreeMap, VecDeque};

pub use self::id::Source;
use self::id::{Id, Options};
use crate::{
    engine::OWN_ENGINE,
    image::ImageConfig,
    json,
    layer::{
        Layer,
        properties::{self, Kind},
    },
    node::Node,
    project::{Project, users},
    report::{Error, Omission, Omissions},
    shell::Budget,
    variables::{self, Late, Scope, Variables},
};

/// Maximum number of Features that a project may use, with their dependencies.
const MAX_FEATURES: usize = 64;
/// Maximum number of times that files may name a Feature.
const MAX_REQUESTS: usize = 512;
/// Maximum size of the metadata of a Feature, in bytes.
const MAX_METADATA: usize = 256 << 10;

/// A Feature to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Its id, as the file spells it.
    pub id: String,
    /// Where it is.
    pub source: Source,
}

/// A Feature that a file names.
#[derive(Debug)]
struct Request {
    id: Id,
    options: Options,
    /// The Feature that depends on it, by index; `None` for `devcontainer.json`.
    dependent: Option<usize>,
}

/// A Feature with its options.
#[derive(Clone, Debug)]
struct Feature {
    id: Id,
    options: Options,
    digest: String,
    metadata: Node,
    /// The Features that it needs, by index.
    depends_on: Vec<usize>,
    /// A Feature that it needs, and that is left out.
    lacks: Option<String>,
}

/// Asks for the Features of a project and their dependencies, one at a time.
#[derive(Debug)]
pub struct Resolver {
    project: Project,
    queue: VecDeque<Request>,
    requests: usize,
    /// The digest and metadata at each source, or why the Feature is left out.
    answers: BTreeMap<Source, Result<(String, Node), String>>,
    features: Vec<Feature>,
    omissions: Omissions,
    /// Whether the Features for the host's engine are left out.
    has_own_engine: bool,
}

impl Resolver {
    /// Begins with the Features that `devcontainer.json` names.
    pub fn new(project: &Project) -> Self {
        Self::begin(project, false)
    }

    fn begin(project: &Project, has_own_engine: bool) -> Self {
        let mut resolver = Self {
            project: project.clone(),
            queue: VecDeque::new(),
            requests: 0,
            answers: BTreeMap::new(),
            features: Vec::new(),
            omissions: Omissions::default(),
            has_own_engine,
        };
        resolver.request(&id::modernised(&project.features), None);
        resolver
    }

    /// Returns the next Feature to fetch. Answer with [`add`](Self::add) or [`omit`](Self::omit).
    pub fn wanted(&self) -> Option<Wanted> {
        let request = self.queue.front().filter(|_| !self.is_too_large())?;
        Some(Wanted { id: request.id.written.clone(), source: request.id.source.clone() })
    }

    /// Adds the wanted Feature: the digest of its manifest or archive, and its `devcontainer-feature.json`.
    ///
    /// # Errors
    /// The digest is not the locked one, or the metadata is invalid.
    pub fn add(&mut self, digest: &str, metadata: &[u8]) -> Result<(), Error> {
        let Some(Request { id, .. }) = self.queue.front() else { return Ok(()) };
        id.check(digest, &self.project)?;
        let file = format!("{}/devcontainer-feature.json", id.written);
        if metadata.len() > MAX_METADATA {
            return Err(Error::new(&file, "it is too large: expected at most 256 KiB"));
        }
        self.answers
            .insert(id.source.clone(), Ok((digest.to_owned(), json::object(&file, metadata)?)));
        self.advance()
    }

    /// Leaves out the wanted Feature, and those that depend on it. `why` is the reason for users.
    pub fn omit(&mut self, why: &str) {
        if let Some(request) = self.queue.front() {
            self.answers.insert(request.id.source.clone(), Err(why.to_owned()));
        }
        // A request that fails stays in the queue, so `add` reports it.
        self.advance().ok();
    }

    /// Returns the Features in the order of their installation.
    ///
    /// # Errors
    /// There are too many Features, or they depend on each other in a circle.
    pub fn finish(mut self) -> Result<Features, Error> {
        let path = &self.project.stored.path;
        if self.is_too_large() {
            let why = format!(
                "too many Features: expected at most {MAX_FEATURES}, with their dependencies"
            );
            return Err(Error::new(path, &why));
        } else if let Some(request) = self.queue.front() {
            return Err(Error::new(&request.id.written, "the Feature was not fetched"));
        }
        let order = order::order(&mut self.features, &self.project, &mut self.omissions)?;
        let budget = Budget::default();
        let scope = self.project.scope(&budget);
        let ordered = order.into_iter().filter_map(|index| self.features.get(index));
        let ordered = ordered.map(|feature| feature.resolved(scope, &mut self.omissions)).collect();
        Ok(Features { ordered, omissions: self.omissions })
    }

    fn is_too_large(&self) -> bool {
        self.requests > MAX_REQUESTS || self.features.len().max(self.answers.len()) > MAX_FEATURES
    }

    /// Returns the file or Feature that has made a request.
    fn source(&self, dependent: Option<usize>) -> String {
        let feature = dependent.and_then(|index| self.features.get(index));
        feature.map_or(&self.project.stored.path, |feature| &feature.id.written).clone()
    }

    /// Queues the Features of `features` or `dependsOn`.
    fn request(&mut self, features: &Node, dependent: Option<usize>) {
        if !features.is_map() && !features.is_empty() {
            let why = "expected an object, with the id of each Feature as a key";
            self.omissions.add(&self.source(dependent), &features.describe("features"), why);
        }
        for (written, options) in features.entries() {
            self.requests += 1;
            match Id::parse(written, &self.project) {
                _ if self.is_too_large() => return,
                Ok(id) if self.has_own_engine && id.is_client() => {
                    let what = format!("Feature {written}");
                    self.omissions.add(&self.source(dependent), &what, OWN_ENGINE);
                }
                Ok(id) => {
                    self.queue.push_back(Request { id, options: id::options(options), dependent })
                }
                Err(why) => self.leave_out(written, dependent, &why),
            }
        }
    }

    fn leave_out(&mut self, written: &str, dependent: Option<usize>, why: &str) {
        self.omissions.add(&self.source(dependent), &format!("Feature {written}"), why);
        if let Some(feature) = dependent.and_then(|index| self.features.get_mut(index)) {
            feature.lacks = Some(written.to_owned());
        }
    }

    /// Handles the requests at the front of the queue whose answers are known.
    fn advance(&mut self) -> Result<(), Error> {
        while let Some(request) = self.queue.front().filter(|_| !self.is_too_large()) {
            let Some(answer) = self.answers.get(&request.id.source).cloned() else { break };
            if let Ok((digest, _)) = &answer {
                request.id.check(digest, &self.project)?;
            }
            let Some(Request { id, options, dependent }) = self.queue.pop_front() else { break };
            let (digest, metadata) = match answer {
                Ok(answer) => answer,
                Err(why) => {
                    self.leave_out(&id.written, dependent, &why);
                    continue;
                }
            };
            let is_same = |other: &Feature| other.digest == digest && other.options == options;
            let index = self.features.iter().position(is_same).unwrap_or(self.features.len());
            if let Some(feature) = dependent.and_then(|index| self.features.get_mut(index)) {
                feature.depends_on.push(index);
            }
            if index == self.features.len() {
                let dependencies = metadata.get("dependsOn").clone();
                self.features.push(Feature {
                    id,
                    options,
                    digest,
                    metadata,
                    depends_on: Vec::new(),
                    lacks: None,
                });
                self.request(&dependencies, Some(index));
            }
        }
        Ok(())
    }
}

impl Feature {
    fn resolved(&self, scope: Scope<'_>, omissions: &mut Omissions) -> Resolved {
        let source = &self.id.written;
        let mut layer = properties::read(source, &self.metadata, Kind::Feature, scope, omissions);
        layer.origin.clone_from(&layer.source);
        for (name, value) in self.metadata.get("containerEnv").entries() {
            // As in the reference implementation, a backslash escapes nothing.
            let text = value.text().map(|text| scope.substitute(text).replace('\\', r"\\"));
            layer.environment.extend(text.map(|text| (name.clone(), Late::Feature(text))));
        }
        let declared = self.metadata.get("options").entries().iter();
        let defaults = declared
            .filter_map(|(name, option)| Some((name, id::option_value(option.get("default"))?)));
        let given = self.options.iter().map(|(name, value)| (name, value.clone()));
        let mut options = Variables::new();
        for (name, value) in defaults.chain(given) {
            let variable = id::variable_name(name);
            match variables::check(&variable, &value) {
                Ok(()) => drop(options.insert(variable, value)),
                Err(why) => omissions.add(source, &format!("option {name}"), why),
            }
        }
        let client =
            self.id.is_client().then(|| (self.id.collection.clone(), self.options.clone()));
        Resolved { id: source.clone(), digest: self.digest.clone(), options, layer, client }
    }
}

/// A Feature that is ready to be installed.
#[derive(Clone, Debug)]
pub(crate) struct Resolved {
    id: String,
    digest: String,
    /// The options, as variables.
    options: Variables,
    pub(crate) layer: Layer,
    /// Its collection and the options that it was given, if it is a client of the host's engine.
    client: Option<(String, Options)>,
}

/// The Features of a project, in the order of their installation.
#[derive(Clone, Debug, Default)]
pub struct Features {
    pub(crate) ordered: Vec<Resolved>,
    pub(crate) omissions: Omissions,
}

/// The installation of all Features.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Installs {
    /// The user of the container, without a group. It may not exist yet.
    pub container_user: String,
    /// The user of terminals and commands, without a group. It may not exist yet.
    pub remote_user: String,
    /// One step for each Feature.
    pub steps: Vec<Install>,
}

/// One run of `install.sh`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Install {
    /// The id of the Feature, as the file spells it.
    pub id: String,
    /// The digest that [`Resolver::add`] got.
    pub digest: String,
    /// The `containerEnv` of all Features so far, the options, `_REMOTE_USER` and `_CONTAINER_USER`.
    pub environment: BTreeMap<String, String>,
}

impl Features {
    /// Returns the Features and the options that were left out. A plan has them too.
    pub fn omissions(&self) -> &[Omission] {
        &self.omissions.0
    }

    /// Returns the options of each Feature as variables, in the order of their installation.
    pub fn options(&self) -> Vec<&BTreeMap<String, String>> {
        self.ordered.iter().map(|feature| &feature.options).collect()
    }

    /// Returns the steps that install the Features into an image.
    pub fn installs(&self, project: &Project, image: &ImageConfig) -> Installs {
        // The recipe lists what is omitted here.
        let inherited = project.layers_of(image, &mut Omissions::default());
        let (container_user, remote_user) = users(&project.stored.layers(&inherited), &image.user);
        let [container_user, remote_user] = [container_user, remote_user].map(|user| {
            user.split(':')
                .next()
                .filter(|name| !["", "0"].contains(name))
                .unwrap_or("root")
                .to_owned()
        });
        let (budget, mut container, mut added) =
            (Budget::default(), image.variables(), Variables::new());
        let mut steps = Vec::new();
        for feature in &self.ordered {
            for (name, late) in &feature.layer.environment {
                let scope = Scope {
                    container: Some(&container),
                    ..Scope::early(&project.place, &project.folder, &budget)
                };
                let value = scope.resolve(late).ok().flatten();
                if let Some(value) = value.filter(|value| variables::check(name, value).is_ok()) {
                    container.insert(name.clone(), value.clone());
                    added.insert(name.clone(), value);
                }
            }
            // Each step has a copy of all variables so far.
            budget.spend(added.values().map(String::len).sum()).ok();
            let mut environment = added.clone();
            environment.extend(feature.options.clone());
            environment.insert("_CONTAINER_USER".to_owned(), container_user.clone());
            environment.insert("_REMOTE_USER".to_owned(), remote_user.clone());
            steps.push(Install {
                id: feature.id.clone(),
                digest: feature.digest.clone(),
                environment,
            });
        }
        Installs { container_user, remote_user, steps }
    }
}

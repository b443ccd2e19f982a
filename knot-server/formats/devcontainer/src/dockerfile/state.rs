//! The state of a stage, as its instructions read and change it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    BaseImage,
    attachment::Attachment,
    names::{Named, Names},
    words::Scope,
};
use crate::{
    checkout::{check_length, join},
    image::{ImageConfig, ImageName},
    report::{Omissions, quote},
    variables::Variables,
};

/// The cost of an entry in a copied collection, in addition to its text.
pub(super) const ENTRY_BYTES: usize = 64;

/// The settings that later stages inherit from a stage.
#[derive(Clone, Default)]
pub(super) struct State {
    /// The image at the bottom, unless that is `scratch`.
    pub(super) image: Option<ImageName>,
    /// The variables of the resulting image.
    pub(super) environment: Variables,
    /// The values of `ARG`. Within their stage, they override the environment.
    pub(super) arguments: Variables,
    /// The paths of `VOLUME`, without those of the image.
    pub(super) volumes: BTreeSet<String>,
    /// The value of `SHELL`, if the file sets it.
    pub(super) shell: Option<Vec<String>>,
    pub(super) directory: String,
    pub(super) user: String,
    /// Whether `COPY` has brought a shell, which the image may lack.
    pub(super) has_copied_shell: bool,
}

/// What a stage needs, and what it does without.
#[derive(Default)]
pub(super) struct Needs {
    /// The earlier stages, by index.
    pub(super) stages: BTreeSet<usize>,
    pub(super) images: BTreeSet<ImageName>,
    /// The image at the bottom, if a `RUN` needs its shell.
    pub(super) shell: Option<ImageName>,
    /// The paths in the context; an empty one stands for all.
    pub(super) paths: BTreeSet<String>,
    /// The same for additional contexts, by their placeholders.
    pub(super) contexts: BTreeMap<String, BTreeSet<String>>,
    pub(super) downloads: Vec<Attachment>,
    /// The sources of each instruction that copies nothing unless a wildcard matches in the context.
    pub(super) wildcards: BTreeSet<String>,
    pub(super) omissions: Omissions,
    /// The volumes of the image at the bottom that a `RUN` seems to use.
    pub(super) volumes: BTreeSet<String>,
}

/// What `COPY` and `RUN` can read and ask for.
pub(super) struct Context<'a> {
    pub(super) scope: Scope<'a>,
    pub(super) state: &'a State,
    pub(super) path: &'a str,
    pub(super) names: &'a Names,
    /// The number of earlier stages.
    pub(super) earlier: usize,
    /// Returns the index of the earlier stage with a name.
    pub(super) find: &'a dyn Fn(&str) -> Option<usize>,
    pub(super) needs: &'a mut Needs,
}

/// Returns the name of a stage in the rewritten file. The original one could be the id of an image.
pub(super) fn name(index: usize) -> String {
    format!("knot-stage-{index}")
}

impl State {
    pub(super) fn new(image: Option<ImageName>, settings: BaseImage) -> Self {
        let BaseImage { user, environment, directory, .. } = settings;
        let environment = ImageConfig { environment, ..ImageConfig::default() }.variables();
        Self { image, environment, user, directory: join("", &directory), ..Self::default() }
    }

    /// Returns the image that has a shell, provided that this stage has one.
    pub(super) fn image_with_shell(&self) -> Option<ImageName> {
        self.image.clone().filter(|_| !self.has_copied_shell)
    }

    /// Returns about how many bytes a copy needs.
    pub(super) fn size(&self) -> usize {
        let variables = self.environment.iter().chain(&self.arguments).flat_map(|(a, b)| [a, b]);
        let texts = variables.chain(&self.volumes).chain(self.shell.iter().flatten());
        texts.chain([&self.user, &self.directory]).map(|text| ENTRY_BYTES + text.len()).sum()
    }
}

impl Context<'_> {
    /// Returns the name in the rewritten file for the stage or image that `from` names.
    pub(super) fn origin(&mut self, origin: &str) -> Result<String, String> {
        match self.names.context(origin)? {
            Some(Named::Image(image)) => {
                self.needs.images.insert(image.clone());
                return Ok(image.full.clone());
            }
            Some(Named::Directory(directory)) => {
                self.needs.contexts.entry(directory.name.clone()).or_default();
                return Ok(directory.name.clone());
            }
            None => {}
        }
        match (self.find)(origin).or_else(|| origin.parse().ok()) {
            Some(index) if index < self.earlier => {
                self.needs.stages.insert(index);
                Ok(name(index))
            }
            Some(_) => Err(format!("from={} is not an earlier stage: correct it", quote(origin))),
            None => {
                let image = self.names.image(origin)?;
                self.needs.images.insert(image.clone());
                Ok(image.full)
            }
        }
    }

    /// Notes that the build reads a path of an origin or of the context. The path can have wildcards.
    pub(super) fn read(&mut self, origin: Option<&str>, path: &str) {
        let path = join("", path);
        let is_plain = |segment: &&str| !segment.contains(['*', '?', '[', '\\']);
        let segments: Vec<_> = path.split('/').skip(1).take_while(is_plain).collect();
        let paths = match origin {
            Some(origin) => self.needs.contexts.get_mut(origin),
            None => Some(&mut self.needs.paths),
        };
        if let Some(paths) = paths {
            paths.insert(segments.join("/"));
        }
    }

    pub(super) fn omit(&mut self, what: &str, why: &str) {
        self.needs.omissions.add(self.path, what, why);
    }

    /// Resolves a path of the image in the working directory.
    pub(super) fn absolute(&self, path: &str) -> Result<String, String> {
        let path = join(&self.state.directory, path);
        self.scope.budget.spend(path.len())?;
        check_length(&path).map(|()| path)
    }
}

//! Checks a Dockerfile, and rewrites it so that the classic builder gives the result of BuildKit.
//!
//! knot expands all variables itself, and gives the engine one line for each instruction. So the engine
//! cannot resolve a variable or a name in another way than the checks did. Like BuildKit, knot builds
//! only the stages that the target needs.

mod copy;
mod owners;
mod preparation;
mod run;
mod settings;
mod stages;
mod state;
mod steps;
mod syntax;
mod words;
mod writer;

use std::collections::{BTreeMap, BTreeSet};

pub use self::preparation::Preparation;
use self::{
    stages::{Inputs, Stage},
    syntax::Syntax,
    writer::Writer,
};
use crate::{
    checkout::{Checkout, join},
    image::{ImageConfig, ImageName},
    node::Node,
    report::{Error, Omission, Omissions, quote},
    shell::Budget,
};

/// Maximum number of images that a build may use.
const MAX_IMAGES: usize = 16;
/// The cause of each difference from BuildKit.
const CLASSIC: &str = "knot uses the classic builder";

/// An image that must be built. Fetch its `images`, and then build the result of [`Dockerfile::for_bases`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Build {
    /// The path of the Dockerfile in the checkout.
    pub source: String,
    /// The text to give to the engine. It is checked and rewritten, so never use the file instead.
    pub dockerfile: String,
    /// The path of the context in the checkout; empty for the checkout itself.
    pub context: String,
    /// What to leave out of the context, as the text of a `.dockerignore`.
    pub ignore: String,
    /// The build arguments.
    pub arguments: BTreeMap<String, String>,
    /// The stage to build, by its name in `dockerfile`; `None` for the last one.
    pub target: Option<String>,
    /// The images that `FROM` and `COPY --from` use.
    pub images: Vec<ImageName>,
    /// The paths in the context that `COPY` and `ADD` can read, without wildcards; `None` for all.
    pub only: Option<Vec<String>>,
}

/// A Dockerfile as the checkout has it, with the [`Build`] that follows from it alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dockerfile {
    build: Build,
    text: String,
    /// The stage to build, by its name in `text`.
    target: Option<String>,
}

/// Dockerfiles by the name of their Compose service, which is empty without Compose.
pub(crate) type Dockerfiles = BTreeMap<String, Dockerfile>;

/// The settings of an image on which the instructions of a Dockerfile depend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BaseImage {
    /// Its `USER`; empty for root.
    pub user: String,
    /// Its variables, each as `NAME=value`.
    pub environment: Vec<String>,
    /// Its `WORKDIR`.
    pub directory: String,
    /// The paths of its `VOLUME` instructions.
    pub volumes: Vec<String>,
}

impl BaseImage {
    /// Returns the settings of an image with these `VOLUME`s.
    pub fn new(config: ImageConfig, volumes: Vec<String>) -> Self {
        let ImageConfig { user, environment, directory, .. } = config;
        Self { user, environment, directory, volumes }
    }
}

/// The settings of a build. Paths are in the checkout.
pub(crate) struct Settings<'a> {
    /// The name of the Compose service; empty without Compose.
    pub(crate) service: &'a str,
    /// The file with the settings.
    pub(crate) source: &'a str,
    pub(crate) path: &'a str,
    /// The text of the Dockerfile, if it is not in the file `path`.
    pub(crate) inline: Option<&'a str>,
    pub(crate) context: &'a str,
    pub(crate) arguments: &'a Node,
    pub(crate) target: Option<&'a str>,
}

impl Dockerfile {
    /// Rewrites the Dockerfile again, with the settings of [`Build::images`] in their order, and with
    /// `defaults` for further arguments. Also returns the omissions that those settings cause.
    ///
    /// The result uses no other images. `is_for_space` says that it must have a shell, unlike a service.
    pub fn for_bases(
        &self,
        bases: &[BaseImage],
        defaults: BTreeMap<String, String>,
        is_for_space: bool,
    ) -> Result<(Build, Vec<Omission>), Error> {
        self.prepared(bases, defaults, is_for_space, &Preparation::default())
    }

    /// Like [`Dockerfile::for_bases`], for a network with a proxy or further CAs.
    pub fn prepared(
        &self,
        bases: &[BaseImage],
        defaults: BTreeMap<String, String>,
        is_for_space: bool,
        preparation: &Preparation,
    ) -> Result<(Build, Vec<Omission>), Error> {
        let mut again = self.clone();
        again.build.arguments = defaults.into_iter().chain(self.build.arguments.clone()).collect();
        again.build.arguments.extend(preparation.proxies.clone());
        let bases = self.build.images.iter().zip(bases).collect();
        let volumes = again.rewrite(
            &bases,
            is_for_space,
            preparation,
            &Budget::default(),
            &mut Omissions::default(),
        )?;
        let build = again.build;
        if let Some(other) = build.images.iter().find(|image| !bases.contains_key(image)) {
            let why = format!(
                "the image {} depends on a variable that is not set in the file; spell out its name",
                other.full
            );
            return Err(Error::new(&build.source, &why));
        }
        let mut omissions = Omissions::default();
        for volume in volumes {
            let why = format!(
                "it is a VOLUME of the base image, and {CLASSIC}, which discards such changes; \
                 use COPY, or another directory"
            );
            omissions.add(&build.source, &format!("what RUN writes to {volume}"), &why);
        }
        Ok((build, omissions.0))
    }

    /// Returns the cause and the remedy, if an engine's error would not happen with BuildKit.
    pub fn explain(error: &str) -> Option<String> {
        let why = [
            ("no source files were specified", "a wildcard must match a file; add one"),
            ("more than one source file", "several sources need a destination that ends with /"),
            (
                "unable to convert uid/gid",
                "an owner must exist; name it as USER:GROUP, or by numbers",
            ),
            (r#""/bin/sh": stat"#, "--chmod, here-documents and mounts need an image with /bin/sh"),
        ];
        let (_, why) = why.into_iter().find(|(sign, _)| error.contains(sign))?;
        Some(format!("{CLASSIC}, for which {why}"))
    }

    /// Reads a Dockerfile, and adds it to `all`.
    pub(crate) fn read(
        settings: &Settings<'_>,
        checkout: &Checkout<'_>,
        budget: &Budget,
        all: &mut Dockerfiles,
        omissions: &mut Omissions,
    ) -> Result<Build, Error> {
        let Settings { source, path, context, .. } = *settings;
        let in_context = |name| join("", &format!("{context}/{name}")).split_off(1);
        let ignores = [
            format!("{path}.dockerignore"),
            in_context(".dockerignore"),
            in_context(".containerignore"),
        ];
        let ignores = ignores.map(|path| checkout.optional(&path));
        let text = settings
            .inline
            .map_or_else(|| checkout.required(source, path), |text| Ok(text.into()))?;
        let ignore =
            ignores.into_iter().find_map(Result::transpose).transpose()?.unwrap_or_default();
        let mut arguments = BTreeMap::new();
        for (name, value) in settings.arguments.entries() {
            match value.text() {
                Some(value) => drop(arguments.insert(name.clone(), value.to_owned())),
                None if value.is_null() => {}
                None => omissions.add(source, &value.describe(name), "expected a string"),
            }
        }
        let (source, context) = (path.to_owned(), context.to_owned());
        let build = Build { source, context, ignore, arguments, ..Build::default() };
        let mut dockerfile = Self { build, text, target: settings.target.map(str::to_owned) };
        dockerfile.rewrite(&BTreeMap::new(), false, &Preparation::default(), budget, omissions)?;
        let build = dockerfile.build.clone();
        all.insert(settings.service.to_owned(), dockerfile);
        Ok(build)
    }

    /// Sets all fields of the build that follow from the Dockerfile. Returns the volumes of bases that `RUN` uses.
    fn rewrite(
        &mut self,
        bases: &BTreeMap<&ImageName, &BaseImage>,
        is_for_space: bool,
        preparation: &Preparation,
        budget: &Budget,
        omissions: &mut Omissions,
    ) -> Result<BTreeSet<String>, Error> {
        let (path, given) = (&self.build.source, &self.build.arguments.clone());
        let failed = |why: String| Error::new(path, &why);
        let syntax = &Syntax::parse(path, &self.text)?;
        if let Some(other) = syntax.frontend.as_ref().filter(|it| !it.contains("docker/dockerfile"))
        {
            let why = format!("{CLASSIC}, so it reads the file as an ordinary Dockerfile");
            omissions.add(path, &format!("# syntax={other}"), &why);
        }
        let inputs = Inputs { path, syntax, given, bases, budget };
        let stages = stages::read(&inputs)?;
        let stages = needed(&stages, self.target.as_deref());
        let Some((last, result)) = stages.last_key_value() else {
            return Err(failed(match &self.target {
                Some(target) => {
                    format!("no stage is named `{}`: correct the target", quote(target))
                }
                None => "invalid Dockerfile: it has no stage; add FROM".to_owned(),
            }));
        };
        for stage in stages.values() {
            stage.failure.clone().map_or(Ok(()), Err)?;
            omissions.extend(&stage.needs.omissions);
        }
        let needs = || stages.values().map(|stage| &stage.needs);
        let images: BTreeSet<_> = needs().flat_map(|needs| needs.images.clone()).collect();
        if images.len() > MAX_IMAGES {
            return Err(failed(format!("too many images: expected at most {MAX_IMAGES}")));
        }
        let bottoms = stages.values().filter_map(|stage| stage.state.image.clone()).collect();
        let of_space = result.state.image_with_shell().filter(|_| is_for_space);
        let shells = needs().filter_map(|needs| needs.shell.clone()).chain(of_space).collect();
        let mut writer = Writer::new(&bottoms, &shells, &mut self.build.arguments, budget);
        steps::write_stages(&mut writer, &stages, preparation).map_err(failed)?;
        self.build.dockerfile = steps::finish(writer, &result.state).map_err(failed)?;
        self.build.target = self.target.as_ref().map(|_| state::name(*last));
        self.build.images = images.into_iter().collect();
        let only: BTreeSet<_> = needs().flat_map(|needs| needs.paths.clone()).collect();
        self.build.only = (!only.contains("")).then(|| only.into_iter().collect());
        Ok(needs().flat_map(|needs| needs.volumes.clone()).collect())
    }
}

/// Returns the target, or else the last stage, and all stages that it needs, by index.
fn needed<'a>(stages: &'a [Stage<'a>], target: Option<&str>) -> BTreeMap<usize, &'a Stage<'a>> {
    let last = target.map_or(stages.len().checked_sub(1), |target| stages::find(stages, target));
    let (mut wanted, mut needed) = (BTreeSet::from_iter(last), BTreeMap::new());
    // A stage uses only earlier ones.
    for (index, stage) in stages.iter().enumerate().rev() {
        if wanted.contains(&index) {
            wanted.extend(&stage.needs.stages);
            needed.insert(index, stage);
        }
    }
    needed
}

/// Returns the error for syntax that knot cannot rewrite.
fn unsupported(what: &str) -> String {
    format!("{what} needs BuildKit, and {CLASSIC}; do without it, or name a prebuilt image")
}

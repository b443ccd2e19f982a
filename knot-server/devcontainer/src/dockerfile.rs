//! Checks a Dockerfile, and rewrites it for the classic builder.
//!
//! The engine gets one line for each instruction, in which every image and every source of `ADD` is
//! spelled out. So it cannot resolve a variable or a name in another way than the checks did. Like
//! BuildKit, knot builds only the stages that the target needs.

mod run;
mod stages;

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    checkout::{Checkout, join},
    image::ImageName,
    node::Node,
    report::{Error, Omissions, quote},
    shell::Budget,
};

/// Maximum number of images that a build may use.
const MAX_IMAGES: usize = 16;

/// An image that must be built.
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

/// The settings of a build. Paths are in the checkout.
pub(crate) struct Settings<'a> {
    /// The file with the settings.
    pub(crate) source: &'a str,
    pub(crate) path: &'a str,
    /// The text of the Dockerfile, if it is not in the file `path`.
    pub(crate) inline: Option<&'a str>,
    pub(crate) context: &'a str,
    pub(crate) arguments: &'a Node,
    pub(crate) target: Option<&'a str>,
}

impl Build {
    pub(crate) fn read(
        settings: &Settings<'_>,
        checkout: &Checkout<'_>,
        budget: &Budget,
        omissions: &mut Omissions,
    ) -> Result<Self, Error> {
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
        let file = stages::read(path, &text, &arguments, budget)?;
        let last = match settings.target {
            Some(target) => file.stages.iter().position(|stage| stage.is_named(target)),
            None => file.stages.len().checked_sub(1),
        };
        let last = last.ok_or_else(|| {
            let target = quote(settings.target.unwrap_or_default());
            Error::new(path, &format!("no stage is named `{target}`: correct the target"))
        })?;
        // A stage uses only earlier ones.
        let mut needed = BTreeSet::from([last]);
        for (index, stage) in file.stages.iter().enumerate().rev() {
            if needed.contains(&index) {
                needed.extend(&stage.uses);
            }
        }
        let (mut lines, mut images, mut only) = (file.head, BTreeSet::new(), BTreeSet::new());
        for (_, stage) in
            file.stages.into_iter().enumerate().filter(|(index, _)| needed.contains(index))
        {
            stage.failure.map_or(Ok(()), Err)?;
            if let Some(platform) = stage.platform {
                let why = "knot builds for the architecture of the space's host";
                omissions.add(path, &format!("FROM --platform={platform}"), why);
            }
            for mount in stage.mounts {
                let why = "knot's builder cannot mount it, so its files stay in the image";
                omissions.add(path, &format!("RUN {mount}"), why);
            }
            lines.extend(stage.lines);
            images.extend(stage.images);
            only.extend(stage.paths);
        }
        if images.len() > MAX_IMAGES {
            return Err(Error::new(
                path,
                &format!("too many images: expected at most {MAX_IMAGES}"),
            ));
        }
        for (name, value) in file.automatic {
            arguments.entry(name).or_insert(value);
        }
        Ok(Self {
            source: path.to_owned(),
            dockerfile: lines.join("\n") + "\n",
            context: context.to_owned(),
            ignore,
            arguments,
            target: settings.target.map(|_| stages::name(last)),
            images: images.into_iter().collect(),
            only: (!only.contains("")).then(|| only.into_iter().collect()),
        })
    }
}

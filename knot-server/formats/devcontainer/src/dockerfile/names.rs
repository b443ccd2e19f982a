//! The names in `image`, `FROM` and `--from` that stand for a part of the project instead of a registry's image.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::attachment::Attachment;
use crate::{
    checkout::Checkout,
    image::{ImageName, Reference},
    node::Node,
    report::quote,
};

/// The host of placeholders. DNS never resolves it, so no registry can answer for one.
const NOWHERE: &str = "knot.invalid";

/// The names that one service sees. All keys are [`canonical`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    /// The placeholders of the images that the project builds.
    pub(crate) built: Arc<BTreeMap<String, ImageName>>,
    /// The names of the service's own build. In its Dockerfile they can only mean a registry's image.
    pub(crate) own: BTreeSet<String>,
    /// The additional contexts. An error counts only if the build uses that context.
    pub(crate) contexts: BTreeMap<String, Result<Named, String>>,
}

/// The content of an additional context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Named {
    Image(ImageName),
    Directory(Box<Attachment>),
}

impl Names {
    /// Reads each `--build-context` in the `build.options` of a `devcontainer.json`. Also returns the other options.
    pub(crate) fn of_options(options: &Node, checkout: &Checkout<'_>) -> (Self, Node) {
        let (mut names, mut others) = (Self::default(), Vec::new());
        let mut rest = options.items().iter().enumerate();
        while let Some((number, option)) = rest.next() {
            let pair = match option.text().and_then(|text| text.strip_prefix("--build-context")) {
                Some("") => rest.next().and_then(|(_, next)| next.text()),
                joined => joined.and_then(|text| text.strip_prefix(['=', ' '])),
            };
            match pair.and_then(|pair| pair.split_once('=')) {
                Some((name, value)) => {
                    // The reference runs the build in the opened directory.
                    let context = names.read(number, &checkout.place.opened(), value, checkout);
                    names.contexts.insert(canonical(name), context);
                }
                None => others.push(option.clone()),
            }
        }
        (names, if options.is_list() { Node::List(others) } else { options.clone() })
    }

    /// Reads the value of an additional context. A relative path starts at `directory`.
    pub(crate) fn read(
        &self,
        number: usize,
        directory: &str,
        value: &str,
        checkout: &Checkout<'_>,
    ) -> Result<Named, String> {
        if let Some(image) = value.strip_prefix("docker-image://") {
            return self.image(image).map(Named::Image);
        }
        let path = checkout.place.resolve(directory, value)?;
        let ignore = checkout.optional(format!("{path}/.dockerignore").trim_start_matches('/'));
        let ignore = ignore.map_err(|error| error.to_string())?.unwrap_or_default();
        let name = placeholder("context", number).full;
        Ok(Named::Directory(Box::new(Attachment::directory(name, path, ignore))))
    }

    /// Returns the placeholder of the build with a name, or else the image in a registry.
    pub(crate) fn image(&self, name: &str) -> Result<ImageName, String> {
        let key = canonical(name);
        match self.built.get(&key) {
            Some(built) if !self.own.contains(&key) => Ok(built.clone()),
            _ => ImageName::parse(name),
        }
    }

    /// Returns the additional context with a name. As in BuildKit, it overrides stages and images.
    pub(super) fn context(&self, name: &str) -> Result<Option<&Named>, String> {
        let found = self.contexts.get(&canonical(name)).map(Result::as_ref).transpose();
        found.map_err(|why| format!("cannot provide the context `{}`: {why}", quote(name)))
    }
}

/// Returns the same string for all spellings of an image's name.
pub(crate) fn canonical(name: &str) -> String {
    match Reference::parse(name.trim()) {
        Some(Reference { host, repository, version }) => format!("{host}/{repository}:{version}"),
        None => name.to_owned(),
    }
}

/// Returns the name of an image that does not exist yet.
pub(crate) fn placeholder(kind: &str, number: usize) -> ImageName {
    ImageName { host: NOWHERE.to_owned(), full: format!("{NOWHERE}/{kind}:{number}") }
}

//! Gives a project that asks for the host's engine one of its own.

use super::{
    Features, Install, Resolver, Source,
    id::{Id, OFFICIAL, Options},
};
use crate::{
    engine::{self, CLIENTS, FEATURE},
    image::ImageConfig,
    node::Node,
    project::Project,
    report::Omissions,
};

/// The version of the Feature that is added.
const VERSION: u32 = 4;

impl Id {
    /// Returns whether the Feature only connects a client to the host's engine.
    pub(super) fn is_client(&self) -> bool {
        matches!(self.source, Source::Oci { .. }) && CLIENTS.contains(&self.name.as_str())
    }
}

impl Features {
    /// If the project asks for the socket of the host's engine, returns a resolver for the same Features
    /// with an engine of its own.
    pub fn with_own_engine(&self, project: &Project, image: &ImageConfig) -> Option<Resolver> {
        let mut inherited = project.layers_of(image, &mut Omissions::default());
        inherited.extend(self.ordered.iter().map(|feature| feature.layer.clone()));
        let layers = project.stored.layers(&inherited);
        if engine::sockets(&layers).is_empty() {
            return None;
        }
        let mut resolver = Resolver::begin(project, true);
        if !engine::is_in(&layers) {
            // Docker's own packages exist for more distributions than the default ones.
            let official =
                || (OFFICIAL.to_owned(), Options::from([("moby".into(), "false".into())]));
            let client = self.ordered.iter().find_map(|feature| feature.client.clone());
            let (collection, options) = client.unwrap_or_else(official);
            let options = options.into_iter().map(|(name, value)| (name, Node::Text(value)));
            let feature =
                (format!("{collection}/{FEATURE}:{VERSION}"), Node::map(options.collect()));
            resolver.request(&Node::map(vec![feature]), None);
        }
        Some(resolver)
    }
}

impl Install {
    /// Returns a file of the image that must be removed first. The Feature for an engine installs
    /// nothing if a client's Feature has left its start script.
    pub fn obstacle(&self) -> Option<&'static str> {
        let name = self.id.rsplit('/').next()?.split([':', '@']).next()?;
        (name == FEATURE).then_some("/usr/local/share/docker-init.sh")
    }
}

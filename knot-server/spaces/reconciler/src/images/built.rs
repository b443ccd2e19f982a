//! Brings the images of a repository's build to a space: from its original, a former home or a keeper.
//!
//! The label of the saved image names the build and its services. Their images come from the same source.

use knot_core::{
    id::{Id, ServerId},
    model::Space,
};
use knot_devcontainer::Recipe;
use knot_engine::{Cargo, Progress};
use knot_facts::{
    failure::Failure,
    image_stock::{self, Item, Role},
};
use knot_rights::principal::may_draw_on;
use serde::Deserialize;

use super::{Supply, holders};
use crate::context::own_images::{of_service, of_space};

/// The part of a saved image's label that names the services.
#[derive(Deserialize)]
struct Label {
    recipe: Recipe,
}

/// The images that a server has for one space.
struct Source {
    server: ServerId,
    space: Id<Space>,
    /// The images of a keeper, the preferred versions first; `None` for a home.
    kept: Option<Vec<Item>>,
}

impl Source {
    /// Returns how to request the image that has this short name on a home.
    fn cargo(&self, short: String) -> Option<Cargo> {
        match &self.kept {
            Some(kept) => Some(kept.iter().find(|one| one.key == short)?.on_keeper(self.space)),
            None => Some(Cargo::Own { short }),
        }
    }
}

impl Supply<'_> {
    /// Gives the space the images of the first source whose label it `accepts`. Returns whether there was one.
    pub(crate) async fn provide_built(
        &self,
        accepts: &(dyn Fn(&str) -> bool + Sync),
        progress: &Progress,
    ) -> bool {
        for source in self.sources() {
            match self.take_built(&source, accepts, progress).await {
                Ok(true) => return true,
                Ok(false) => {}
                Err(Failure(why)) => progress.line(why),
            }
        }
        false
    }

    /// Gives a copy or a moving space the images that its files have run on, before these can go. After a failure, its
    /// start looks for them again.
    pub(crate) async fn take_along(&self) {
        if self.space.repository.is_some() {
            let space = self.space.awaited_original().unwrap_or(self.space.id());
            let source = Source { server: self.space.placement.server, space, kept: None };
            self.take_built(&source, &|_| true, &Progress::ignored()).await.ok();
        }
    }

    async fn take_built(
        &self,
        source: &Source,
        accepts: &(dyn Fn(&str) -> bool + Sync),
        progress: &Progress,
    ) -> Result<bool, Failure> {
        let (from, own) = (source.space, self.space.id());
        if !self.take(source, of_space(from), of_space(own), progress).await? {
            return Ok(false);
        }
        let image = self.images.inspect(&self.images.own_name(&of_space(own))).await?;
        let label = image.and_then(|image| image.description).filter(|label| accepts(label));
        let Some(label) = label else {
            self.images.remove_own(&of_space(own)).await?;
            return Ok(false);
        };
        let services = serde_json::from_str::<Label>(&label)?.recipe.service_names();
        for name in services {
            if !self.take(source, of_service(from, &name), of_service(own, &name), progress).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn take(
        &self,
        source: &Source,
        from: String,
        into: String,
        progress: &Progress,
    ) -> Result<bool, Failure> {
        let Some(image) = source.cargo(from) else { return Ok(false) };
        self.ship(vec![(source.server, image)], &Cargo::Own { short: into }, progress).await
    }

    /// Returns the sources that respond, those on this server first.
    fn sources(&self) -> Vec<Source> {
        let (replica, me, mut all) = (&self.context.replica, self.context.me, Vec::new());
        let servers = Vec::from_iter(self.former_homes().into_iter().chain([me]));
        for space in holders::ancestors(replica, self.space) {
            // An original may have another owner by now.
            if replica.get(space).is_some_and(|other| !may_draw_on(self.space, &other)) {
                continue;
            }
            let homes = servers.iter().filter(|server| (**server, space) != (me, self.space.id()));
            all.extend(homes.map(|server| Source { server: *server, space, kept: None }));
            let mut held = image_stock::all_held(replica, space);
            held.retain(|(server, item)| {
                item.role == Role::Built && (*server == me || self.can_ask(*server))
            });
            for (server, saved) in held.iter().filter(|(_, item)| item.key == of_space(space)) {
                let of_keeper = held.iter().filter(|(other, _)| other == server);
                let mut kept = Vec::from_iter(of_keeper.map(|(_, item)| item.clone()));
                // An earlier saved image goes with the earlier images of the services.
                if kept.iter().find(|item| item.key == saved.key) != Some(saved) {
                    kept.reverse();
                }
                all.push(Source { server: *server, space, kept: Some(kept) });
            }
        }
        all.sort_by_key(|source| source.server != me);
        all
    }
}

//! Brings the images of a space to this server: from its engine, from a registry, or else from a keeper or a former home.

mod arrival;
mod built;
mod duty;
mod from_keepers;
mod holders;
mod keep;
mod needs;
mod prefetch;
mod queue;
mod stream;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_core::{
    agent::system::Origin,
    id::{Kind, ServerId},
    model::{KeeperSettings, PullPolicy, Space, SystemVolume},
    replica::Doc,
    schema::Entity as _,
};
use knot_engine::{
    Cargo, Driver, Images, InstanceSpec, Progress, Shipping, StartError, VolumeSpec,
};
use knot_facts::{
    failure::Failure, image_stock::Role, resolved_template::ResolvedTemplate, systems::key_of,
};
use knot_templates::registry_of;

pub(crate) use self::arrival::Arrival;
use self::holders::Holder;
pub use self::stream::ImageRequest;
pub(crate) use self::{keep::keep_images, needs::publish_needs, stream::serve};
use crate::context::{Context, rounds::Rounds};

/// How long changes are collected for one round.
const PAUSE: Duration = Duration::from_secs(1);

/// Follows spaces, the settings of keepers, and the subjects of these kinds.
fn rounds(Context { replica, .. }: &Context, kinds: &[Kind]) -> Rounds {
    Rounds::new(
        replica,
        replica.watch(&[kinds, &[Space::KIND, KeeperSettings::KIND]].concat()),
        PAUSE,
    )
}

/// The sources of one space's images, for this server's engine.
pub(crate) struct Supply<'a> {
    context: &'a Context,
    space: &'a Doc<Space>,
    driver: &'a dyn Driver,
    images: &'a dyn Images,
    shipping: &'a dyn Shipping,
}

/// The source of a system's image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    /// The engine had it, or the system needs none.
    Here,
    /// It may have come over the network.
    Elsewhere,
    Nowhere,
}

impl<'a> Supply<'a> {
    /// Returns `None` if the engine exchanges no images.
    pub(crate) fn new(
        context: &'a Context,
        space: &'a Doc<Space>,
        driver: &'a dyn Driver,
    ) -> Option<Self> {
        let images = driver.images()?;
        Some(Self { context, space, driver, images, shipping: images.shipping()? })
    }

    /// Gets the images of a template for a space that has had other homes. The start reports one that stays missing.
    pub(crate) async fn gather(&self, template: &ResolvedTemplate, progress: &Progress) {
        for spec in named_in(template).values() {
            let is_here = self.shipping.has(&Cargo::Named(spec.image.clone())).await;
            if is_here.is_ok_and(|is_here| !is_here)
                && !(self.former_homes().is_empty()
                    && self.kept(Role::Named, &key_of(&spec.image)).is_empty())
                && let Ok(_permit) = self.context.starts.acquire().await
                && let Err(Failure(why)) = self.provide_named(spec, progress).await
            {
                progress.line(why);
            }
        }
    }

    /// Lets the system of a specification hold its image, if it is packed and has the specification's key.
    /// Fails if a source may have the image at another time.
    pub(crate) async fn provide_base(
        &self,
        spec: &InstanceSpec,
        progress: &Progress,
    ) -> Result<Found, Failure> {
        let (Some(system), Some(systems)) = (&spec.system, self.driver.systems()) else {
            return Ok(Found::Here);
        };
        let holder = system.volume.id;
        if systems.is_unpacked(holder).await? {
            return Ok(Found::Here);
        }
        let origin = self.shipping.origin(holder).await?;
        let Some(origin) = origin.filter(|origin| origin.key == system.key && needs_image(origin))
        else {
            return Ok(Found::Here);
        };
        if self.share(&system.volume, &origin.layers).await? {
            return Ok(Found::Here);
        }
        let held_by = |holder| Cargo::Held { holder, layers: origin.layers.clone() };
        let mut sources = self.kept(Role::Base, &origin.layers);
        if self.take_own(&sources, &held_by(holder)).await? {
            return Ok(Found::Here);
        }
        let fetched = self.shipping.fetch_base(spec, system, &origin, progress).await;
        if matches!(fetched, Ok(true)) {
            return Ok(Found::Elsewhere);
        }
        let mut holders = self.holders(&system.volume);
        holders.retain(|one| self.can_ask(one.server));
        sources.extend(holders.iter().map(|one| (one.server, held_by(one.id))));
        let Failure(why) = match (self.ship(sources, &held_by(holder), progress).await, fetched) {
            (Ok(true), _) => return Ok(Found::Elsewhere),
            (Ok(false), Ok(_)) => return Ok(Found::Nowhere),
            (Ok(false), Err(error)) => error.into(),
            (Err(failure), _) => failure,
        };
        Err(Failure(format!(
            "{why}. Try again later, or continue with `knot space rebuild {}`, which resets the system",
            self.space.name
        )))
    }

    /// Lets a copy of a system or of previous changes hold the image that its source holds on this engine.
    pub(crate) async fn inherit(&self, volume: &VolumeSpec) -> Result<(), Failure> {
        if SystemVolume::parse(&volume.name).is_some_and(|one| one != SystemVolume::Recipe)
            && let Some(origin) = self.shipping.origin(volume.id).await?
            && needs_image(&origin)
        {
            self.share(volume, &origin.layers).await?;
        }
        Ok(())
    }

    /// Provides the image that a specification names. Returns why it cannot be fetched, if no other server has it either.
    async fn provide_named(
        &self,
        spec: &InstanceSpec,
        progress: &Progress,
    ) -> Result<Option<StartError>, Failure> {
        let image = Cargo::Named(spec.image.clone());
        if self.shipping.has(&image).await? {
            return Ok(None);
        }
        let mut sources = self.kept(Role::Named, &key_of(&spec.image));
        if self.take_own(&sources, &image).await? {
            return Ok(None);
        }
        let Err(error) = self.images.provide(spec, progress).await else { return Ok(None) };
        sources.extend(self.former_homes().into_iter().map(|server| (server, image.clone())));
        Ok((!self.ship(sources, &image, progress).await?).then_some(error))
    }

    async fn share(&self, volume: &VolumeSpec, layers: &str) -> Result<bool, Failure> {
        // The holders of other servers count too, since servers may share an engine.
        let mut all = vec![volume.id];
        all.extend(self.holders(volume).iter().map(|one| one.id));
        for holder in all {
            if self
                .shipping
                .share(&Cargo::Held { holder, layers: layers.to_owned() }, volume.id)
                .await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Imports the first of these images that its server has. Returns `false` if all say that they lack theirs.
    async fn ship(
        &self,
        sources: Vec<(ServerId, Cargo)>,
        into: &Cargo,
        progress: &Progress,
    ) -> Result<bool, Failure> {
        let (mut failed, mut outcome) = (BTreeSet::new(), Ok(false));
        for (server, image) in sources {
            if failed.contains(&server) {
                continue;
            }
            match self.ship_from(server, image, into, progress).await {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(Failure(why)) => {
                    failed.insert(server);
                    outcome = Err(Failure(format!(
                        "copying the image from another server failed: {why}"
                    )));
                }
            }
        }
        outcome
    }

    async fn ship_from(
        &self,
        server: ServerId,
        image: Cargo,
        into: &Cargo,
        progress: &Progress,
    ) -> Result<bool, Failure> {
        if server == self.context.me {
            return Ok(self.shipping.alias(&image, into).await?);
        }
        let (platform, architecture) =
            (self.driver.platform().to_string(), self.shipping.architecture().await?);
        let request = ImageRequest { platform, architecture, image };
        let Some(archive) = stream::request(&self.context.net, server, request).await? else {
            return Ok(false);
        };
        progress.line("copying the image from another server");
        stream::receive(archive, |archive| self.shipping.import(into, archive)).await?;
        Ok(true)
    }

    fn holders(&self, volume: &VolumeSpec) -> Vec<Holder> {
        holders::of(&self.context.replica, self.space, &volume.name)
    }

    fn former_homes(&self) -> Vec<ServerId> {
        let mut homes = holders::homes(&self.context.replica, self.space);
        homes.retain(|server| self.can_ask(*server));
        homes
    }

    fn can_ask(&self, server: ServerId) -> bool {
        server != self.context.me && self.context.net.links().is_reachable(server)
    }
}

/// Returns `false` for a tree that has all files of its system.
fn needs_image(origin: &Origin) -> bool {
    !origin.is_whole || origin.is_partial
}

/// Returns how to fetch each image of a filled-in template, by service. The empty name stands for the space.
fn named_in(template: &ResolvedTemplate) -> BTreeMap<String, InstanceSpec> {
    let spec = |image: String| InstanceSpec {
        pull: template.pull.filter(|pull| *pull == PullPolicy::Never).or(Some(PullPolicy::Missing)),
        registry: template
            .registry
            .clone()
            .filter(|_| registry_of(&image) == registry_of(&template.image)),
        image,
        ..InstanceSpec::default()
    };
    let services =
        template.declared_services().into_iter().map(|(name, one)| (name, spec(one.image)));
    services.chain([(String::new(), spec(template.image.clone()))]).collect()
}

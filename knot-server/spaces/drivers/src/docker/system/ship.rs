//! Passes images from one holder to another, on this engine and between engines.

use futures_util::future::BoxFuture;
use knot_core::agent::system::Origin;
use knot_engine::{
    Cargo, Error, ImageArchive, Images as _, InstanceSpec, Progress, Shipping, SystemSpec,
};
use uuid::Uuid;

use super::hold::{self, with_layers};
use crate::docker::{
    Docker,
    engine::{Client, EngineResult, failure::refusal},
    image::{self, Image},
    shipped,
};

impl Docker {
    async fn find_cargo(&self, client: &Client, image: &Cargo) -> EngineResult<Option<Image>> {
        let (holder, layers) = match image {
            Cargo::Named(name) => return named(client, name).await,
            Cargo::Own { short } => {
                return Ok(client.find_image(&self.own_name(short)).await?.map(Image::new));
            }
            Cargo::Exact { id } => return Ok(client.find_image(id).await?.map(Image::new)),
            Cargo::Held { holder, layers } => (*holder, layers),
        };
        if let Some(held) = with_layers(client, &hold::name(holder), layers).await? {
            return Ok(Some(held));
        }
        // Release 0.2 has held no image. Unlike the origin in a tree, that of a container is beyond the space's reach.
        match self.kept(client, holder).await? {
            Some(kept) => with_layers(client, &kept.origin().image, layers).await,
            None => Ok(None),
        }
    }

    /// Names the image with an id, so that [`Self::find_cargo`] finds it.
    async fn store_as(&self, client: &Client, id: &str, image: &Cargo) -> EngineResult<()> {
        match image {
            Cargo::Named(name) => shipped::note(client, &image::full_name(name), id).await,
            Cargo::Own { short } => self.name_own(client, id, short).await,
            Cargo::Exact { .. } => Ok(()),
            Cargo::Held { holder, layers } => match with_layers(client, id, layers).await? {
                Some(image) => hold::hold(client, &image.id, *holder).await.map(drop),
                None => {
                    client.remove_unnamed(id).await;
                    Err(refusal("it has other layers than the system's image"))
                }
            },
        }
    }
}

async fn named(client: &Client, name: &str) -> EngineResult<Option<Image>> {
    let full = image::full_name(name);
    if let Some(image) = client.find_image(&full).await? {
        return Ok(Some(Image::new(image)));
    }
    match shipped::find(client, &full).await?.map(Image::new) {
        None => Ok(shipped::below_system(client, name).await?.map(Image::new)),
        found => Ok(found),
    }
}

impl Shipping for Docker {
    fn architecture(&self) -> BoxFuture<'_, Result<Option<String>, Error>> {
        Box::pin(
            self.ask("describe itself", |client| async move { Ok(client.about.platform.clone()) }),
        )
    }

    fn origin(&self, holder: Uuid) -> BoxFuture<'_, Result<Option<Origin>, Error>> {
        Box::pin(self.ask("examine the system", move |client| async move {
            self.origin_of(&client, holder).await
        }))
    }

    fn has<'a>(&'a self, image: &'a Cargo) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.ask("look for an image", move |client| async move {
            Ok(self.find_cargo(&client, image).await?.is_some())
        }))
    }

    fn id_and_size<'a>(
        &'a self,
        image: &'a Cargo,
    ) -> BoxFuture<'a, Result<Option<(String, u64)>, Error>> {
        Box::pin(self.ask("look for an image", move |client| async move {
            let Some(image) = self.find_cargo(&client, image).await? else { return Ok(None) };
            let size = client.image(&image.id).await?.size.unwrap_or(0);
            Ok(Some((image.id, u64::try_from(size).unwrap_or(0))))
        }))
    }

    fn alias<'a>(
        &'a self,
        image: &'a Cargo,
        into: &'a Cargo,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.ask("name an image", move |client| async move {
            let Some(image) = self.find_cargo(&client, image).await? else { return Ok(false) };
            self.store_as(&client, &image.id, into).await.map(|()| true)
        }))
    }

    fn share<'a>(&'a self, image: &'a Cargo, holder: Uuid) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.ask("keep the system's image", move |client| async move {
            let Some(image) = self.find_cargo(&client, image).await? else { return Ok(false) };
            hold::hold(&client, &image.id, holder).await.map(|_| true)
        }))
    }

    fn fetch_base<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        system: &'a SystemSpec,
        origin: &'a Origin,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let failed = self.failed("keep the system's image");
            let client = self.client().await.map_err(failed)?;
            let found = match named(&client, &spec.image).await.map_err(failed)? {
                Some(current) if hold::layers(&current) == origin.layers => Some(current),
                _ => self.earlier_image(&client, spec, system, origin, progress).await?.ok(),
            };
            let Some(image) = found else { return Ok(false) };
            hold::hold(&client, &image.id, system.volume.id).await.map(|_| true).map_err(failed)
        })
    }

    fn export<'a>(
        &'a self,
        image: &'a Cargo,
    ) -> BoxFuture<'a, Result<Option<ImageArchive>, Error>> {
        Box::pin(self.ask("look for an image", move |client| async move {
            Ok(self.find_cargo(&client, image).await?.map(|image| client.export_image(&image.id)))
        }))
    }

    fn import<'a>(
        &'a self,
        image: &'a Cargo,
        archive: ImageArchive,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("load an image", move |client| async move {
            let id = client.load_image(archive).await?;
            self.store_as(&client, &id, image).await
        }))
    }
}

//! Provides for helpers of spaces that cannot start: the user of their image, and a reserve of disk.

use std::collections::HashMap;

use futures_util::future::BoxFuture;
use knot_engine::{
    Error,
    rescue::{ImageUser, Rescue},
};
use uuid::Uuid;

use super::{
    Docker, empty,
    engine::{
        Client, EngineResult, Entry,
        failure::{is_invalid, is_missing},
    },
    image::{self, Image},
    scratch::Scratch,
    survey::Survey,
    system::hold,
    user::UserSpec,
};

/// The volume that all servers of an engine keep as their reserve. Unlike an image, it can be removed on a full disk.
const RESERVE: &str = "knot-reserve";
/// The room that a helper needs in addition to its agent, in bytes.
const MARGIN: usize = 16 << 20;

impl Docker {
    async fn user_of(&self, client: &Client, mut image: Image) -> EngineResult<Option<ImageUser>> {
        if UserSpec::new(&image.user).is_root() {
            "0".clone_into(&mut image.user);
        }
        let mut survey = Survey::new(self, client, &image, Vec::new());
        let user = survey.user().await;
        survey.end().await;
        Ok(user?.map(|user| {
            let listed = Some(user.home).filter(|home| home.len() > 1);
            ImageUser { uid: user.uid, gid: user.gid, home: image.home.or(listed) }
        }))
    }

    async fn fill_reserve(&self, client: &Client) -> EngineResult<()> {
        let image = empty::ensure(client).await?;
        client.create_volume(RESERVE.to_owned(), HashMap::new()).await?;
        let scratch = self.scratch(client, &image, &[RESERVE.to_owned()]).await?;
        // A file system could compress zeros to nothing.
        let agent = self.agent_for(client);
        let content = agent.repeat(1 + MARGIN.div_ceil(agent.len().max(1)));
        let content = content.get(..agent.len() + MARGIN).unwrap_or(&content);
        let file = [Entry::file("reserve", 0o600, content)];
        let filled = client.unpack(&scratch.name, &Scratch::path_of(RESERVE), &file).await;
        scratch.remove(client).await;
        filled
    }
}

impl Rescue for Docker {
    fn empty_image(&self) -> &'static str {
        empty::NAME
    }

    fn image_user<'a>(
        &'a self,
        system: Option<Uuid>,
        image: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<ImageUser>, Error>> {
        Box::pin(self.ask("look for the image's user", move |client| async move {
            if let Some(system) = system
                && let Some(origin) = self.origin_of(&client, system).await?
                && let Some(base) = hold::find(&client, system, &origin).await?
            {
                return self.user_of(&client, base).await;
            }
            let Some(name) = image else { return Ok(None) };
            match image::inspect(&client, &image::full_name(name)).await {
                Err(failure) if is_missing(&failure) || is_invalid(&failure) => Ok(None),
                found => self.user_of(&client, found?).await,
            }
        }))
    }

    fn keep_reserve(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.ask("keep a reserve of disk", move |client| async move {
            if client.volume(RESERVE).await?.is_some() {
                return Ok(());
            }
            let filled = self.fill_reserve(&client).await;
            if filled.is_err() {
                client.remove_volume(RESERVE).await?;
            }
            filled
        }))
    }

    fn release_reserve(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.ask("free the reserve of disk", |client| async move {
            client.remove_volume(RESERVE).await
        }))
    }
}

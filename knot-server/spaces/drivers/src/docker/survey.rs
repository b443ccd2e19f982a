//! Reads the files of an image and of volumes before their container exists. Afterwards, the engine has
//! mixed them with the mount points that it creates.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::{
    Docker,
    engine::{Client, EngineResult, Kind, Skeleton},
    image::Image,
    scratch::Scratch,
    user::{User, UserSpec},
};

/// Maximum number of answers of each type to remember.
const MAX_REMEMBERED: usize = 1_024;

/// Answers about images, by the image's id and a path. The files of an image never change.
#[derive(Default)]
pub(super) struct Remembered {
    users: Answers<Option<User>>,
    kinds: Answers<Kind>,
    skeletons: Answers<Option<Skeleton>>,
}

struct Answers<T>(Mutex<HashMap<(String, String), T>>);

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Answers<T> {
    fn get(&self, image: &Image, key: &str) -> Option<T> {
        self.0.lock().get(&(image.id.clone(), key.to_owned())).cloned()
    }

    fn insert(&self, image: &Image, key: &str, answer: T) -> T {
        let mut all = self.0.lock();
        if all.len() >= MAX_REMEMBERED {
            all.clear();
        }
        all.insert((image.id.clone(), key.to_owned()), answer.clone());
        answer
    }
}

/// A path that can be read.
#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    /// An absolute path in the image.
    Image(&'a str),
    /// The engine's name of a volume, and a path in it that is empty or begins with `/`.
    Volume(&'a str, &'a str),
}

/// Access to an image and to volumes. It creates a scratch container for the first answer that the driver
/// does not remember.
pub(super) struct Survey<'a> {
    driver: &'a Docker,
    client: &'a Client,
    image: &'a Image,
    volumes: Vec<String>,
    scratch: Option<Scratch>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(
        driver: &'a Docker,
        client: &'a Client,
        image: &'a Image,
        volumes: Vec<String>,
    ) -> Self {
        Self { driver, client, image, volumes, scratch: None }
    }

    /// Returns the image's user; `None` if the image does not know the name.
    pub(super) async fn user(&mut self) -> EngineResult<Option<User>> {
        let (known, image) = (&self.driver.remembered.users, self.image);
        if let Some(user) = known.get(image, &image.user) {
            return Ok(user);
        }
        let (spec, container) = (UserSpec::new(&image.user), self.container().await?);
        let passwd = self.client.text(&container, "/etc/passwd").await?;
        let groups = match spec.names_group() {
            true => self.client.text(&container, "/etc/group").await?,
            false => String::new(),
        };
        Ok(known.insert(image, &image.user, spec.resolve(&passwd, &groups)))
    }

    pub(super) async fn kind(&mut self, place: Place<'_>) -> EngineResult<Kind> {
        let known = &self.driver.remembered.kinds;
        if let Some(kind) = self.recall(known, place) {
            return Ok(kind);
        }
        let container = self.container().await?;
        let kind = self.client.kind(&container, &place.path()).await?;
        Ok(self.remember(known, place, kind))
    }

    pub(super) async fn skeleton(&mut self, place: Place<'_>) -> EngineResult<Option<Skeleton>> {
        let known = &self.driver.remembered.skeletons;
        if let Some(skeleton) = self.recall(known, place) {
            return Ok(skeleton);
        }
        let container = self.container().await?;
        let skeleton = self.client.skeleton(&container, &place.path()).await?;
        Ok(self.remember(known, place, skeleton))
    }

    /// Removes the scratch container, if there is one.
    pub(super) async fn end(self) {
        if let Some(scratch) = self.scratch {
            scratch.remove(self.client).await;
        }
    }

    fn recall<T: Clone>(&self, known: &Answers<T>, place: Place<'_>) -> Option<T> {
        let Place::Image(path) = place else { return None };
        known.get(self.image, path)
    }

    fn remember<T: Clone>(&self, known: &Answers<T>, place: Place<'_>, answer: T) -> T {
        let Place::Image(path) = place else { return answer };
        known.insert(self.image, path, answer)
    }

    async fn container(&mut self) -> EngineResult<String> {
        if let Some(scratch) = &self.scratch {
            return Ok(scratch.name.clone());
        }
        let scratch = self.driver.scratch(self.client, &self.image.id, &self.volumes).await?;
        Ok(self.scratch.insert(scratch).name.clone())
    }
}

impl Place<'_> {
    /// Returns the path in the scratch container.
    fn path(self) -> String {
        match self {
            Self::Image(path) => path.to_owned(),
            Self::Volume(volume, path) => Scratch::path_of(volume) + path,
        }
    }
}

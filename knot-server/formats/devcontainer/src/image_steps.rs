//! The order in which the image of a container comes about, if services use each other's builds.

use crate::{
    image::ImageName,
    project::{Base, Project},
    report::{Error, quote},
};

/// One image to pull or to build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageStep {
    /// The service that describes the image; empty for the space's own. That service need not run.
    pub service: String,
    /// The image of a registry, or the build.
    pub base: Base,
    /// That image, or the images of that build. A placeholder comes with the service of an earlier step.
    pub images: Vec<(ImageName, Option<String>)>,
    /// `false` under `pull_policy: never`.
    pub may_pull: bool,
}

impl Project {
    /// Returns the steps whose last one gives the image of a service. An empty name stands for the space.
    ///
    /// # Errors
    /// A needed build is invalid, or needs its own result.
    pub fn image_steps(&self, service: &str) -> Result<Vec<ImageStep>, Error> {
        let base = if service.is_empty() { self.base.as_ref() } else { self.services.get(service) };
        let mut steps = Vec::new();
        match base {
            Some(base @ Base::Image(image)) => match self.builder_of(image) {
                Some(builder) => self.add_build(&builder, &[], &mut steps)?,
                None => steps.push(ImageStep {
                    service: service.to_owned(),
                    base: base.clone(),
                    images: vec![(image.clone(), None)],
                    may_pull: self.pulled.as_ref().is_none_or(|all| all.contains(image)),
                }),
            },
            Some(Base::Build(_)) => self.add_build(service, &[], &mut steps)?,
            None => {}
        }
        Ok(steps)
    }

    fn builder_of(&self, image: &ImageName) -> Option<String> {
        let service = self.dockerfiles.builders.get(image)?;
        let is_space = self.stored.main.as_ref().is_some_and(|main| main.name == *service);
        Some(if is_space { String::new() } else { service.clone() })
    }

    /// Adds the build of a service after those that it needs. The `waiting` services need this build.
    fn add_build(
        &self,
        service: &str,
        waiting: &[&str],
        steps: &mut Vec<ImageStep>,
    ) -> Result<(), Error> {
        if steps.iter().any(|step| step.service == service) {
            return Ok(());
        }
        let Some(file) = self.dockerfile(Some(service).filter(|name| !name.is_empty())) else {
            let why =
                format!("cannot build the service {}: too many builds; use fewer", quote(service));
            let failure = self.dockerfiles.failures.get(service).cloned();
            return Err(failure.unwrap_or_else(|| Error::new(&self.stored.path, &why)));
        };
        if waiting.contains(&service) {
            let why =
                "the build needs its own result; correct FROM, --from or the `image` of a service";
            return Err(Error::new(&file.build.source, why));
        }
        let mut waiting = waiting.to_vec();
        waiting.push(service);
        let mut images = Vec::new();
        for image in &file.build.images {
            let builder = self.builder_of(image);
            if let Some(builder) = &builder {
                self.add_build(builder, &waiting, steps)?;
            }
            images.push((image.clone(), builder));
        }
        let (service, base) = (service.to_owned(), Base::Build(file.build.clone()));
        steps.push(ImageStep { service, base, images, may_pull: true });
        Ok(())
    }
}

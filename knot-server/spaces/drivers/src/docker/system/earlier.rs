//! Finds the version of an image that a system is based on, after its tag has moved.

use knot_core::agent::system::Origin;
use knot_engine::{Error, InstanceSpec, Progress, SystemSpec};

use super::{
    base::MAX_DIGESTS,
    hold::{self, is_hash, with_layers},
};
use crate::docker::{
    Docker,
    engine::{
        Client, STALL_TIMEOUT,
        failure::{is_timeout, registry_lacks_image},
    },
    image::{self, Image},
};

const FETCH: &str = "fetch the system's image";

impl Docker {
    /// Returns the image of an origin, or why the engine certainly cannot get it. A cause that may pass is an error.
    /// It asks only the repository of the specification, with its login.
    pub(super) async fn earlier_image(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        system: &SystemSpec,
        origin: &Origin,
        progress: &Progress,
    ) -> Result<Result<Image, String>, Error> {
        let (failed, current) =
            (self.failed("look for the system's image"), image::full_name(&spec.image));
        let digests = origin.digests.iter().filter(|digest| is_hash(digest)).take(MAX_DIGESTS);
        let remote =
            Vec::from_iter(digests.map(|digest| format!("{}@{digest}", repository(&current))));
        if let Some(image) = hold::find(client, system.volume.id, origin).await.map_err(failed)? {
            return Ok(Ok(image));
        }
        for name in &remote {
            if let Some(image) = with_layers(client, name, &origin.layers).await.map_err(failed)? {
                return Ok(Ok(image));
            }
        }
        if remote.is_empty() {
            return Ok(Err("no registry is known to have it".to_owned()));
        }
        if !system.may_fetch {
            return Ok(Err("the template has `pull: never`".to_owned()));
        }
        let mut doubt = None;
        for name in &remote {
            progress.line(format!("fetching the system's image {name}"));
            let fetched =
                image::fetch(client, name, spec.registry.as_ref(), STALL_TIMEOUT, progress).await;
            doubt = doubt.or(fetched.err().filter(|failure| !registry_lacks_image(failure)));
            if let Some(image) = with_layers(client, name, &origin.layers).await.map_err(failed)? {
                return Ok(Ok(image));
            }
        }
        match doubt {
            Some(failure) if is_timeout(&failure) => {
                Err(self.flavour.unknown(FETCH, "the registry sent nothing".to_owned()))
            }
            Some(failure) => Err(self.flavour.engine(FETCH, failure)),
            None => Ok(Err("its registry does not have it".to_owned())),
        }
    }
}

/// Returns a full name without its tag and its digest.
fn repository(name: &str) -> &str {
    let name = name.split_once('@').map_or(name, |(name, _)| name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::engine::{Failure, failure::refusal};

    #[test]
    fn a_forged_origin_names_no_other_repository() {
        assert_eq!(repository("host:5000/team/dev:1"), "host:5000/team/dev");
        assert_eq!(repository("host:5000/dev@sha256:12"), "host:5000/dev");
        assert!(is_hash(&format!("sha256:{}", "0a".repeat(32))));
        assert!(!is_hash("0a") && !is_hash("private/image:latest"));
    }

    #[test]
    fn only_the_answer_of_a_registry_proves_an_absence() {
        let answer = |status_code, message: &str| Failure::DockerResponseServerError {
            status_code,
            message: message.to_owned(),
        };
        for (failure, is_absent) in [
            (answer(404, "manifest for dev@sha256:12 not found: manifest unknown"), true),
            (refusal("reading manifest sha256:12 in host/dev: manifest unknown"), true),
            (answer(404, "pull access denied for dev, repository does not exist"), false),
            (answer(500, "unauthorized: authentication required"), false),
            (answer(500, "dial tcp 127.0.0.1:5000: connect: connection refused"), false),
            (answer(429, "toomanyrequests"), false),
            (refusal("received unexpected HTTP status: 503 Service Unavailable"), false),
            (Failure::RequestTimeoutError, false),
        ] {
            assert_eq!(registry_lacks_image(&failure), is_absent, "{failure}");
        }
    }
}

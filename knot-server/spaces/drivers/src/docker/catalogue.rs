//! Inspects and lists the images of an engine.
//!
//! Podman reads all its images to describe one, and fails if another one is removed meanwhile. So the driver asks again.

use std::time::Duration;

use bollard::{
    models::{ImageInspect, ImageSummary},
    query_parameters::ListImagesOptions,
};

use super::{
    RESPONSE_TIMEOUT,
    failure::{is_status, with_timeout},
    flavour::{Client, Flavour},
    protocol::EngineResult,
};

/// How often to ask Podman again.
const MAX_RETRIES: u32 = 6;
/// The pause before the first retry. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(25);

/// Returns an image by its name or id. A missing one is a failure with the status 404.
pub(super) async fn image(client: &Client, name: &str) -> EngineResult<ImageInspect> {
    read(client.flavour, || client.api.inspect_image(name)).await
}

/// Returns all images.
pub(super) async fn images(client: &Client) -> EngineResult<Vec<ImageSummary>> {
    read(client.flavour, || client.api.list_images(None::<ListImagesOptions>)).await
}

async fn read<T, F>(flavour: Flavour, request: impl Fn() -> F) -> EngineResult<T>
where
    F: Future<Output = EngineResult<T>>,
{
    for retry in 0..MAX_RETRIES {
        match with_timeout(RESPONSE_TIMEOUT, request()).await {
            Err(failure) if flavour == Flavour::Podman && is_status(&failure, 500) => {}
            answered => return answered,
        }
        tokio::time::sleep(FIRST_PAUSE * (1 << retry)).await;
    }
    with_timeout(RESPONSE_TIMEOUT, request()).await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bollard::errors::Error as Failure;

    use super::*;

    /// Returns whether reading succeeds, and the number of requests, if the first ones fail with a status.
    async fn outcome(flavour: Flavour, failures: u32, status_code: u16) -> (bool, u32) {
        let requests = Cell::new(0);
        let request = || async {
            let message = "locating image with ID \"13590e66\": image not known".to_owned();
            match requests.replace(requests.get() + 1) < failures {
                true => Err(Failure::DockerResponseServerError { status_code, message }),
                false => Ok(()),
            }
        };
        (read(flavour, request).await.is_ok(), requests.get())
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_internal_error_of_podman_is_retried() {
        assert_eq!(outcome(Flavour::Podman, 2, 500).await, (true, 3));
        assert_eq!(outcome(Flavour::Podman, 99, 500).await, (false, MAX_RETRIES + 1));
        assert_eq!(outcome(Flavour::Podman, 1, 404).await, (false, 1));
        assert_eq!(outcome(Flavour::Docker, 1, 500).await, (false, 1));
    }
}

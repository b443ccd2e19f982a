//! Images of templates that came from another server, because this engine could not fetch them.
//!
//! Such an image has a tag of knot, not its own name. So it serves only until the name can be fetched, or is built here.

use super::{
    engine::{Client, EngineResult},
    image::Image,
    pulled::tag,
};

const REPOSITORY: &str = "localhost/knot/shipped";

/// Returns the image that stands in for a full name.
pub(super) async fn find(client: &Client, name: &str) -> EngineResult<Option<Image>> {
    Ok(client.find_image(&format!("{REPOSITORY}:{}", tag(name))).await?.map(Image::new))
}

pub(super) async fn note(client: &Client, name: &str, id: &str) -> EngineResult<()> {
    client.tag(id, REPOSITORY, &tag(name)).await
}

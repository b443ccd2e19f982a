//! Gives a start the images that keepers hold, this server among them.

use knot_core::id::ServerId;
use knot_engine::Cargo;
use knot_facts::{
    failure::Failure,
    image_stock::{self, Role},
};

use super::{Supply, holders};

impl Supply<'_> {
    /// Returns the copies of an image on this server and on reachable keepers, the best first.
    pub(super) fn kept(&self, role: Role, key: &str) -> Vec<(ServerId, Cargo)> {
        let (replica, mut copies) = (&self.context.replica, Vec::new());
        for space in holders::ancestors(replica, self.space) {
            for (server, item) in image_stock::all_held(replica, space) {
                let answers = server == self.context.me || self.can_ask(server);
                if item.role == role && item.key == key && answers {
                    copies.push((server, item.on_keeper(space)));
                }
            }
        }
        copies
    }

    /// Uses the best of these copies if it is on this server. Returns whether it has done that.
    pub(super) async fn take_own(
        &self,
        kept: &[(ServerId, Cargo)],
        into: &Cargo,
    ) -> Result<bool, Failure> {
        match kept.first() {
            Some((server, image)) if *server == self.context.me => {
                Ok(self.shipping.alias(image, into).await?)
            }
            _ => Ok(false),
        }
    }
}

//! Recognises the recipes that release 0.2.0 or an earlier one has stored.

use std::collections::BTreeSet;

use crate::{layer::Container, recipe::Recipe};

impl Container {
    /// Returns whether release 0.2.0 or an earlier one has read it.
    pub(crate) fn is_of_earlier_release(&self) -> bool {
        self.network.is_none()
    }
}

impl Recipe {
    /// Returns the names of the Compose file's containers, if release 0.2.0 or an earlier one has read it.
    pub fn earlier_containers(&self) -> BTreeSet<String> {
        let earlier = self.containers().filter(|one| one.is_of_earlier_release());
        earlier.map(|one| one.name.clone()).collect()
    }
}

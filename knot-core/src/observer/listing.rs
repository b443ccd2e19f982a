//! Shows the live entries that one member sends. Those of the previous member stay until the list is complete.

use std::collections::BTreeSet;

use crate::{id::DocId, replica::Replica, sync::observing::Update};

pub(super) struct Listing {
    replica: Replica,
    /// The subjects that the member has sent; `None` once its list is complete.
    listed: Option<BTreeSet<DocId>>,
}

impl Listing {
    pub(super) fn new(replica: Replica) -> Self {
        Self { replica, listed: Some(BTreeSet::new()) }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.listed.is_none()
    }

    pub(super) fn apply(&mut self, update: &Update) {
        let table = self.replica.live_table();
        if let Update::Live { subject, ref owners } = *update {
            if let Some(listed) = &mut self.listed {
                listed.insert(subject);
            }
            let all = table.owners(subject).into_keys().chain(owners.keys().copied());
            table.show(all.map(|owner| (subject, owner, owners.get(&owner).cloned())));
        } else if let Some(listed) =
            self.listed.take_if(|_| matches!(update, Update::LiveListed {}))
        {
            table.remove_where(|subject, _| !listed.contains(&subject));
        }
    }
}

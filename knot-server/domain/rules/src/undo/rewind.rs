//! Returns the documents that users edit to their state at a time.
//!
//! Servers, the cluster's keys, volumes, and the settings of backups, keepers and alarms stay as they are.
//!
//! A restore first merges the later changes too, and the rewind then undoes them with new ones. So an old disk cannot
//! bring them back. Edits of that disk that no backup had are kept; on an undone field, they show as a conflict.

use std::collections::{BTreeMap, BTreeSet};

use knot_backups::volumes::{catalogue, gaps};
use knot_core::{
    clock::Timestamp,
    id::{Author, ChangeHash, DocId, Id},
    model::{
        Authority, DefaultLimits, Group, HostPolicy, Provider, Role, Secret, Space, Template,
        Token, User, Variable, Volume,
    },
    replica::{Batch, Doc, HistoryError, Replica, difference},
    schema::{Entity, Fields},
    secrets::Keyring,
    with_causes,
};
use knot_server_state::auth::roles::{BUILT_IN, built_in_document};
use uuid::Uuid;

use super::{
    Extent, Outcome, Rewound, Successors,
    fields::field_of,
    undelete::{Plan, Undeletable, UndeleteError},
    writes,
};

/// The options of [`rewind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RewindOptions {
    /// Whether to only report the result, and change nothing.
    pub dry_run: bool,
    /// Whether to delete the documents that were created after the time.
    pub delete_newer: bool,
}

/// Reverts all changes after `time`, and undeletes what was deleted since. It can be repeated.
///
/// `heads` are the heads of documents at that time. For all other documents, the times of their changes
/// decide. The report names the documents that could not be read or written.
///
/// Later changes are undone by new ones, so an old disk that turns up cannot bring them back. Its
/// edits that no backup had are kept, and conflict with an undone field.
pub async fn rewind(
    keyring: &Keyring,
    time: Timestamp,
    heads: &BTreeMap<DocId, Vec<ChangeHash>>,
    options: RewindOptions,
) -> Rewound {
    let replica = keyring.replica();
    let (successors, report) = (Successors::read(replica), Rewound::new(time, options.dry_run));
    let (author, newer) = (Author::Server(replica.me()), BTreeSet::new());
    let mut rewind =
        Rewind { keyring, replica, author, time, heads, options, successors, newer, report };
    rewind.undelete_all().await;
    rewind.revert_all().await;
    rewind.settle_all_newer().await;
    rewind.list_backups();
    rewind.report
}

struct Rewind<'a> {
    keyring: &'a Keyring,
    replica: &'a Replica,
    author: Author,
    time: Timestamp,
    heads: &'a BTreeMap<DocId, Vec<ChangeHash>>,
    options: RewindOptions,
    successors: Successors,
    /// The documents that did not exist at the time.
    newer: BTreeSet<Uuid>,
    report: Rewound,
}

impl Rewind<'_> {
    async fn undelete_all(&mut self) {
        // Spaces come last, because they need their owners and templates.
        self.undelete::<User>().await;
        self.undelete::<Template>().await;
        self.undelete::<Variable>().await;
        self.undelete::<Space>().await;
        self.leave_deleted::<Group>().await;
        self.leave_deleted::<Role>().await;
        self.leave_deleted::<Provider>().await;
        self.leave_deleted::<Authority>().await;
        self.leave_deleted::<Token>().await;
        self.leave_deleted::<Secret>().await;
        let mut batch = Batch::new(self.author);
        self.successors.redirect(self.replica, &mut batch);
        if !self.options.dry_run
            && let Err(error) = self.replica.commit_large(batch).await
        {
            self.report.add(Outcome::Failed, &with_causes(&error));
        }
    }

    async fn revert_all(&mut self) {
        self.revert::<Template>(|_| true).await;
        self.revert::<Variable>(|_| true).await;
        self.revert::<Space>(|_| true).await;
        self.revert::<User>(|_| true).await;
        self.revert::<Secret>(|_| true).await;
        // A provider does not send a group's members again.
        self.revert::<Group>(|group| group.provider.is_none()).await;
        self.revert::<Role>(|role| {
            BUILT_IN.iter().all(|one| built_in_document(one.name) != Some(role.id()))
        })
        .await;
        self.revert::<DefaultLimits>(|_| true).await;
        self.revert::<HostPolicy>(|_| true).await;
        self.find_newer::<Token>().await;
        self.find_newer::<Authority>().await;
        self.find_newer::<Provider>().await;
    }

    async fn settle_all_newer(&mut self) {
        let mut spaces = self.replica.list::<Space>();
        spaces.retain(|space| !self.newer.contains(&space.id().uuid()));
        let of_spaces =
            spaces.iter().flat_map(|space| [space.owner().uuid(), space.template.uuid()]);
        let mut volumes = self.replica.list::<Volume>();
        volumes.retain(|volume| volume.space.uuid().is_nil());
        let mut needed: BTreeSet<_> =
            of_spaces.chain(volumes.iter().map(|volume| volume.owner.uuid())).collect();
        let mut users = self.replica.list::<User>();
        users.retain(|user| {
            !self.newer.contains(&user.id().uuid()) || needed.contains(&user.id().uuid())
        });
        needed.extend(users.iter().filter_map(|user| Some(user.provider?.uuid())));
        self.settle_newer::<Space>(&needed).await;
        self.settle_newer::<Template>(&needed).await;
        self.settle_newer::<Variable>(&needed).await;
        self.settle_newer::<Token>(&needed).await;
        self.settle_newer::<Secret>(&needed).await;
        self.settle_newer::<User>(&needed).await;
        self.settle_newer::<Group>(&needed).await;
        self.settle_newer::<Role>(&needed).await;
        self.settle_newer::<Authority>(&needed).await;
        self.settle_newer::<Provider>(&needed).await;
    }

    async fn undelete<E: Undeletable>(&mut self) {
        for (old, then) in self.deleted_since::<E>(Outcome::Failed).await {
            // The document may have been undeleted since, and even deleted again.
            let last = match self.replica.last_state(self.successors.latest(old.id())) {
                Ok(Some(last)) => last,
                Ok(None) => continue,
                Err(why) => {
                    self.note(Outcome::Failed, old.id(), &format!("deleted, and {why}"));
                    continue;
                }
            };
            let mut fields = self.successors.follow(last.fields());
            if last.id() == old.id() {
                fields.extend(writes(E::KIND, &fields, &then, Extent::Cluster));
            }
            match self.copy(&last, fields).await {
                Ok(notes) => self.note(Outcome::Undeleted, old.id(), &notes.join(" ")),
                Err(error) => self.note(Outcome::Failed, old.id(), &with_causes(&error)),
            }
        }
    }

    async fn copy<E: Undeletable>(
        &mut self,
        old: &Doc<E>,
        fields: Fields,
    ) -> Result<Vec<String>, UndeleteError> {
        let plan = Plan::new(self.keyring, old, fields).await?;
        if !self.options.dry_run {
            let mut batch = Batch::new(self.author);
            plan.write(self.replica, &self.successors, &mut batch).await?;
            self.replica.commit_large(batch).await?;
        }
        self.successors.add(old.id(), plan.id);
        Ok(plan.notes)
    }

    async fn leave_deleted<E: Entity>(&mut self) {
        for (old, _) in self.deleted_since::<E>(Outcome::Withheld).await {
            self.note(Outcome::Withheld, old.id(), "deleted");
        }
    }

    /// Returns the deleted documents that existed at the time, with their fields then. Those whose
    /// content is gone get the outcome `if_purged`.
    async fn deleted_since<E: Entity>(&mut self, if_purged: Outcome) -> Vec<(Doc<E>, Fields)> {
        let mut found = Vec::new();
        for tombstone in self.replica.tombstones(E::KIND) {
            let id = Id::<E>::from_uuid(tombstone.doc.uuid);
            match self.replica.deleted(id) {
                _ if tombstone.deleted_at <= self.time => {}
                None => {
                    self.note(if_purged, id, "deleted, and this server does not have its content")
                }
                Some(old) => {
                    let then = self.then(&old).await.filter(|then| !then.is_empty());
                    found.extend(then.map(|then| (old, then)));
                }
            }
        }
        found
    }

    async fn revert<E: Entity>(&mut self, applies: fn(&Doc<E>) -> bool) {
        // These settings always exist: without a document, they are empty.
        let always_exists = [DefaultLimits::KIND, HostPolicy::KIND].contains(&E::KIND);
        for doc in self.replica.list::<E>() {
            if applies(&doc)
                && let Some(then) = self.then(&doc).await
            {
                if always_exists || !then.is_empty() {
                    self.revert_one(&doc, then).await;
                } else if doc.predecessor().is_none() {
                    self.newer.insert(doc.id().uuid());
                }
            }
        }
    }

    async fn revert_one<E: Entity>(&mut self, doc: &Doc<E>, then: Fields) {
        let now = self.successors.follow(doc.fields());
        let written = writes(E::KIND, &now, &then, Extent::Cluster);
        let mut withheld = difference(&now, &then);
        withheld.retain(|key, value| written.get(key) != Some(value) && !is_internal(key));
        if !withheld.is_empty() {
            self.note(Outcome::Withheld, doc.id(), &field_names(&withheld));
        }
        if written.is_empty() {
            return;
        }
        let writes = move |now: &_| writes(E::KIND, now, &then, Extent::Cluster);
        if !self.options.dry_run
            && let Err(error) = self.replica.put_fields(doc.id().into(), self.author, writes).await
        {
            return self.note(Outcome::Failed, doc.id(), &with_causes(&error));
        }
        self.note(Outcome::Reverted, doc.id(), &field_names(&written));
    }

    async fn find_newer<E: Entity>(&mut self) {
        for doc in self.replica.list::<E>() {
            if self.then(&doc).await.is_some_and(|then| then.is_empty()) {
                self.newer.insert(doc.id().uuid());
            }
        }
    }

    /// Lists or deletes the newer documents of a type.
    async fn settle_newer<E: Entity>(&mut self, needed: &BTreeSet<Uuid>) {
        let mut ids: Vec<_> = self.replica.list::<E>().iter().map(Doc::id).collect();
        ids.retain(|id| self.newer.contains(&id.uuid()));
        for id in ids {
            if !self.options.delete_newer {
                self.note(Outcome::Newer, id, "");
            } else if needed.contains(&id.uuid()) {
                self.note(Outcome::Newer, id, "a remaining space, volume or user needs it");
            } else if !self.options.dry_run
                && let Err(error) = self.replica.delete(id, self.author).await
            {
                self.note(Outcome::Failed, id, &with_causes(&error));
            } else {
                self.note(Outcome::Deleted, id, "");
            }
        }
    }

    fn list_backups(&mut self) {
        for space in self.replica.list::<Space>() {
            let mut snapshots = catalogue::of_space(self.replica, space.id()).into_iter();
            if let Some(last) = snapshots.find(|one| one.time <= self.time && gaps::is_useful(one))
            {
                self.note(
                    Outcome::Files,
                    space.id(),
                    &format!("{:.8} of {}", last.reference.id, last.time),
                );
            }
        }
    }

    /// Returns the fields of a document at the time, which are empty if it did not exist. Reports a
    /// failure, and then returns `None`.
    async fn then<E: Entity>(&mut self, doc: &Doc<E>) -> Option<Fields> {
        let read = self.read(doc).await;
        let fields = read
            .map_err(|error| self.note(Outcome::Failed, doc.id(), &with_causes(&error)))
            .ok()?;
        Some(self.successors.follow(&fields))
    }

    async fn read<E: Entity>(&self, doc: &Doc<E>) -> Result<Fields, HistoryError> {
        let heads = match self.heads.get(&doc.id().into()).filter(|heads| !heads.is_empty()) {
            Some(heads) => heads.clone(),
            None => self.replica.history(doc.id()).await?.heads_at(self.time),
        };
        if heads.is_empty() || heads.contains(&ChangeHash::TOMBSTONE) {
            Ok(Fields::new())
        } else if doc.heads().iter().all(|head| heads.contains(head)) {
            Ok(doc.fields().clone())
        } else {
            Ok(self.replica.view_at(doc.id().into(), &heads).await?.fields)
        }
    }

    fn note<E: Entity>(&mut self, outcome: Outcome, id: Id<E>, detail: &str) {
        let doc = DocId::from(id);
        let name = self.replica.name_of(doc).map(|name| format!(" `{name}`")).unwrap_or_default();
        self.report.add(outcome, format!("{doc}{name}  {detail}").trim_end());
    }
}

/// Returns whether a key changes in everyday use, without users choosing its value.
fn is_internal(key: &str) -> bool {
    matches!(
        field_of(key),
        "backup_request"
            | "checked_shares"
            | "desired_after"
            | "empty_after"
            | "ended_sessions"
            | "former_names"
            | "former_owners"
            | "is_returning"
            | "port_services"
            | "provider_sign_in"
            | "rebuild"
            | "rebuilt"
            | "recoveries"
            | "restart"
            | "restore_term"
            | "restores"
            | "service_restarts"
            | "settled_copies"
            | "share_numbers"
            | "template_heads"
            | "undo_request"
            | "variables_seen"
            | "volume_restores"
    )
}

fn field_names(fields: &Fields) -> String {
    let names: BTreeSet<_> = fields.keys().map(|key| field_of(key)).collect();
    Vec::from_iter(names).join(", ")
}

//! Caches the validation of each template's current state, so that lists need not repeat it. If a
//! merge is invalid, a background task finds the revision that spaces use instead.

use std::{collections::BTreeMap, sync::Arc};

use knot_core::{
    id::ChangeHash,
    model::Template,
    replica::{Changed, Doc, Replica},
    schema::Entity as _,
};
use knot_facts::current;
use knot_templates::{rules::Violation, validity};
use parking_lot::Mutex;
use tokio::{sync::watch, task::AbortHandle};
use uuid::Uuid;

type Cache = Arc<Mutex<BTreeMap<Uuid, Arc<Validation>>>>;

/// The validation of one template, for these heads.
#[derive(Debug, Default)]
pub struct Validation {
    heads: Vec<ChangeHash>,
    /// The config hash of the revision that spaces use; `None` if there is none, or if it is not
    /// known yet.
    pub config_hash: Option<String>,
    /// The rules that the merged state violates.
    pub violations: Vec<Violation>,
    /// The revision that spaces use instead of an invalid merge; `None` if there is none, or if it
    /// is not known yet.
    pub fallback: Option<ChangeHash>,
}

/// The validations of all templates. A background task updates them until this is dropped.
#[derive(Debug)]
pub struct ValidationCache {
    cache: Cache,
    validated: watch::Receiver<u64>,
    follower: AbortHandle,
}

impl ValidationCache {
    /// Follows the templates of a replica. Must be called within a tokio runtime.
    pub(crate) fn start(replica: Replica) -> Self {
        let cache = Cache::default();
        let (counter, validated) = watch::channel(0);
        let follower = tokio::spawn(follow(replica, Arc::clone(&cache), counter)).abort_handle();
        Self { cache, validated, follower }
    }

    /// Returns a counter that changes whenever the fallback for an invalid merge was found.
    pub fn validated(&self) -> watch::Receiver<u64> {
        self.validated.clone()
    }

    /// Returns the validation of a template's current state.
    pub fn of(&self, doc: &Doc<Template>) -> Arc<Validation> {
        let mut cache = self.cache.lock();
        if let Some(validation) = cache.get(&doc.id().uuid())
            && validation.heads == doc.heads()
        {
            return Arc::clone(validation);
        }
        let validation = Arc::new(validate(doc));
        cache.insert(doc.id().uuid(), Arc::clone(&validation));
        validation
    }
}

impl Drop for ValidationCache {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

fn validate(doc: &Doc<Template>) -> Validation {
    let violations = validity::violations(doc);
    let config_hash = violations.is_empty().then(|| doc.config_hash());
    Validation { heads: doc.heads().to_vec(), config_hash, violations, fallback: None }
}

async fn follow(replica: Replica, cache: Cache, counter: watch::Sender<u64>) {
    let mut changes = replica.watch(&[Template::KIND]);
    for doc in replica.list::<Template>() {
        find_fallback(&replica, &cache, &counter, &doc).await;
    }
    loop {
        if let Changed::Document(id) = changes.next().await {
            match replica.get::<Template>(knot_core::id::Id::from_uuid(id.uuid)) {
                Some(doc) => find_fallback(&replica, &cache, &counter, &doc).await,
                None => drop(cache.lock().remove(&id.uuid)),
            }
        }
    }
}

/// Validates a template, and finds the fallback if the merge is invalid.
async fn find_fallback(
    replica: &Replica,
    cache: &Cache,
    counter: &watch::Sender<u64>,
    doc: &Doc<Template>,
) {
    let mut validation = validate(doc);
    if validation.violations.is_empty() {
        return;
    }
    match current::current(replica, doc).await {
        Ok(current) => {
            validation.config_hash = Some(current.template.config_hash());
            validation.fallback = current.invalid.map(|invalid| invalid.fallback);
        }
        Err(error) => {
            tracing::warn!(template = %doc.id(), %error, "template has no valid revision")
        }
    }
    cache.lock().insert(doc.id().uuid(), Arc::new(validation));
    counter.send_modify(|number| *number += 1);
}

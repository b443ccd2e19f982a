//! A replica that runs one version. Stories use it without its type, so they are compiled only once.

use std::marker::PhantomData;

use knot_core::{
    id::{Author, ChangeHash, DocId},
    interchange,
    prelude::*,
    replica::Replica,
    schema::{Edit, Editable, MergeRule, Portable, Schema, Unstorable},
};
use serde::Serialize;
use serde_json::{Value, to_value};
use uuid::Uuid;

use super::changes::{Change, Op};
use crate::library::fixture::replica;

pub(super) const AUTHOR: Author = Author::User(Uuid::nil());
const KEY: &str = "main";

pub(super) trait Version: Editable + Portable + Serialize {
    fn apply(&mut self, change: Change);
    /// Writes this result of a change with the setters of `Edit`.
    fn store(self, change: Change, edit: &mut Edit<'_, Self>) -> Result<(), Unstorable>;
}

/// A method that takes a closure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Way {
    Edit,
    Upsert,
    UpsertLarge,
    IfUnchanged,
    Batch,
    Resolve,
    Seed,
}

impl Way {
    /// The methods that change an existing document.
    pub(super) const ALL: &[Self] = &[
        Self::Edit,
        Self::Upsert,
        Self::UpsertLarge,
        Self::IfUnchanged,
        Self::Batch,
        Self::Resolve,
    ];
}

pub(super) trait Program {
    fn replica(&self) -> &Replica;
    fn rules(&self) -> Vec<(&'static str, MergeRule)>;
    fn heads(&self) -> (DocId, Vec<ChangeHash>);
    fn read(&self) -> Value;
    /// Returns the result of a change on a copy of the plain struct.
    fn preview(&self, change: Change) -> Value;
    fn edit(&self, way: Way, change: Change) -> Result<(), Error>;
    /// Inserts a copy of the document on another replica, and returns its value.
    fn insert_copy(&self) -> Result<Value, Error>;
    fn delete(&self);
    fn export(&self) -> Option<Vec<u8>>;
    /// Returns the value of a file, and the outcome of assigning it to the document.
    fn import(&self, file: &[u8]) -> (Value, Result<(), Error>);
}

pub(super) fn start<E: Version>() -> Box<dyn Program> {
    Box::new(Running::<E>(replica(Schema::new().with::<E>()), PhantomData))
}

pub(super) fn wait<T>(future: impl Future<Output = T>) -> T {
    // Without the future's type, tokio's code is compiled only once for each result.
    let future: std::pin::Pin<Box<dyn Future<Output = T> + '_>> = Box::pin(future);
    tokio::runtime::Handle::current().block_on(future)
}

type Closure<E> = Box<dyn FnOnce(&mut E) + Send>;

struct Running<E>(Replica, PhantomData<E>);

impl<E: Version> Running<E> {
    fn doc(&self) -> Doc<E> {
        self.0.all::<E>().get(KEY).unwrap()
    }

    fn changed(&self, change: Change) -> E {
        let mut copy = (*self.doc()).clone();
        copy.apply(change);
        copy
    }

    async fn write(&self, way: Way, change: Closure<E>) -> Result<(), Error> {
        let all = self.0.all::<E>();
        match way {
            Way::Edit => all.edit(KEY, change).await.map(drop),
            Way::Upsert => all.upsert(KEY, change).await.map(drop),
            Way::UpsertLarge => all.upsert_large(KEY, change).await.map(drop),
            Way::IfUnchanged => all.edit_if_unchanged(&self.doc(), change).await.map(drop),
            Way::Batch => self.0.batch(|batch| batch.edit::<E, ()>(KEY, change)).await.map(drop),
            Way::Resolve => all.resolve_seen(&self.doc(), "title", change).await.map(drop),
            Way::Seed => all.seed(KEY, change).await.map(drop),
        }
    }

    async fn set(&self, change: Change) -> Result<(), Error> {
        let after = self.changed(change);
        let written = self.0.edit(self.doc().id(), AUTHOR, move |edit| {
            after.store(change, edit)?;
            edit.force();
            Ok(())
        });
        written.await.map(drop).map_err(Error::from)
    }
}

impl<E: Version> Program for Running<E> {
    fn replica(&self) -> &Replica {
        &self.0
    }

    fn rules(&self) -> Vec<(&'static str, MergeRule)> {
        E::rules()
    }

    fn heads(&self) -> (DocId, Vec<ChangeHash>) {
        let doc = self.doc();
        (doc.id().into(), doc.heads().to_vec())
    }

    fn read(&self) -> Value {
        to_value(self.doc()).unwrap()
    }

    fn preview(&self, change: Change) -> Value {
        to_value(self.changed(change.meant())).unwrap()
    }

    fn edit(&self, way: Way, change: Change) -> Result<(), Error> {
        match change.op {
            Op::Set | Op::Reset | Op::Revoke | Op::ResetItems => wait(self.set(change)),
            Op::Assign => {
                wait(async { self.0.all::<E>().assign(KEY, self.changed(change)).await.map(drop) })
            }
            _ => wait(self.write(way, Box::new(move |doc: &mut E| doc.apply(change)))),
        }
    }

    fn insert_copy(&self) -> Result<Value, Error> {
        let (other, copy) = (replica(Schema::new().with::<E>()), (*self.doc()).clone());
        let change: Closure<E> = Box::new(move |doc: &mut E| *doc = copy);
        wait(async { other.all::<E>().insert(change).await.map(drop) })?;
        Ok(to_value(other.list::<E>().into_iter().next()).unwrap())
    }

    fn delete(&self) {
        wait(async { self.0.all::<E>().delete(KEY).await.map(drop) }).unwrap();
    }

    fn export(&self) -> Option<Vec<u8>> {
        let file = interchange::export(&self.doc()).ok();
        assert_eq!(self.doc().to_automerge().is_ok(), file.is_some());
        file
    }

    fn import(&self, file: &[u8]) -> (Value, Result<(), Error>) {
        let imported: E = interchange::import(file).expect("a version must import each export");
        let value = to_value(&imported).unwrap();
        (value, wait(self.write(Way::UpsertLarge, Box::new(move |doc: &mut E| *doc = imported))))
    }
}

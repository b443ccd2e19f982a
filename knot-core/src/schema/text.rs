//! Fields with texts that merge by character. `runs.rs` describes how they are stored.

mod cursor;
mod value;

use std::{marker::PhantomData, sync::Arc};

pub use cursor::Cursor;
pub use value::Text;

use super::{
    Changes, Edit, Entity, Fields, MergeRule, Resettable, Shape, Unstorable,
    layout::{Form, Layout, Part},
    runs::{Sequence, Splice, TextEdit, head},
};

/// The descriptor of a field that is declared as [`Text`].
pub struct TextField<E = ()> {
    pub(super) name: &'static str,
    entity: PhantomData<fn() -> E>,
}

impl<E> TextField<E> {
    /// Describes the text `name`.
    pub const fn new(name: &'static str) -> Self {
        Self { name, entity: PhantomData }
    }

    fn change(&self, text: TextEdit, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let reason = "this edit has changed the text already; make all changes in one `update`";
        edit.intents.needs_runs |= text.is_reset && !text.splices.is_empty();
        match text.splices.is_empty() || edit.intents.texts.insert(self.name, text).is_none() {
            true => Ok(()),
            false => Err(Unstorable::new(self.name, reason)),
        }
    }
}

impl<E: Entity> Shape<E> for TextField<E> {
    type Value = Text;
    const RULES: &'static [MergeRule] = &[];

    fn read(&self, fields: &Fields) -> Text {
        Text::stored(Arc::new(Sequence::read(fields, &head(self.name))))
    }

    fn follow(&self, earlier: &Text, _: &Fields, changes: &Changes<'_>) -> Text {
        let head = changes.head(&head(self.name));
        Text::stored(earlier.sequence().follow(changes.document, &head, changes.keys))
    }

    fn write(&self, before: &Text, after: &Text, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let is_reset = after.fills(before);
        let (before, splices) = after.since(before);
        if !splices.is_empty() && before.is_partial {
            let reason = "this version cannot read all of the text; edit it with the later version";
            return Err(Unstorable::new(self.name, reason));
        }
        self.change(TextEdit { before, splices, is_reset }, edit)
    }
}

impl<E: Entity> Resettable<E> for TextField<E> {
    type Value = String;

    fn reset(&self, text: String, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let before = Arc::new(Sequence::read(edit.fields(), &head(self.name)));
        let whole = (before.string() != text).then(|| Splice { range: 0..before.len(), text });
        self.change(TextEdit { before, splices: Vec::from_iter(whole), is_reset: true }, edit)
    }
}

impl<E> Part for TextField<E> {
    fn layout(&self) -> Layout {
        Layout { key: self.name, form: Form::Text }
    }
}

#[cfg(test)]
mod tests;

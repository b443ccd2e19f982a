//! The stored form of texts. Each run of characters is one key, `name@~/<run>`.
//!
//! automerge's own text does not fit the layers of a document: an object lives in one automerge document, so its history
//! could never become cold. Older nodes also reject changes that create objects. So a text consists of scalars, like all other
//! fields. Its order is that of the algorithm Fugue (`order.rs`), and concurrent values of one run are joined (`run.rs`).

mod order;
mod run;
mod segments;
mod sequence;
mod splice;
mod tree;

use std::{collections::BTreeSet, sync::Arc};

pub(crate) use run::join;
#[cfg(feature = "sim")]
pub(crate) use run::presence;
pub(super) use sequence::Sequence;
pub(crate) use splice::{Splice, differences};

pub(crate) use super::item_keys::{TEXT_MARK, is_run};
use super::{Fields, Scalar, Writer, item_keys::is_left_over, value::entries};

/// An edit's changes to one text.
#[derive(Clone, Debug)]
pub(crate) struct TextEdit {
    pub(super) before: Arc<Sequence>,
    /// In their order, with unchanged text between them.
    pub(super) splices: Vec<Splice>,
    /// Whether equal edits on several nodes must count once.
    pub(super) is_reset: bool,
}

impl TextEdit {
    /// Returns the runs that `writer` changes or adds in the text `name`.
    pub(super) fn resolve(
        &self,
        fields: &Fields,
        name: &str,
        is_seed: bool,
        writer: &mut Writer,
    ) -> Fields {
        match is_seed || self.is_reset {
            true => self.write_once(fields, &head(name)),
            false => self.before.write(&head(name), &self.splices, writer),
        }
    }

    /// Returns runs whose ids follow from the new text, so that all nodes add the same ones.
    fn write_once(&self, fields: &Fields, head: &str) -> Fields {
        let texts = Vec::from_iter(self.splices.iter().map(|splice| &splice.text));
        let writers = (0..=fields.len()).map(|number| Writer::derived(&(number, &texts)));
        let is_unused =
            |writer: &Writer| !entries(fields, head).any(|(id, _)| id.starts_with(writer.id()));
        let mut writer = { writers }.find(is_unused).unwrap_or_else(Writer::shared);
        self.before.write(head, &self.splices, &mut writer)
    }

    /// Returns the text that the author of the edit has seen at its end.
    #[cfg(feature = "sim")]
    pub(crate) fn result(&self) -> String {
        let mut text = self.before.string().to_owned();
        self.splices.iter().rev().for_each(|one| text.replace_range(one.range.clone(), &one.text));
        text
    }
}

/// Returns the beginning of the keys of the text `name`, without the `/`.
pub(crate) fn head(name: &str) -> String {
    format!("{name}{TEXT_MARK}")
}

/// Returns the characters of the text `name`.
pub(crate) fn string(fields: &Fields, name: &str) -> String {
    Sequence::read(fields, &head(name)).string().to_owned()
}

/// Returns the keys of a new text.
pub(crate) fn fields_of(name: &str, text: &str) -> Fields {
    let splices = vec![Splice { range: 0..0, text: text.to_owned() }];
    TextEdit { before: Arc::default(), splices, is_reset: true }
        .write_once(&Fields::new(), &head(name))
}

/// Replaces the runs among the `puts` of a revert by an edit of each text.
///
/// A removed character never returns, because a concurrent value of its run would remove it again. So the edit inserts a new
/// one. The texts of an item that returns keep their runs.
pub(crate) fn revert(now: &Fields, then: &Fields, puts: &mut Fields) {
    let stays = |key: &String, _: &mut Scalar| is_run(key) && !is_left_over(now, key);
    let keys = Vec::from_iter(puts.extract_if(.., stays).map(|(key, _)| key));
    let heads = keys.iter().filter_map(|key| Some(key.rsplit_once('/')?.0));
    for head in BTreeSet::from_iter(heads) {
        let before = Arc::new(Sequence::read(now, head));
        let splices = differences(before.string(), Sequence::read(then, head).string());
        puts.extend(TextEdit { before, splices, is_reset: true }.write_once(now, head));
    }
}

/// Returns whether this version can read a run.
pub(super) fn is_readable(value: &Scalar) -> bool {
    run::Run::read(value).is_some()
}

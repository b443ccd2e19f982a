//! The view of a document in memory. Views that are not in use are kept encoded, which takes about a
//! quarter of the memory.

use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
};

use crate::{
    schema::{Scalar, View, unseen},
    wire,
};

/// Larger views stay as they are, because decoding them would take too long.
const MAX_PACKED_KEYS: usize = 256;
/// The same for the size of the values in bytes. Long values take as much memory in either form.
const MAX_PACKED_LEN: usize = 64 << 10;

/// A view that clones share. Dereferencing it decodes a packed view, and keeps the result.
#[derive(Clone, Debug)]
pub(crate) enum SharedView {
    Plain(Arc<View>),
    Packed(Arc<Packed>),
}

/// A view without conflicts or unapplied changes.
#[derive(Debug)]
pub(crate) struct Packed {
    fields: Box<[u8]>,
    decoded: OnceLock<Arc<View>>,
}

impl Packed {
    fn decode(&self) -> Arc<View> {
        // This cannot fail: `packed` has encoded these bytes from the same type.
        let fields = wire::decode(&self.fields).unwrap_or_default();
        Arc::new(View { fields, ..View::default() })
    }
}

impl SharedView {
    /// Returns the same view in its smallest form.
    pub(super) fn packed(self) -> Self {
        let Self::Plain(view) = &self else { return self };
        let has_conflicts = !view.conflicts.is_empty() || unseen::has_any(&view.fields);
        let is_large = view.fields.len() > MAX_PACKED_KEYS || self.exceeds(MAX_PACKED_LEN);
        if is_large || has_conflicts || view.unapplied > 0 {
            return self;
        }
        wire::encode(&view.fields).map_or(self, |fields| {
            // A copy, since shrinking in place would leave a gap next to each view.
            let fields = fields.as_slice().into();
            Self::Packed(Arc::new(Packed { fields, decoded: OnceLock::new() }))
        })
    }

    /// Returns the view, and leaves a packed one as small as it is.
    pub(crate) fn to_arc(&self) -> Arc<View> {
        match self {
            Self::Plain(view) => Arc::clone(view),
            Self::Packed(packed) => {
                packed.decoded.get().cloned().unwrap_or_else(|| packed.decode())
            }
        }
    }

    /// Returns the view, without keeping a second reference to it.
    pub(super) fn into_arc(self) -> Arc<View> {
        self.to_arc()
    }

    /// Returns the view, unless it is packed. Only such a view can have conflicts or unapplied changes.
    pub(super) fn plain(&self) -> Option<&View> {
        match self {
            Self::Plain(view) => Some(view),
            Self::Packed(_) => None,
        }
    }

    /// Returns whether there are held changes that are not applied.
    pub(super) fn is_behind(&self) -> bool {
        self.plain().is_some_and(|view| view.unapplied > 0)
    }

    /// Returns whether the values take more than about `bytes`.
    pub(super) fn exceeds(&self, bytes: usize) -> bool {
        let size = |(key, value): (&String, &Scalar)| match value {
            Scalar::Text(text) => key.len() + text.len(),
            _ => key.len(),
        };
        match self {
            Self::Packed(packed) => packed.fields.len() > bytes,
            Self::Plain(view) => view.fields.iter().map(size).sum::<usize>() > bytes,
        }
    }
}

impl Deref for SharedView {
    type Target = View;

    fn deref(&self) -> &View {
        match self {
            Self::Plain(view) => view,
            Self::Packed(packed) => packed.decoded.get_or_init(|| packed.decode()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn scalar() -> impl Strategy<Value = Scalar> {
        prop_oneof![
            any::<bool>().prop_map(Scalar::Bool),
            any::<i64>().prop_map(Scalar::Int),
            any::<String>().prop_map(Scalar::Text),
        ]
    }

    proptest! {
        #[test]
        fn packing_loses_nothing(
            fields in prop::collection::btree_map(any::<String>(), scalar(), 0..6),
            has_conflict: bool,
            unapplied in 0..2_usize,
        ) {
            let conflicts = has_conflict.then(|| ("key".to_owned(), Vec::new()));
            let view = View { fields, conflicts: conflicts.into_iter().collect(), unapplied };
            let shared = SharedView::Plain(Arc::new(view.clone())).packed();
            prop_assert_eq!(shared.plain().is_some(), has_conflict || unapplied > 0);
            prop_assert_eq!(&*shared.to_arc(), &view);
            prop_assert_eq!(&*shared, &view);
        }
    }
}

//! The rules for administering the cluster through the API: its servers, and where its messages go.

pub(crate) mod channels;
pub(crate) mod servers;

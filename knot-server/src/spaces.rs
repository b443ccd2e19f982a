//! The rules for placing, starting and recovering spaces. The API, the pages, ports and the SSH gateway
//! share them.

pub(crate) mod place;
pub(crate) mod quota;
pub(crate) mod recover;
pub(crate) mod start;

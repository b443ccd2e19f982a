//! Who may do what: the caller of a request, its permissions, and what it may find by name or id.

mod caller;
mod features;
mod isolation;
pub(crate) mod lookup;
pub(crate) mod permissions;
mod revocation;

pub(crate) use caller::{Caller, Rights, groups_of, rights, settled};
pub(crate) use features::{Feature, TurnedOff, check_feature, starts_on_connect, template};
pub(crate) use isolation::{check_author, check_isolation, isolation, may_enter};
pub(crate) use lookup::Lookup;
pub(crate) use permissions::may_see;

#[doc(hidden)]
pub use crate::compat::access::*;

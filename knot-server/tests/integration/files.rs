//! Every copy of a user's files is exact, and nothing locks their owner out. These tests use real engines.

mod archives;
mod carried;
mod checks;
mod disk;
mod generated;
pub(crate) mod images;
mod newest;
pub(crate) mod pair;
mod rescue;
mod small_engine;
mod writers;

//! The facts about spaces that any server can derive from documents, records and presence.
//!
//! Rules, views and pages use these facts, and so does the home of a space. Nothing here calls a driver, or knows the
//! tasks of the home: those are in `knot-reconciler`.

pub mod aside;
pub mod backups;
pub mod confinement;
pub mod current;
pub mod disk;
pub mod editor;
pub mod engine_proofs;
pub mod expiry;
pub mod failure;
pub mod first_trees;
pub mod freshness;
pub mod guests;
mod holder;
pub mod home_queries;
pub mod host_policy;
pub mod image_stock;
pub mod indexes;
pub mod journal;
pub mod last_files;
pub mod layout;
pub mod logs;
pub mod mask;
pub mod migrations;
pub mod notices;
mod options;
pub mod pauses;
pub mod persistence;
pub mod placement;
pub mod port_variables;
pub mod put_away;
pub mod rendezvous;
pub mod reserved;
pub mod resolved_template;
pub mod retained_home;
pub mod retention;
pub mod secrets;
pub mod servers;
pub mod setbacks;
pub mod stale;
pub mod status;
pub mod stored;
pub mod systems;
pub mod tally;
pub mod trials;
pub mod usage;
pub mod volumes;
pub mod work;

pub use knot_devcontainer::as_harmless;

pub use self::options::Options;

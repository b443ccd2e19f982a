//! The releases of the editor in the browser, as this server stores them.

mod archives;
mod inspect;

pub use self::{
    archives::{Archives, Error, MAX_SIZE},
    inspect::Contents,
};

//! Recovers the spaces of a lost server on other servers.

pub(crate) mod plan;

use knot_core::{
    id::ServerId,
    model::{self, Template, Volume},
    replica::Doc,
};
use knot_spaces::drivers::Platform;

use crate::{
    access::Lookup,
    app::{App, cluster::server_name},
    problem::{Code, Problem},
};

pub(crate) fn already_there(app: &App, space: &Doc<model::Space>, home: ServerId) -> Problem {
    let (name, home) = (Lookup::new(app).space_name(space), server_name(app, home));
    Problem::new(Code::InvalidValue, format!("{name} is already on {home}: choose another server"))
}

/// Returns descriptions of the data that a space has on its home's engine. `volumes` must include
/// all of its own.
pub(crate) fn stored_data(
    space: &Doc<model::Space>,
    template: &Template,
    volumes: &[Doc<Volume>],
) -> Vec<String> {
    let others = volumes.iter().filter(|volume| {
        let declared =
            volume.is_declared(volume.id()) && template.volumes.contains_key(&volume.name);
        volume.space == space.id() && !declared
    });
    let names = template.volumes.keys().chain(others.map(|volume| &volume.name));
    let home =
        (template.platform == Platform::Local.as_str()).then(|| "its home directory".to_owned());
    names.map(|name| format!("volume {name}")).chain(home).collect()
}

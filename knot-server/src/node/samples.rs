//! The templates that a new cluster has.

use knot_core::{
    id::Author,
    model::{Persist, Template},
    replica::{EditError, Replica},
};
use knot_engine::Platform;

/// Creates `shell`. It runs on the server's own machine, so it is only for template authors.
pub(super) async fn create_shell(replica: &Replica, author: Author) -> Result<(), EditError> {
    let create = replica.create::<Template, _>(author, |template| {
        template.set(Template::name, "shell".to_owned());
        template.set(Template::description, "A shell on the server's own machine".to_owned());
        template.set(Template::platform, Platform::Local.to_string());
        template.set(Template::image, String::new());
        template.set(Template::icon, "terminal".to_owned());
        template.set(Template::any_port, true);
        Ok(())
    });
    create.await.map(drop)
}

/// Creates `debian`, which is for all users and keeps its home directory.
pub(super) async fn create_debian(replica: &Replica, author: Author) -> Result<(), EditError> {
    let create = replica.create::<Template, _>(author, |template| {
        template.set(Template::name, "debian".to_owned());
        template.set(Template::description, "Debian in a container".to_owned());
        template.set(Template::platform, Platform::Docker.to_string());
        template.set(Template::image, "debian:bookworm-slim".to_owned());
        template.set(Template::icon, "debian".to_owned());
        template.set(Template::any_port, true);
        template.set(Template::everybody, Some(true));
        template.put(Template::volumes, &"home".to_owned(), "/root".to_owned());
        template.set(Template::persist, Persist::All);
        template.insert(Template::needs, &"persist".to_owned());
        Ok(())
    });
    create.await.map(drop)
}

//! Tests that a start checks whose secret parameters a space has.

use knot_core::{
    id::Id,
    model::{DesiredState, ObservedState, Ownership, Space, Template},
};
use uuid::Uuid;

use crate::home::fixture::{message, start_home};

#[tokio::test(flavor = "multi_thread")]
async fn a_space_starts_without_the_required_secret_of_its_former_owner() {
    let home = start_home(|template| {
        for (part, value) in [("type", "secret"), ("required", "true"), ("pattern", ".+")] {
            template.put(Template::parameters, &format!("token/{part}"), value.to_owned());
        }
        template.set(Template::startup_script, "test -z ${{ .param.token | quote }}".to_owned());
    })
    .await;
    let space = home.space("dev", DesiredState::Stopped, &[]).await;
    let set = home.replica.edit(space, home.author, |edit| {
        // The start would fail if it tried to open this value.
        let sealed = format!("sealed1.{}.AAAA", Uuid::nil().simple());
        edit.put(Space::parameters, &"token".to_owned(), sealed);
        Ok(())
    });
    set.await.unwrap();
    // As an older server hands a space over.
    let given = home.replica.edit(space, home.author, |edit| {
        edit.set(Space::ownership, Ownership { term: 1, user: Id::from_uuid(Uuid::max()) });
        Ok(())
    });
    given.await.unwrap();

    home.set_desired(space, DesiredState::Running).await;
    let status = home.wait_for_state(space, ObservedState::Running).await;
    assert!(message(&status).unwrap().contains("secret parameters: token"), "{status:?}");
    home.stop().await;
}

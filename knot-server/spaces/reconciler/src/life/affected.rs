//! Finds the spaces for which an edit of their template or owner can change the home's next step.
//!
//! These are the ones that should run, and those with a [schedule](crate::plan::policy) or `delete_after`. If a template loses its
//! schedule, the workers of its stopped spaces notice that at the next edge, and do nothing.

use knot_core::{
    id::Id,
    model::{DesiredState, Space, Template, User},
    replica::{Doc, Replica},
};
use knot_facts::indexes::{Among, placed_with};

pub(crate) fn by_template(replica: &Replica, template: Id<Template>) -> Vec<Doc<Space>> {
    if replica
        .get(template)
        .is_some_and(|template| !template.schedule.is_empty() || template.delete_after.is_some())
    {
        return Among::Template(template).list(replica);
    }
    let running = replica.shared_index(|space: &Doc<Space>| {
        (space.desired == DesiredState::Running).then_some(space.template)
    });
    running.key(template).take(usize::MAX).docs
}

/// A space can appear twice.
pub(crate) fn by_owner(replica: &Replica, owner: Id<User>) -> Vec<Doc<Space>> {
    let templates = replica.list::<Template>();
    let scheduled = templates.iter().filter(|template| !template.schedule.is_empty());
    let scheduled =
        scheduled.flat_map(|template| placed_with(replica, owner, replica.me(), template.id()));
    scheduled.chain(Among::Running(owner).list(replica)).collect()
}

/// Returns the shared spaces that should run on this server. An edit of a user, a group or a role can end a guest's right,
/// and so can a new secret of a template.
pub(crate) fn with_guests(replica: &Replica) -> Vec<Doc<Space>> {
    let shared = replica.shared_index(|space: &Doc<Space>| {
        let has_guests = space.shared_with().next().is_some();
        (has_guests && space.desired == DesiredState::Running).then_some(space.placement.server)
    });
    shared.key(replica.me()).take(usize::MAX).docs
}

#[cfg(test)]
mod tests {
    use knot_core::{
        id::{Author, ServerId},
        model::{self, Ownership, Placement, TimeRange},
        replica::Service,
        store::memory::MemoryStore,
    };
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn stopped_spaces_are_affected_only_if_they_have_a_schedule() {
        let (server, user, template) = (ServerId(Uuid::max()), Id::default(), Id::default());
        let (service, replica) =
            Service::start(server, model::schema(), Box::new(MemoryStore::new())).unwrap();
        let author = Author::Server(server);
        for desired in [DesiredState::Running, DesiredState::Stopped] {
            let created = replica.create::<Space, _>(author, move |space| {
                space.set(Space::name, desired.to_string());
                space.set(Space::desired, desired);
                space.set(Space::template, template);
                space.set(Space::ownership, Ownership { term: 1, user });
                space.set(Space::placement, Placement { term: 1, server });
                Ok(())
            });
            created.await.unwrap();
        }
        let assert_affected = |expected: &[&str]| {
            for spaces in [by_template(&replica, template), by_owner(&replica, user)] {
                let mut names = Vec::from_iter(spaces.iter().map(|space| space.name.as_str()));
                names.sort_unstable();
                names.dedup();
                assert_eq!(names, expected);
            }
        };
        assert_affected(&["running"]);
        let scheduled = replica.put::<Template, _>(template, author, |template| {
            template.put(Template::schedule, &"mon".to_owned(), TimeRange { from: 60, to: 120 });
            Ok(())
        });
        scheduled.await.unwrap();
        assert_affected(&["running", "stopped"]);
        service.stop().await;
    }
}

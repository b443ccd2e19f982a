//! Fills in the template revision of a running generation again, for the restart of a service.

use knot_core::{
    generation::Generation,
    model::{Space, Template},
    replica::Doc,
};
use knot_engine::InstanceSpec;
use knot_facts::{failure::Failure, resolved_template::ResolvedTemplate, secrets::parameters};
use knot_templates::registry_of;

use super::check_limits;
use crate::{context::given_secrets, life::worker::Worker, setup::Revision};

impl Worker {
    /// Takes the steps of [`Worker::provision`] that check rights and hand out secrets. Returns the filled-in
    /// revision, and the settings that it describes.
    pub(in crate::life::worker) async fn prepare_services(
        &self,
        space: &Doc<Space>,
        generation: Generation,
        revision: Revision,
    ) -> Result<(ResolvedTemplate, InstanceSpec), Failure> {
        let replica = &self.context.replica;
        let now = replica.get(revision.template).ok_or_else(|| {
            Failure(
                "the template was deleted: choose another one, and restart the space".to_owned(),
            )
        })?;
        let mut applied = match now.heads() == revision.heads.as_slice() {
            true => Template::clone(&now),
            false => replica.at(revision.template, &revision.heads).await?,
        };
        applied.outgoing_limited |= revision.has_gate;
        let template = ResolvedTemplate::new(revision.template, with_rights_of(applied, &now));
        let settled = parameters::settle(replica, space).await?;
        given_secrets::remember(&self.context, &settled, &template, generation)?;
        self.note_reserved(&template).await?;
        if !(space.is_apart() && settled.is_apart()) {
            self.note_equipment(false).await?;
        }
        let template = self.fill_in(&settled, &template, generation)?;
        check_limits(space, &template, &**self.driver(&template.platform)?)?;
        let settings = self.settings(space, &template, generation).await;
        Ok((template, settings))
    }
}

/// Returns an earlier revision with the rights and the login that its template grants `now`.
fn with_rights_of(mut applied: Template, now: &Template) -> Template {
    applied.groups.clone_from(&now.groups);
    applied.everybody = now.everybody;
    applied.outgoing_any = now.outgoing_any;
    applied.repositories.clone_from(&now.repositories);
    let needs_login = applied.registry_password.is_some()
        && registry_of(&applied.image) == registry_of(&now.image);
    (applied.registry_user, applied.registry_password) = match needs_login {
        true => (now.registry_user.clone(), now.registry_password.clone()),
        false => (String::new(), None),
    };
    applied
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_applied_revision_keeps_its_settings_and_loses_withdrawn_rights() {
        let settings =
            Template { image: "a.example/dev".to_owned(), privileged: true, ..Template::default() };
        let applied = Template {
            everybody: Some(true).into(),
            groups: [Default::default()].into(),
            repositories: ["git.example".to_owned()].into(),
            registry_user: "anna".to_owned(),
            ..settings.clone()
        };
        let now = Template { image: "b.example/dev".to_owned(), ..Template::default() };
        assert_eq!(with_rights_of(applied, &now), settings);
    }
}

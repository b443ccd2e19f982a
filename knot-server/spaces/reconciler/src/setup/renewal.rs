//! Builds the programs of a running space's services again, for their restart.
//!
//! The steps are those of a start, on the recipe and the template revision that the space runs, with today's rights and
//! secrets. Images, volumes, limits and addresses stay, because the other containers depend on them.

use knot_engine::ServiceSpec;
use knot_facts::failure::Failure;

use super::{
    Setup, allows, layout::missing_secrets, reporter::Reporter, saved::Saved, services::Wanted,
    starter::Startup,
};

impl Setup<'_> {
    /// Gives the services of a `group` the programs that a start would give them now. Fails if that start would leave
    /// one of them out.
    pub(super) fn renew(
        &self,
        startup: &mut Startup,
        group: &[String],
        reporter: &Reporter<'_>,
    ) -> Result<(), Failure> {
        let Startup { services, hosts, inputs, .. } = startup;
        for (spec, _) in services.iter_mut().filter(|(spec, _)| group.contains(&spec.name)) {
            let of_template =
                self.template_services().into_iter().find(|one| one.spec.name == spec.name);
            let mut wanted = match of_template {
                Some(wanted) => wanted,
                None => self.plan_again(&spec.name, inputs.saved.as_deref(), reporter)?,
            };
            self.add_outbound_to_service(&mut wanted, &inputs.local, hosts);
            replace_program(spec, wanted.spec);
        }
        Ok(())
    }

    /// Returns a service of the repository, and records the secrets that its recipe lacks.
    fn plan_again(
        &self,
        name: &str,
        saved: Option<&Saved>,
        reporter: &Reporter<'_>,
    ) -> Result<Wanted, Failure> {
        let is_allowed =
            self.space.repository.as_ref().is_some_and(|one| allows(self.template, one));
        let Some(saved) = saved.filter(|saved| is_allowed && self.is_granted(saved)) else {
            let why = "the host policy or the template no longer allows the repository's images; restart the \
                       space, which says what is missing";
            return Err(Failure(why.to_owned()));
        };
        let plan = self.plan(saved);
        reporter.update(|status| status.missing_secrets = missing_secrets(&plan));
        let Some(service) = plan.services.iter().find(|one| one.name == name) else {
            let what = format!("service {name}");
            let omission = plan.omissions.iter().find(|one| one.what == what);
            let why = omission.map_or("its settings are invalid", |one| one.why.as_str());
            return Err(Failure(format!(
                "{what} cannot start with the secrets that the space gets now: {why}; check them with `knot \
                 space show {}`",
                self.space.name
            )));
        };
        Ok(self.repository_service(service.clone(), &plan.checkout, saved))
    }
}

/// Replaces each setting of a service that can have the value of a secret.
fn replace_program(spec: &mut ServiceSpec, new: ServiceSpec) {
    let ServiceSpec { name: _, container, entrypoint, command, user, directory, copies: _, check } =
        new;
    (spec.entrypoint, spec.command, spec.check) = (entrypoint, command, check);
    (spec.user, spec.directory) = (user, directory);
    // A parameter may name an image of another registry by now.
    let is_same_image = container.image == spec.container.image;
    spec.container.registry = container.registry.filter(|_| is_same_image);
    spec.container.environment = container.environment;
}

#[cfg(test)]
mod tests {
    use knot_engine::{Check, RegistryAuth};

    use super::*;

    fn service(image: &str, secret: &str) -> ServiceSpec {
        let words = vec![secret.to_owned()];
        let mut spec = ServiceSpec {
            entrypoint: Some(words.clone()),
            command: Some(words.clone()),
            check: Check::Command(words),
            ..ServiceSpec::default()
        };
        spec.container.image = image.to_owned();
        spec.container.environment.insert(secret.to_owned(), secret.to_owned());
        spec.container.registry =
            Some(RegistryAuth { user: "anna".to_owned(), password: secret.to_owned() });
        spec
    }

    #[test]
    fn a_renewed_service_keeps_its_image_and_no_earlier_secret() {
        for (image, has_login) in [("a.example/db", true), ("b.example/db", false)] {
            let mut spec = service("a.example/db", "first-secret");
            replace_program(&mut spec, service(image, "second-secret"));
            assert!(!serde_json::to_string(&spec).unwrap().contains("first-secret"));
            assert!(spec.container.environment.contains_key("second-secret"));
            assert_eq!(spec.container.image, "a.example/db");
            assert_eq!(spec.container.registry.is_some(), has_login);
        }
    }
}

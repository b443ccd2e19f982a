//! Rules for the containers that run next to a space.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{model::Service, names::check_name};
use knot_input::size;

use super::{
    MAX_ENTRIES, MIN_MEMORY, Validator,
    values::{external_name, image, path, script, variable},
};

/// Maximum number of services.
const MAX_SERVICES: usize = 8;
/// Maximum number of volumes of all services.
const MAX_VOLUMES: usize = 16;

type Services = BTreeMap<String, Service>;

impl Validator<'_> {
    /// Checks `services`.
    pub(super) fn services(&mut self) {
        let services = self.template.declared_services();
        if services.len() > MAX_SERVICES {
            return self.report("services", format!("more than {MAX_SERVICES} services"));
        }
        for (name, service) in &services {
            self.service(name, service);
            self.check(format!("services/{name}/depends_on"), dependencies(&services, name));
        }
        self.service_volumes(&services);
        self.service_memory(&services);
    }

    fn service(&mut self, name: &str, service: &Service) {
        let field = |part: &str| format!("services/{name}/{part}");
        self.check(format!("services/{name}"), check_name("service name", name));
        self.text(field("image"), &service.image, image);
        for (part, words) in [("entrypoint", &service.entrypoint), ("command", &service.command)] {
            self.check(field(part), literal(&words.join(" ")));
        }
        self.check(field("health"), literal(&service.health));
        if !service.user.is_empty() {
            let user = &service.user;
            self.check(field("user"), literal(user).and_then(|()| external_name("user", user)));
        }
        if service.environment.len() > MAX_ENTRIES {
            self.report(field("environment"), format!("more than {MAX_ENTRIES} entries"));
        }
        for (key, value) in &service.environment {
            self.text(field(&format!("environment/{key}")), value, |value| variable(key, value));
        }
        if service.memory.is_some_and(|memory| memory < MIN_MEMORY) {
            self.report(field("memory"), "too little memory: expected at least 6m");
        }
    }

    fn service_volumes(&mut self, services: &Services) {
        if services.values().map(|service| service.volumes.len()).sum::<usize>() > MAX_VOLUMES {
            return self.report("services", format!("more than {MAX_VOLUMES} volumes of services"));
        }
        let mut names: BTreeSet<_> = self.template.volumes.keys().cloned().collect();
        for (service, Service { volumes, .. }) in services {
            let mut taken = BTreeMap::new();
            for (name, at) in volumes {
                let field = format!("services/{service}/volumes/{name}");
                let full = Service::volume_name(service, name);
                for name in [name, &full] {
                    self.check(field.clone(), check_name("volume name", name));
                }
                self.check(field.clone(), self.unreserved(&full));
                self.text(field.clone(), at, |at| path(&format!("volume {name}"), at));
                if let Some(other) = taken.insert(at, name) {
                    self.report(field, format!("{other} and {name} are both mounted at {at}"));
                } else if !names.insert(full.clone()) {
                    self.report(field, format!("two volumes get the name {full}: rename one"));
                }
            }
        }
    }

    /// Checks that the space keeps a quarter of the template's memory.
    fn service_memory(&mut self, services: &Services) {
        let Some(limit) = self.template.memory else { return };
        let stated = services.values().filter_map(|service| service.memory);
        let others = services.values().filter(|service| service.memory.is_none()).count();
        let quarter = limit / 4;
        let sum = stated.fold(quarter * others.min(2) as u64, u64::saturating_add);
        if sum > limit - quarter {
            let why = format!(
                "the services take {} of the {} of memory, and must leave a quarter to the space: \
                 raise `memory`, or lower that of a service, which is a quarter by default",
                size::format(sum),
                size::format(limit)
            );
            self.report("services", why);
        }
    }
}

/// Checks a text in which no start fills in expressions.
fn literal(text: &str) -> Result<(), String> {
    if text.contains("${{") {
        return Err(
            "this field supports no expressions: put the value into `environment`".to_owned()
        );
    }
    script(text)
}

/// Checks that the dependencies of a service exist, and do not lead back to it.
fn dependencies(services: &Services, name: &str) -> Result<(), String> {
    let of = |name: &str| services.get(name).into_iter().flat_map(|service| &service.depends_on);
    if let Some(other) = of(name).find(|other| !services.contains_key(*other)) {
        return Err(format!("unknown service `{other}`: add it to `services`, or remove it here"));
    }
    let (mut seen, mut open) = (BTreeSet::new(), Vec::from_iter(of(name)));
    while let Some(next) = open.pop() {
        if next == name {
            return Err(format!("{name} would wait for itself: remove a dependency of this cycle"));
        }
        if seen.insert(next) {
            open.extend(of(next));
        }
    }
    Ok(())
}

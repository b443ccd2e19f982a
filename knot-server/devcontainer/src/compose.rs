//! Translates Compose files: one service becomes the space, and the others run beside it.

mod files;
mod service;

use std::collections::BTreeSet;

use self::files::Model;
use crate::{
    checkout::{Checkout, join},
    env_file,
    layer::is_host_name,
    node::Node,
    project::Project,
    report::{Error, Omissions, quote},
    variables::{Late, Scope},
};

/// Maximum number of services beside a space.
const MAX_SERVICES: usize = 8;
/// Maximum length of the name of a service.
const MAX_NAME: usize = 63;

/// Reads the Compose files that `properties` names into a project.
pub(crate) fn read(
    properties: &Node,
    checkout: &Checkout<'_>,
    scope: Scope<'_>,
    project: &mut Project,
    omissions: &mut Omissions,
) -> Result<(), Error> {
    let (source, place) = (project.stored.path.clone(), checkout.place);
    let failure = |why: &str| Error::new(&source, why);
    let paths = paths(&source, properties, checkout)?;
    let directory = place.directory_of(paths.first().map_or("", String::as_str));
    // Asks for all files at once.
    paths.iter().try_for_each(|path| checkout.optional(path).map(drop))?;
    let dotenv = place.resolve(&directory, ".env").map_err(|why| failure(&why))?;
    let mut entries = [("PWD", place.root()), ("COMPOSE_PROJECT_NAME", place.name.clone())]
        .map(|(name, value)| (name.to_owned(), Late::Literal(value)))
        .to_vec();
    entries.extend(env_file::compose(&dotenv, &checkout.optional(&dotenv)?.unwrap_or_default())?);
    // A value may need a secret. The plan lists it if that is missing.
    let variables = scope.resolve_file(&entries, &mut |_, _| {});
    project.stored.compose_variables = entries;
    let scope = Scope { compose: &variables, ..scope };
    let model = Model::read(&source, &paths, &directory, checkout, scope, omissions)?;

    let main = properties.get("service").word();
    let main =
        main.ok_or_else(|| failure("`service` is missing: name the service that the space is"))?;
    let profiles = variables.get("COMPOSE_PROFILES").map_or("", String::as_str);
    let profiles: BTreeSet<_> = profiles.split(',').map(str::trim).collect();
    let is_active = |definition: &Node| {
        let own = definition.get("profiles").items();
        let is_listed = |name| profiles.contains(name) || profiles.contains("*");
        own.is_empty() || own.iter().filter_map(Node::text).any(is_listed)
    };
    let listed = properties.get("runServices");
    let roots: Vec<_> = if listed.is_null() {
        let active = model
            .services
            .iter()
            .filter(|(_, service)| service.merged.as_ref().is_ok_and(is_active));
        let broken = model.services.iter().filter(|(_, service)| service.merged.is_err());
        active.chain(broken).map(|(name, _)| name.as_str()).collect()
    } else {
        listed.items().iter().filter_map(Node::text).collect()
    };
    let mut order = Order { model: &model, done: Vec::new(), open: BTreeSet::new() };
    for name in [main].into_iter().chain(roots) {
        match model.services.get_key_value(name) {
            Some((name, _)) => order.visit(name)?,
            None if model.services.is_empty() => {
                return Err(failure(
                    "the Compose files have no service: add one below `services:`",
                ));
            }
            None if name == main => {
                let known: Vec<_> = model.services.keys().map(String::as_str).collect();
                let why = format!(
                    "no Compose file has the service `{}`: expected one of {}",
                    quote(main),
                    known.join(", ")
                );
                return Err(failure(&why));
            }
            None => omissions.add(
                &source,
                &format!("runServices: {name}"),
                "no Compose file has this service",
            ),
        }
    }
    let mut of_main = Ok(());
    for (name, defined) in order.done.iter().filter_map(|name| model.services.get_key_value(*name))
    {
        let mut translate =
            || service::translate(name, defined, &model, checkout, scope, omissions);
        let why = if name == main {
            // Its error waits, so that one round asks for the files of all services.
            of_main = translate().map(|(base, container)| {
                (project.base, project.stored.main) = (base, Some(container));
            });
            continue;
        } else if defined.merged.as_ref().is_ok_and(service::is_scaled_to_zero) {
            continue;
        } else if !is_host_name(name) || name.len() > MAX_NAME {
            format!("invalid name: expected at most {MAX_NAME} letters, digits, dots, dashes and _")
        } else if project.services.len() == MAX_SERVICES {
            format!("a space has at most {MAX_SERVICES} services; choose them with runServices")
        } else {
            match translate() {
                Ok((Some(base), container)) => {
                    project.services.insert(name.clone(), base);
                    project.stored.services.push(container);
                    continue;
                }
                Ok((None, _)) => "it has neither `image` nor `build`; add one".to_owned(),
                Err(error) => error.to_string(),
            }
        };
        omissions.add(&defined.source, &format!("service {name}"), &why);
    }
    add_links(&model, &order.done, project);
    list_shared_ports(project, omissions);
    of_main
}

/// Returns the paths of the Compose files in the checkout.
fn paths(source: &str, properties: &Node, checkout: &Checkout<'_>) -> Result<Vec<String>, Error> {
    let (place, failure) = (checkout.place, |why: String| Error::new(source, &why));
    let written = properties.get("dockerComposeFile").texts();
    let mut written = written
        .ok_or_else(|| failure("dockerComposeFile: expected a path, or a list of paths".into()))?;
    // An empty list stands for the files that Compose finds by itself.
    if written.is_empty() {
        let entries = env_file::compose(".env", &checkout.optional(".env")?.unwrap_or_default())?;
        let names = match entries.iter().rfind(|(name, _)| name == "COMPOSE_FILE") {
            Some((_, Late::Compose(names) | Late::Literal(names))) => names,
            _ if checkout.optional("docker-compose.override.yml")?.is_none() => {
                "docker-compose.yml"
            }
            _ => "docker-compose.yml:docker-compose.override.yml",
        };
        written = names.split(':').map(|name| join(&place.root(), name)).collect();
    }
    let directory = place.directory_of(source);
    written.iter().map(|path| place.resolve(&directory, path).map_err(failure)).collect()
}

/// Puts services behind those that they depend on.
struct Order<'a> {
    model: &'a Model,
    done: Vec<&'a str>,
    open: BTreeSet<&'a str>,
}

impl<'a> Order<'a> {
    fn visit(&mut self, name: &'a str) -> Result<(), Error> {
        let Some(service) = self.model.services.get(name) else { return Ok(()) };
        if self.done.contains(&name) {
            return Ok(());
        }
        if !self.open.insert(name) {
            let why =
                format!("the service `{}` depends on itself: remove one dependency", quote(name));
            return Err(Error::new(&service.source, &why));
        }
        service
            .merged
            .iter()
            .flat_map(service::dependencies)
            .try_for_each(|name| self.visit(name))?;
        self.done.push(name);
        Ok(())
    }
}

/// Adds the names that `links` gives to other services.
fn add_links(model: &Model, running: &[&str], project: &mut Project) {
    let definitions =
        running.iter().filter_map(|name| model.services.get(*name)?.merged.as_ref().ok());
    let links = definitions.flat_map(|definition| definition.get("links").items());
    for (name, alias) in links.filter_map(|link| link.text()?.split_once(':')) {
        let mut all = project.stored.services.iter_mut().chain(&mut project.stored.main);
        if let Some(container) = all.find(|container| container.name == name && is_host_name(alias))
        {
            container.aliases.push(alias.to_owned());
        }
    }
}

/// Lists the ports that both the space and a service declare. Two services get a network each.
fn list_shared_ports(project: &Project, omissions: &mut Omissions) {
    let Some(main) = &project.stored.main else { return };
    for service in &project.stored.services {
        for port in service.layer.ports.keys().filter(|port| main.layer.ports.contains_key(port)) {
            let why = format!(
                "the service {} has this port too, and the space shares its network; change one port",
                main.name
            );
            omissions.add(&service.layer.source, &format!("{}: port {port}", service.name), &why);
        }
    }
}

//! Checks the merged files as a whole: each name that a service uses exists, and no settings exclude
//! each other.

use std::collections::BTreeMap;

use super::{
    files::{Defined, Model},
    normal::spelling,
    service,
};
use crate::{
    node::Node,
    report::{Error, Omissions, quote},
    shell::{Budget, COPIES_PER_BYTE},
};

/// Checks the services with these names, and the resources of the files `source`. Only a contradiction
/// in a service that is `running` is an error.
pub(super) fn check(
    model: &Model,
    (names, running): (&[&str], &[&str]),
    source: &str,
    budget: &Budget,
    omissions: &mut Omissions,
) -> Result<(), Error> {
    if let Err(why) = check_resources(&model.resources) {
        omissions.add_mistake(source, &why);
    }
    let mut containers = BTreeMap::new();
    for (name, defined) in names.iter().filter_map(|name| model.services.get_key_value(*name)) {
        let of_service = |why: &str| format!("service {}: {why}", quote(name));
        let container = complete(defined, "container_name").word();
        let other = container.and_then(|container| containers.insert(container, name));
        let mut unclear = other
            .map(|other| format!("the service {other} has this `container_name` too; change one"));
        let mut mistakes = Vec::<String>::new();
        if defined.failure.is_none() {
            mistakes.extend(check_names(model, defined, budget).err());
            mistakes.extend(check_settings(defined).err().map(str::to_owned));
            unclear = contradiction(defined).map(str::to_owned).or(unclear);
        }
        if let Some(why) = unclear.as_deref().filter(|_| running.contains(&name.as_str())) {
            return Err(Error::new(&defined.source, &of_service(why)));
        }
        for why in unclear.into_iter().chain(mistakes) {
            omissions.add_mistake(&defined.source, &of_service(&why));
        }
    }
    Ok(())
}

/// Checks the top-level volumes, secrets and configs.
fn check_resources(resources: &Node) -> Result<(), String> {
    let all = |section| {
        let entries = resources.get(section).entries().iter().filter(|(_, it)| !it.is_reset());
        entries.map(move |(name, it)| (section, name, it))
    };
    for (section, name, resource) in ["volumes", "secrets", "configs"].into_iter().flat_map(all) {
        let has = |keys: &str| keys.split(' ').any(|key| !resource.get(key).is_null());
        let why = match (section, service::is_external(resource)) {
            ("volumes", true) if has("driver driver_opts labels") => {
                "an `external` volume has no settings except `name`; remove the others"
            }
            ("secrets" | "configs", false) if !has("file environment content driver") => {
                "it has no source; add `file`"
            }
            _ => continue,
        };
        return Err(format!("{section}.{}: {why}", quote(name)));
    }
    Ok(())
}

/// Returns a setting, or `Null` if it lacks a variable. Then `.env` is at fault, and not the file.
fn complete<'a>(defined: &'a Defined, key: &str) -> &'a Node {
    if defined.unset.contains_key(key) { &Node::Null } else { defined.merged.get(key) }
}

fn check_names(model: &Model, defined: &Defined, budget: &Budget) -> Result<(), String> {
    let get = |key| complete(defined, key);
    let lenders = get("volumes_from").items().iter().filter_map(Node::text);
    let lenders = lenders.filter_map(|from| from.split(':').next()).filter(|it| *it != "container");
    let dependencies = service::dependencies(&get);
    if let Some(name) =
        dependencies.into_iter().chain(lenders).find(|name| !model.services.contains_key(*name))
    {
        let name = quote(name);
        return Err(format!("it depends on `{name}`, which no Compose file has; correct the name"));
    }
    let mut used: Vec<(&str, String)> = Vec::new();
    for (_, entry) in get("volumes").entries() {
        let mount = spelling(entry.get("volume"));
        let is_path = mount.source.starts_with(['.', '/', '~', '\\']) || mount.source.contains(':');
        match (mount.kind.as_str(), mount.source.len()) {
            ("bind", 0) => return Err("a bind has no `source`; add one".to_owned()),
            // Compose takes a single letter for a drive of Windows.
            ("volume", 1..) | ("", 2..) if !is_path => used.push(("volumes", mount.source)),
            _ => {}
        }
    }
    let networks = get("networks").entries().iter().filter(|(_, how)| !how.is_reset());
    let networks = networks.filter(|(name, _)| name != "default");
    used.extend(networks.map(|(name, _)| ("networks", name.clone())));
    for key in ["secrets", "configs"] {
        let sources = get(key).items().iter();
        let sources = sources.filter_map(|it| it.text().or_else(|| it.get("source").text()));
        used.extend(sources.map(|name| (key, name.to_owned())));
    }
    for (section, name) in used {
        let declared = model.resources.get(section).entries();
        budget.spend(declared.len() / COPIES_PER_BYTE)?;
        if !declared.iter().any(|(known, value)| *known == name && !value.is_reset()) {
            let name = quote(&name);
            return Err(format!("`{name}` is not declared; add it to the top-level `{section}`"));
        }
    }
    Ok(())
}

/// Returns the cause and the remedy if two settings leave a service without one clear meaning.
fn contradiction(defined: &Defined) -> Option<&'static str> {
    let get = |key| complete(defined, key);
    let build = get("build");
    if !build.get("dockerfile").is_null() && !build.get("dockerfile_inline").is_null() {
        Some("it has both `dockerfile` and `dockerfile_inline`; remove one")
    } else if get("network_mode").word().is_some() && !get("networks").entries().is_empty() {
        Some("it has both `network_mode` and `networks`; remove one")
    } else {
        None
    }
}

fn check_settings(defined: &Defined) -> Result<(), &'static str> {
    let get = |key| complete(defined, key);
    let test = get("healthcheck").get("test");
    let (scale, replicas) = (get("scale").text(), get("deploy").get("replicas").text());
    let has = |key| !defined.merged.get(key).is_null();
    let is_test = |kind: &str| kind.contains('$') || ["CMD", "CMD-SHELL", "NONE"].contains(&kind);
    let has_image = get("image").word().is_some() || defined.unset.contains_key("image");
    if !has_image && !has("build") && !has("provider") {
        Err("it has neither `image` nor `build`; add one")
    } else if scale.zip(replicas).is_some_and(|(scale, replicas)| scale != replicas) {
        Err("`scale` and `deploy.replicas` differ; remove one")
    } else if has("container_name") && !matches!(scale.or(replicas), None | Some("0" | "1")) {
        Err("several containers cannot have one `container_name`; remove it")
    } else if !test.items().first().and_then(Node::text).is_none_or(is_test) {
        Err("healthcheck: expected a test that begins with CMD, CMD-SHELL or NONE")
    } else {
        Ok(())
    }
}

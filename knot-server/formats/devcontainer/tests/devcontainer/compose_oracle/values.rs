//! Compares a plan with the project that Compose prints.

use std::collections::{BTreeMap, BTreeSet};

use knot_devcontainer::{Base, Health, Plan, Project, Recipe, Restart, VolumeMount};
use serde_json::{Value, json};

pub(super) fn compare(
    config: &Value,
    project: &Project,
    (recipe, plan): (&Recipe, &Plan),
    context: &str,
) {
    let all = config["services"].as_object().unwrap();
    let names: BTreeSet<_> = plan.services.iter().map(|it| &*it.name).chain(["app"]).collect();
    assert_eq!(names, all.keys().map(String::as_str).collect(), "{:#?}{context}", plan.omissions);

    let (app, conduct) = (&all["app"], recipe.conduct_of(None));
    let command = [items(&app["entrypoint"]), items(&app["command"])].concat();
    let actual = json!({
        "environment": plan.environment, "user": plan.container_user, "directory": plan.directory,
        "restart": conduct.restart, "awaited": [sorted(&conduct.healthy), sorted(&conduct.completed)],
    });
    assert_eq!((actual, json!(plan.command)), (shared(app, all), json!(command)), "{context}");
    compare_base(config, app, project.base.as_ref().unwrap(), context);
    compare_mounts(app, &plan.volumes, &plan.binds, plan, context);

    for (index, service) in plan.services.iter().enumerate() {
        let (expected, context) = (&all[&service.name], &format!("{}{context}", service.name));
        let conduct = recipe.conduct_of(Some(&service.name));
        let actual = json!({
            "environment": service.environment, "user": service.user, "directory": service.directory,
            "restart": conduct.restart, "awaited": [sorted(&service.depends_on), sorted(&conduct.completed)],
        });
        assert_eq!(actual, shared(expected, all), "{context}");
        assert_eq!(json!(service.entrypoint), expected["entrypoint"], "{context}");
        assert_eq!(json!(service.command), expected["command"], "{context}");
        assert_eq!(service.health, health(&expected["healthcheck"]), "{context}");
        let starts_later = |name| plan.services[index..].iter().any(|it| it.name == name);
        assert!(!entries(&expected["depends_on"]).any(|(name, _)| starts_later(name)), "{context}");
        compare_base(config, expected, &project.services[&service.name], context);
        compare_mounts(expected, &service.volumes, &service.binds, plan, context);
        for mount in items(&expected["volumes"]) {
            let target = text(&mount["target"]);
            let is_read_only = mount["read_only"] == true;
            assert!(
                !service.binds.contains_key(target)
                    || conduct.read_only.contains(target) == is_read_only,
                "{context}"
            );
        }
    }
    compare_addresses(all, plan, context);
}

/// Returns the settings that the space and the other services have in the same form.
fn shared(service: &Value, all: &serde_json::Map<String, Value>) -> Value {
    let set = entries(&service["environment"]).filter(|(_, value)| !value.is_null());
    let awaited = ["service_healthy", "service_completed_successfully"].map(|condition| {
        let declared = entries(&service["depends_on"]).filter(|(name, _)| all.contains_key(*name));
        let matching = declared.filter(|(_, how)| how["condition"] == condition);
        matching.map(|(name, _)| name).collect::<BTreeSet<_>>()
    });
    let policy = &service["deploy"]["restart_policy"];
    let restart = match policy.is_object() {
        true => format!("{}:{}", text(&policy["condition"]), policy["max_attempts"]),
        false => format!("{}:", text(&service["restart"])),
    };
    let restart = match restart.split(':').collect::<Vec<_>>()[..] {
        ["always" | "unless-stopped" | "any", ..] => Restart::Always,
        ["on-failure", attempts, ..] => Restart::OnFailure(attempts.parse().ok()),
        _ => Restart::No,
    };
    json!({
        "environment": set.collect::<BTreeMap<_, _>>(), "user": text(&service["user"]),
        "directory": text(&service["working_dir"]), "restart": restart, "awaited": awaited,
    })
}

fn health(check: &Value) -> Health {
    let words: Vec<_> = items(&check["test"]).iter().map(text).collect();
    let command = |words: &[&str]| Health::Command(words.iter().map(|&it| it.into()).collect());
    match words[..] {
        _ if check["disable"] == true => Health::None,
        ["NONE", ..] => Health::None,
        ["CMD", ref rest @ ..] => command(rest),
        ["CMD-SHELL", line] => command(&["/bin/sh", "-c", line]),
        _ => Health::OfImage,
    }
}

/// Compares the image. Each Dockerfile of the tests takes the tag of its base from the argument `TAG`.
fn compare_base(config: &Value, service: &Value, base: &Base, context: &str) {
    let build = &service["build"];
    let mut all = config["services"].as_object().unwrap().values();
    let is_built = all.any(|other| other["image"] == service["image"] && !other["build"].is_null());
    match base {
        // Compose does not show the services of inactive profiles, whose builds count too.
        Base::Image(image) if is_built || image.host == "knot.invalid" => {
            assert!(build.is_null() && image.host == "knot.invalid", "{context}");
        }
        Base::Image(image) => {
            let full = image.full.trim_start_matches("docker.io/library/");
            let written = text(&service["image"]);
            assert!(build.is_null() && full.trim_end_matches(":latest") == written, "{context}");
        }
        Base::Build(actual) => {
            let tag = build["args"]["TAG"].as_str().unwrap_or("default");
            assert!(actual.images[0].full.ends_with(&format!(":{tag}")), "{actual:?}{context}");
            assert_eq!(Some(&*actual.context), in_checkout(&build["context"]), "{context}");
        }
    }
}

/// Checks that each mount is there or is listed, and that there is no other.
fn compare_mounts(
    service: &Value,
    volumes: &[VolumeMount],
    binds: &BTreeMap<String, String>,
    plan: &Plan,
    context: &str,
) {
    let mut targets: BTreeSet<_> = volumes.iter().map(|it| &*it.path).collect();
    targets.extend(binds.keys().map(String::as_str));
    for mount in items(&service["volumes"]) {
        let (target, source) = (text(&mount["target"]), in_checkout(&mount["source"]));
        let is_there = targets.remove(target) || (source == Some("") && plan.checkout == target);
        let is_listed = plan.omissions.iter().any(|it| it.what.contains(target));
        assert!(is_there || (is_listed && source.is_none()), "{target}: {plan:#?}{context}");
        assert!(binds.get(target).is_none_or(|path| Some(&**path) == source), "{target}{context}");
    }
    for file in [items(&service["secrets"]), items(&service["configs"])].concat() {
        let name = text(&file["target"]).rsplit('/').next().filter(|name| !name.is_empty());
        let name = name.unwrap_or(text(&file["source"]));
        assert!(targets.extract_if(.., |it| it.ends_with(name)).count() == 1, "{name}{context}");
    }
    assert!(targets.is_empty(), "{targets:?}{context}");
}

fn compare_addresses(all: &serde_json::Map<String, Value>, plan: &Plan, context: &str) {
    let (mut ports, mut hosts) = (BTreeSet::new(), BTreeSet::new());
    for (name, service) in all {
        let published = items(&service["ports"]).iter().filter(|port| port["protocol"] == "tcp");
        ports.extend(published.map(|port| port["target"].to_string()));
        ports.extend(items(&service["expose"]).iter().map(|port| text(port).to_owned()));
        let networks = entries(&service["networks"]).flat_map(|(_, how)| items(&how["aliases"]));
        let names = networks.chain([&service["hostname"], &service["container_name"]]).map(text);
        let links = items(&service["links"]).iter().filter_map(|it| text(it).split(':').nth(1));
        let names = names.chain(links).chain([name.as_str()]).filter(|name| !name.is_empty());
        hosts.extend(names.map(|name| format!("{name}=127.0.0.1")));
        hosts.extend(items(&service["extra_hosts"]).iter().map(|host| text(host).to_owned()));
    }
    assert_eq!(ports, plan.ports.keys().map(u16::to_string).collect(), "{context}");
    assert_eq!(hosts, crate::fixture::pairs(&plan.hosts).into_iter().collect(), "{context}");
}

fn in_checkout(path: &Value) -> Option<&str> {
    Some(text(path).strip_prefix("/workspaces/app")?.trim_start_matches('/'))
}

fn sorted(names: &[String]) -> BTreeSet<&String> {
    names.iter().collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn entries(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

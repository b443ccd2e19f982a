//! Reduces the job of a space to that of a helper, which may run next to the space.

use serde_json::{Value, json};

use crate::nomad::values::put;

/// Keeps only the agent's task, without services and ports. In a container, it runs as root.
pub(super) fn reduce(job: &mut Value, group: &str, task: &str) {
    let Some(group) = keep_only(job, "TaskGroups", group) else { return };
    remove(group, &["Services", "Networks"]);
    let Some(task) = keep_only(group, "Tasks", task) else { return };
    remove(task, &["Services"]);
    let driver = task.get("Driver").and_then(Value::as_str).unwrap_or_default().to_owned();
    if matches!(&*driver, "docker" | "podman") {
        put(task, "User", json!("0"));
    }
    let Some(config) = task.get_mut("Config") else { return };
    remove(config, &["ports"]);
    if driver == "docker" {
        put(config, "healthchecks", json!([{ "disable": true }]));
    }
}

fn keep_only<'a>(parent: &'a mut Value, list: &str, name: &str) -> Option<&'a mut Value> {
    let list = parent.get_mut(list)?.as_array_mut()?;
    list.retain(|item| item.get("Name").is_some_and(|other| other == name));
    list.first_mut()
}

fn remove(object: &mut Value, keys: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_helper_runs_no_other_task_and_takes_no_port() {
        let agent = json!({"Name": "a", "Driver": "podman", "Config": {"ports": ["web"]}});
        let group = json!({"Name": "g", "Networks": [{}], "Tasks": [{"Name": "db"}, agent]});
        let mut job = json!({"TaskGroups": [{"Name": "cache"}, group]});
        reduce(&mut job, "g", "a");
        let agent = json!({"Name": "a", "Driver": "podman", "Config": {}, "User": "0"});
        assert_eq!(job, json!({"TaskGroups": [{"Name": "g", "Tasks": [agent]}]}));
    }
}

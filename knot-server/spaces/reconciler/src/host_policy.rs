//! Checks what a template asks of the machine that runs its containers, such as bind mounts.

use knot_core::{
    model::{EngineAccess, HostAccess, HostPolicy, Template},
    replica::Replica,
};
use knot_templates::rules::Violation;

use crate::drivers::Platform;

/// The words before the command that allows something.
const ASK_ADMIN: &str = "ask an admin to run";

/// Returns the current policy, which allows nothing until an admin has changed it.
pub fn current(replica: &Replica) -> HostPolicy {
    replica.get(HostPolicy::id()).as_deref().cloned().unwrap_or_default()
}

/// Returns a violation for everything that a template asks of the host and that the policy does not
/// allow.
///
/// Each start must pass the template with its expressions filled in: users choose the parameters,
/// and with them perhaps the directory of a mount.
pub fn violations(policy: &HostPolicy, template: &Template) -> Vec<Violation> {
    let denied = requests(template).into_iter().filter_map(|(field, wanted)| {
        denial(policy, &wanted).map(|message| Violation { field, message })
    });
    let runtime = EngineAccess::Runtime(template.runtime.clone());
    let runtime = (!template.runtime.is_empty() && !policy.grants(&runtime)).then(|| Violation {
        field: "runtime".to_owned(),
        message: not_allowed(&runtime.to_string()),
    });
    let docker = (template.allow_docker && !policy.grants(&EngineAccess::Docker)).then(|| Violation {
        field: "allow_docker".to_owned(),
        message: format!(
            "the host policy does not allow Docker inside a space, with which root there can take over \
             the machine: {ASK_ADMIN} `knot host-policy allow docker`"
        ),
    });
    denied.chain(runtime).chain(docker).collect()
}

/// Like [`violations`], for a template that is saved: leaves out values with expressions, which are
/// only known at a start.
pub fn violations_when_saved(policy: &HostPolicy, template: &Template) -> Vec<Violation> {
    let mut plain = template.clone();
    plain.mounts.retain(|_, source| !source.contains("${{"));
    if plain.network.contains("${{") {
        plain.network.clear();
    }
    // The reader is an author, and often an admin.
    let for_author = |Violation { field, message }| {
        let message = match message.split_once(ASK_ADMIN) {
            Some((why, command)) => {
                format!("{why}run{command}, which needs the permission `host-policy`")
            }
            None => message,
        };
        Violation { field, message }
    };
    violations(policy, &plain).into_iter().map(for_author).collect()
}

/// Returns whether a template asks anything of the host.
pub(super) fn is_needed(template: &Template) -> bool {
    !requests(template).is_empty() || !template.runtime.is_empty() || template.allow_docker
}

/// Returns everything that a template asks of the host, each with the field that asks for it.
fn requests(template: &Template) -> Vec<(String, HostAccess)> {
    if template.platform.parse::<Platform>().is_ok_and(|platform| !platform.runs_containers()) {
        return Vec::new();
    }
    let mounts = template
        .mounts
        .iter()
        .map(|(path, source)| (format!("mounts/{path}"), HostAccess::mount(source)));
    let devices = template.devices.iter().map(|device| {
        let path = device.split(':').next().unwrap_or(device);
        (format!("devices/{device}"), HostAccess::Device(path.to_owned()))
    });
    let added = template.capabilities.iter().filter(|name| !name.starts_with('-'));
    let capabilities =
        added.map(|name| (format!("capabilities/{name}"), HostAccess::capability(name)));
    let others = [
        (!template.network.is_empty(), "network", HostAccess::Network(template.network.clone())),
        (template.allow_sudo, "allow_sudo", HostAccess::Sudo),
        (!template.job.is_empty(), "job", HostAccess::Job),
        (template.privileged, "privileged", HostAccess::Any),
    ];
    let others = others.into_iter().filter(|(is_set, ..)| *is_set);
    let others = others.map(|(_, field, wanted)| (field.to_owned(), wanted));
    mounts.chain(devices).chain(capabilities).chain(others).collect()
}

/// Returns why the policy does not allow something, and what to do; `None` if it allows it.
fn denial(policy: &HostPolicy, wanted: &HostAccess) -> Option<String> {
    if policy.allows(wanted) {
        return None;
    }
    if let HostAccess::Mount { directory, .. } = wanted
        && let Some(parent) = policy.writable_parent(directory)
    {
        return Some(format!(
            "{directory} cannot be mounted: spaces can write to {parent}, so they could replace \
             {directory} by a link to any other directory of the host; mount {parent} instead"
        ));
    }
    if *wanted == HostAccess::Any {
        return Some(format!(
            "the host policy does not allow `privileged`, with which a space can take over its \
             machine: {ASK_ADMIN} `knot host-policy allow any`"
        ));
    }
    Some(not_allowed(&wanted.to_string()))
}

/// Returns the message for an element that the policy lacks.
pub(crate) fn not_allowed(element: &str) -> String {
    // Users may have chosen a part of it, and admins paste the command into their shell.
    let quoted = shlex::try_quote(element).unwrap_or_default();
    format!(
        "the host policy does not allow {element}: {ASK_ADMIN} `knot host-policy allow {quoted}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use knot_templates::render::{Named, Names, render};

    fn policy(allowed: &[&str]) -> HostPolicy {
        HostPolicy {
            allowed: allowed.iter().filter_map(|text| text.parse().ok()).collect(),
            granted: allowed.iter().filter_map(|text| text.parse().ok()).collect(),
        }
    }

    fn template() -> Template {
        Template {
            name: "a".to_owned(),
            platform: "docker".to_owned(),
            image: "debian".to_owned(),
            ..Template::default()
        }
    }

    fn mounting(source: &str) -> Template {
        Template { mounts: [("/data".to_owned(), source.to_owned())].into(), ..template() }
    }

    #[test]
    fn everything_that_a_template_asks_of_the_host_needs_an_element() {
        let greedy = Template {
            platform: "nomad".to_owned(),
            devices: ["/dev/kvm:/dev/kvm:rw".to_owned()].into(),
            capabilities: ["SYS_PTRACE".to_owned(), "-NET_RAW".to_owned()].into(),
            network: "host".to_owned(),
            allow_sudo: true,
            job: "job {}".to_owned(),
            ..mounting("/srv/data:ro")
        };
        let elements = [
            ("mounts//data", "mount:/srv/data:ro"),
            ("devices//dev/kvm:/dev/kvm:rw", "device:/dev/kvm"),
            ("capabilities/SYS_PTRACE", "capability:SYS_PTRACE"),
            ("network", "network:host"),
            ("allow_sudo", "sudo"),
            ("job", "job"),
        ];
        let denied = violations(&HostPolicy::default(), &greedy);
        assert_eq!(denied.len(), elements.len(), "{denied:?}");
        for (violation, (field, element)) in denied.iter().zip(elements) {
            assert_eq!(violation.field, field);
            let command = format!("`knot host-policy allow {element}`");
            assert!(violation.message.contains(&command), "{violation}");
        }
        let all = policy(&elements.map(|(_, element)| element));
        assert_eq!(violations(&all, &greedy), []);
        assert_eq!(violations(&HostPolicy::default(), &template()), []);
    }

    #[test]
    fn a_runtime_needs_its_own_element_and_privileges_need_any() {
        let template = Template { runtime: "kata".to_owned(), privileged: true, ..template() };
        let denied = |allowed: &[&str]| {
            Vec::from_iter(violations(&policy(allowed), &template).into_iter().map(|one| one.field))
        };
        assert_eq!(denied(&["sudo", "runtime:other"]), ["privileged", "runtime"]);
        assert_eq!(denied(&["runtime:kata", "docker"]), ["privileged"]);
        assert!(denied(&["any"]).is_empty());
    }

    /// A user who sets parameters can enter anything that passes the rules for templates.
    #[test]
    fn parameters_cannot_leave_an_allowed_directory() {
        let policy = policy(&["mount:/srv/homes/*"]);
        let template = Template {
            parameters: [("x/type".to_owned(), "text".to_owned())].into(),
            ..mounting("/srv/homes/${{ .param.x }}")
        };
        assert_eq!(violations_when_saved(&policy, &template), []);
        let started_with = |value: &str| {
            let mut names = Names::default();
            names.insert("param.x", Named::text(value));
            match render(&template, &names) {
                Ok(filled) => violations(&policy, &filled),
                Err(invalid) => vec![invalid],
            }
        };
        assert_eq!(started_with("anna"), []);
        for value in ["", "..", "../../etc", "anna/link", "anna/..", "${{", "${{ /../../etc }}"] {
            assert_ne!(started_with(value), [], "{value}");
        }
    }

    #[test]
    fn a_command_in_a_message_is_safe_to_paste() {
        let [denied] = violations(&policy(&[]), &mounting("/srv/$(reboot)")).try_into().unwrap();
        assert!(denied.message.contains("allow 'mount:/srv/$(reboot)'"), "{denied}");
    }

    #[test]
    fn platforms_without_containers_ask_nothing_of_the_host() {
        let local =
            Template { platform: "local".to_owned(), network: "host".to_owned(), ..template() };
        assert_eq!(violations(&HostPolicy::default(), &local), []);
    }
}

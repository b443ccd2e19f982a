//! Checks what a template asks of the machine that runs its containers, such as bind mounts.

use knot_core::{
    model::{EngineAccess, HostAccess, HostPolicy, Template},
    replica::Replica,
};
use knot_engine::Platform;
use knot_templates::{
    powers::{self, Power, Request},
    rules::Violation,
};

/// An element of the policy.
enum Element {
    Host(HostAccess),
    Engine(EngineAccess),
}

impl Element {
    fn text(&self) -> String {
        match self {
            Self::Host(access) => access.to_string(),
            Self::Engine(access) => access.to_string(),
        }
    }
}

/// The reader of a message, who determines its remedy.
#[derive(Clone, Copy)]
enum Reader {
    /// A user who starts a space.
    User,
    /// The author of a template, who is often an admin.
    Author,
}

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
    denials(policy, needed(template), Reader::User)
}

/// Like [`violations`], for a template that is saved: leaves out values with expressions, which are
/// only known at a start.
pub fn violations_when_saved(policy: &HostPolicy, template: &Template) -> Vec<Violation> {
    let mut known = needed(template);
    known.retain(|(request, _)| match request.power {
        Power::Mount | Power::Network => !request.value.contains("${{"),
        Power::Device
        | Power::Capability
        | Power::Sudo
        | Power::Job
        | Power::Privileged
        | Power::Runtime
        | Power::Docker
        | Power::PublishedPort
        | Power::PrivateImage => true,
    });
    denials(policy, known, Reader::Author)
}

/// Returns whether a template needs any element of the policy.
pub(crate) fn is_needed(template: &Template) -> bool {
    !needed(template).is_empty()
}

/// Returns whether the helpers of a template's spaces use anything that the policy limits.
pub fn limits_helpers(template: &Template) -> bool {
    powers::requests(template).iter().any(|request| match request.power {
        Power::Network | Power::Job => true,
        Power::Mount
        | Power::Device
        | Power::Capability
        | Power::Sudo
        | Power::Privileged
        | Power::Runtime
        | Power::Docker
        | Power::PublishedPort
        | Power::PrivateImage => false,
    })
}

/// Returns the requests of a template that the policy must allow, each with its element.
fn needed(template: &Template) -> Vec<(Request<'_>, Element)> {
    if template.platform.parse::<Platform>().is_ok_and(|platform| !platform.runs_containers()) {
        return Vec::new();
    }
    let requests = powers::requests(template).into_iter();
    requests.filter_map(|request| element(&request).map(|element| (request, element))).collect()
}

fn element(&Request { power, value, .. }: &Request<'_>) -> Option<Element> {
    Some(match power {
        Power::Mount => Element::Host(HostAccess::mount(value)),
        Power::Device => Element::Host(HostAccess::Device(value.to_owned())),
        Power::Capability => Element::Host(HostAccess::capability(value)),
        Power::Network => Element::Host(HostAccess::Network(value.to_owned())),
        Power::Sudo => Element::Host(HostAccess::Sudo),
        Power::Job => Element::Host(HostAccess::Job),
        Power::Privileged => Element::Host(HostAccess::Any),
        Power::Runtime => Element::Engine(EngineAccess::Runtime(value.to_owned())),
        Power::Docker => Element::Engine(EngineAccess::Docker),
        // Every author may ask for these.
        Power::PublishedPort | Power::PrivateImage => return None,
    })
}

fn denials(
    policy: &HostPolicy,
    needed: Vec<(Request<'_>, Element)>,
    reader: Reader,
) -> Vec<Violation> {
    let denied = needed.into_iter().filter_map(|(Request { field, .. }, wanted)| {
        denial(policy, &wanted, reader).map(|message| Violation { field, message })
    });
    denied.collect()
}

/// Returns why the policy does not allow something, and what to do; `None` if it allows it.
fn denial(policy: &HostPolicy, wanted: &Element, reader: Reader) -> Option<String> {
    let is_allowed = match wanted {
        Element::Host(access) => policy.allows(access),
        Element::Engine(access) => policy.grants(access),
    };
    if is_allowed {
        return None;
    }
    let element = wanted.text();
    if let Element::Host(HostAccess::Mount { directory, .. }) = wanted
        && let Some(parent) = policy.writable_parent(directory)
    {
        return Some(format!(
            "{directory} cannot be mounted: spaces can write to {parent}, so they could replace \
             {directory} by a link to any other directory of the host; mount {parent} instead"
        ));
    }
    let what = match wanted {
        Element::Host(HostAccess::Any) => {
            "`privileged`, with which a space can take over its machine"
        }
        Element::Engine(EngineAccess::Docker) => {
            "Docker inside a space, with which root there can take over the machine"
        }
        Element::Host(_) | Element::Engine(_) => element.as_str(),
    };
    // Users may have chosen a part of it, and admins paste the command into their shell.
    let quoted = shlex::try_quote(&element).unwrap_or_default();
    let command = format!("`knot host-policy allow {quoted}`");
    let remedy = match reader {
        Reader::User => format!("ask an admin to run {command}"),
        Reader::Author => format!("run {command}, which needs the permission `host-policy`"),
    };
    Some(format!("the host policy does not allow {what}: {remedy}"))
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
    fn the_remedy_depends_on_the_reader_and_not_on_words_in_a_value() {
        let template = mounting("/ask an admin to run");
        let why = "the host policy does not allow mount:/ask an admin to run";
        let command = "`knot host-policy allow 'mount:/ask an admin to run'`";
        let [for_user] = violations(&policy(&[]), &template).try_into().unwrap();
        assert_eq!(for_user.message, format!("{why}: ask an admin to run {command}"));
        let [for_author] = violations_when_saved(&policy(&[]), &template).try_into().unwrap();
        let expected = format!("{why}: run {command}, which needs the permission `host-policy`");
        assert_eq!(for_author.message, expected);
    }

    #[test]
    fn platforms_without_containers_ask_nothing_of_the_host() {
        let local =
            Template { platform: "local".to_owned(), network: "host".to_owned(), ..template() };
        assert_eq!(violations(&HostPolicy::default(), &local), []);
    }
}

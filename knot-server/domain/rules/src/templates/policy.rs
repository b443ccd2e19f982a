//! Changes the host policy: what templates may ask of the machines that run containers.

use knot_core::model::{self, EngineAccess, HostAccess};
use knot_facts::host_policy;
use knot_input::{keyword, path};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

/// An element of one of the policy's two sets, which users see as one list.
enum Element {
    Host(HostAccess),
    Engine(EngineAccess),
}

impl Element {
    fn parse(text: &str) -> Result<Self, model::ParseHostAccessError> {
        text.parse().map(Self::Host).or_else(|_| text.parse().map(Self::Engine))
    }
}

/// Returns all elements of a policy, sorted.
pub fn elements(policy: &model::HostPolicy) -> Vec<String> {
    let granted = policy.granted.iter().map(ToString::to_string);
    let mut all: Vec<_> = policy.allowed.iter().map(ToString::to_string).chain(granted).collect();
    all.sort();
    all
}

/// Allows templates to ask for something, or no longer allows it.
pub async fn change(app: &App, caller: &Caller, element: &str, allow: bool) -> Result<(), Problem> {
    permissions::check(caller, Action::HostPolicy)?;
    let access = Element::parse(&normal(element))
        .map_err(|error| Problem::new(Code::InvalidValue, error.to_string()).of_field("access"))?;
    let (id, current) = (model::HostPolicy::id(), host_policy::current(&app.replica));
    let is_allowed = |access: &Element| match access {
        Element::Host(access) => current.allowed.contains(access),
        Element::Engine(access) => current.granted.contains(access),
    };
    // An older server may have stored the element in another spelling.
    let access = Element::parse(element)
        .ok()
        .filter(|stored| !allow && is_allowed(stored))
        .unwrap_or(access);
    if !allow && !is_allowed(&access) {
        return Err(Problem::not_found("element of the host policy", element));
    }
    let edit = app.replica.put::<model::HostPolicy, _>(id, caller.author(), move |policy| {
        match (&access, allow) {
            (Element::Host(access), true) => policy.insert(model::HostPolicy::allowed, access),
            (Element::Host(access), false) => policy.remove(model::HostPolicy::allowed, access),
            (Element::Engine(access), true) => policy.insert(model::HostPolicy::granted, access),
            (Element::Engine(access), false) => policy.remove(model::HostPolicy::granted, access),
        }
        Ok(())
    });
    edit.await?;
    tracing::info!(element, allow, user = %caller.user, "host policy changed");
    Ok(())
}

/// Returns an element as templates ask for it, however its keywords and paths are spelt.
fn normal(element: &str) -> String {
    let element = keyword::normal_prefix(element);
    match element.split_once(':') {
        Some(("mount", source)) => format!("mount:{}", path::mount_source(source)),
        Some(("device", device)) => format!("device:{}", path::normal(device)),
        Some(("capability", name)) => format!("capability:{}", keyword::capability(name)),
        Some(("registry", address)) => {
            let host = address.split_once("://").map_or(address, |(_, host)| host);
            format!("registry:{}", host.trim_end_matches('/'))
        }
        _ => element,
    }
}

//! Reads the properties that `devcontainer.json`, Features and the metadata of images share.

use knot_input::keyword;

use super::{Layer, Request, Resource, Stage, local, port_range, user};
use crate::{
    checkout::Place,
    image::ImageConfig,
    json,
    mount::{Mount, Spelling},
    node::Node,
    report::{Error, Omissions, UNSUPPORTED, quote},
    variables::{Late, Scope},
};

/// Maximum number of entries in the metadata of an image.
const MAX_ENTRIES: usize = 200;
/// Maximum number of programs that one command runs in parallel.
const MAX_PARALLEL: usize = 32;

/// The properties of `devcontainer.json` that other modules read, or that mean nothing in a space.
const ELSEWHERE: &str = "name image build dockerFile context dockerComposeFile service runServices \
    features overrideFeatureInstallOrder runArgs workspaceFolder workspaceMount initializeCommand init \
    shutdownAction updateRemoteUserUID otherPortsAttributes description";
/// The properties that a Feature can set, apart from its commands.
const OF_FEATURES: &str = "privileged capAdd securityOpt entrypoint mounts customizations";
/// The properties that are lists.
const LISTS: &str = "capAdd securityOpt mounts forwardPorts runServices overrideFeatureInstallOrder \
    installsAfter legacyIds";
/// The properties that say where the image comes from.
const OF_BASE: &str = "image build dockerFile context dockerComposeFile service";
/// The other properties whose variables are replaced without secrets, apart from mounts and `runArgs`.
const STORED: &str = "runServices features overrideFeatureInstallOrder workspaceFolder workspaceMount \
    containerUser remoteUser customizations portsAttributes";

/// The kind of source. Each kind can set other properties.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    File,
    Feature,
    Image,
}

/// Reads an object. A property that cannot be read becomes an omission.
pub(crate) fn read(
    source: &str,
    object: &Node,
    kind: Kind,
    scope: Scope<'_>,
    omissions: &mut Omissions,
) -> Layer {
    let mut reader = Reader { layer: Layer::new(source), scope, omissions };
    for (key, value) in object.entries() {
        let is_in = |list: &str| list.split(' ').any(|listed| listed == key);
        if is_in(LISTS) && !value.is_list() && !value.is_null() {
            reader.omissions.add(source, &value.describe(key), "expected a list: put it in [ ]");
            continue;
        } else if is_in(OF_BASE)
            || is_in(STORED)
            || (kind, key.as_str()) == (Kind::Feature, "containerEnv")
        {
            local::report(source, (key, value), false, scope.place, reader.omissions);
        } else if kind == Kind::File && key == Stage::Initialize.name() {
            reader.layer.initialize_uses.extend(local::names(key, value, scope.place));
        }
        let applies = match kind {
            _ if value.is_null() || is_in(ELSEWHERE) => false,
            Kind::Feature => is_in(OF_FEATURES) || Stage::named(key).is_some(),
            Kind::Image => key != "id",
            // Comments and extensions have keys such as `//`, `$schema` and `x-note`.
            Kind::File => key.starts_with(char::is_alphabetic) && !key.starts_with("x-"),
        };
        if !applies {
            continue;
        }
        let result = match key.as_str() {
            "entrypoint" if kind == Kind::File => Err(UNSUPPORTED.to_owned()),
            _ => reader.property(key, value),
        };
        if let Err(why) = result {
            reader.omissions.add(source, &value.describe(key), &why);
        }
    }
    reader.layer
}

/// Adds a variable to an error, if the image of the configuration depends on one that is empty.
pub(crate) fn explain(error: Error, object: &Node, place: &Place) -> Error {
    let first = |key| Some((key, local::names(key, object.get(key), place).pop_first()?));
    match OF_BASE.split(' ').find_map(first) {
        Some((key, name)) => error.and(&format!("in `{key}`, {}", local::explain(&name))),
        None => error,
    }
}

/// Reads the label `devcontainer.metadata` of an image: a list of objects, or one object.
pub(crate) fn of_image(
    image: &ImageConfig,
    scope: Scope<'_>,
    omissions: &mut Omissions,
) -> Vec<Layer> {
    const LABEL: &str = "the label devcontainer.metadata";
    let text = knot_input::text::decode(image.metadata.as_deref().unwrap_or_default().as_bytes());
    let parsed = text.map_err(|why| why.to_string());
    let parsed = parsed.and_then(|text| json::parse(LABEL, &text).map_err(|why| why.to_string()));
    let label = parsed.and_then(|label| match label.one_or_many() {
        items if items.len() <= MAX_ENTRIES && items.iter().all(Node::is_map) => Ok(label),
        _ => Err(format!("expected an object, or a list of at most {MAX_ENTRIES} objects")),
    });
    let label = label.inspect_err(|why| omissions.add(&image.name, LABEL, why)).unwrap_or_default();
    let layers = label.one_or_many().iter().map(|entry| Layer {
        origin: quote(entry.get("id").word().unwrap_or(&image.name)),
        ..read(&image.name, entry, Kind::Image, scope, omissions)
    });
    layers.collect()
}

/// Returns the programs of a command: a string, a list of arguments, or an object of these.
pub(crate) fn programs(command: &Node) -> Result<Vec<Vec<String>>, String> {
    let program = |node: &Node| match node {
        Node::Text(line) if line.trim().is_empty() => Some(Vec::new()),
        Node::Text(line) => Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), line.clone()]),
        Node::List(_) | Node::Null => node.texts(),
        _ => None,
    };
    let programs: Option<Vec<_>> = match command {
        Node::Map(entries) => entries.iter().map(|(_, node)| program(node)).collect(),
        node => program(node).map(|program| vec![program]),
    };
    let mut programs =
        programs.ok_or("expected a string, a list of strings, or an object of these")?;
    programs.retain(|program| !program.is_empty());
    if programs.len() > MAX_PARALLEL {
        return Err(format!("too many commands: expected at most {MAX_PARALLEL}"));
    }
    Ok(programs)
}

struct Reader<'a> {
    layer: Layer,
    scope: Scope<'a>,
    omissions: &'a mut Omissions,
}

impl Reader<'_> {
    fn property(&mut self, key: &str, value: &Node) -> Result<(), String> {
        let scope = self.scope;
        let text = || value.text().ok_or("expected a string");
        let boolean = || value.boolean().ok_or("expected true or false");
        let layer = &mut self.layer;
        match key {
            "waitFor" => {
                let stage = Stage::named(text()?);
                layer.wait_for =
                    Some(stage.ok_or("expected a command, such as postCreateCommand")?);
            }
            "containerUser" => layer.set_user(&scope.substitute(text()?))?,
            "remoteUser" => layer.remote_user = user(&scope.substitute(text()?))?,
            "userEnvProbe" => layer.probe = Some(probe(text()?)?.to_owned()),
            "overrideCommand" => layer.override_command = Some(boolean()?),
            "entrypoint" => {
                layer.entrypoint = Some(text()?.to_owned()).filter(|text| !text.is_empty())
            }
            "privileged" if boolean()? => layer.request("privileged: true", Request::Privileged),
            "privileged" => {}
            "containerEnv" | "remoteEnv" | "customizations" | "secrets" | "portsAttributes"
            | "hostRequirements"
                if !value.is_map() =>
            {
                return Err("expected an object".to_owned());
            }
            "customizations" => layer.customizations = scope.substitute_for_editor(value).to_json(),
            "secrets" => layer.secrets.extend(value.entries().iter().map(|(name, _)| quote(name))),
            "containerEnv" | "remoteEnv" | "portsAttributes" | "hostRequirements" => {
                for (name, value) in value.entries() {
                    if let Err(why) = self.entry(key, name, value) {
                        self.omissions.add(&self.layer.source, &format!("{key}: {name}"), &why);
                    }
                }
            }
            "capAdd" | "securityOpt" | "mounts" | "forwardPorts" | "appPort" => {
                // Only `appPort` gets here without a list.
                for item in value.one_or_many() {
                    let (what, mounts) = (item.describe(key), self.layer.mounts.len());
                    if let Err(why) = self.item(key, &what, &scope.substitute_all(item)) {
                        self.omissions.add(&self.layer.source, &what, &why);
                    }
                    let Layer { source, mounts: all, .. } = &self.layer;
                    let is_omitted =
                        key == "mounts" && all.get(mounts).is_none_or(Mount::is_of_host);
                    local::report(source, (key, item), is_omitted, scope.place, self.omissions);
                }
            }
            _ => {
                let stage = Stage::named(key)
                    .ok_or("knot does not know this property; check its spelling")?;
                let programs = programs(value)?;
                layer.hooks.extend((!programs.is_empty()).then_some((stage, programs)));
            }
        }
        Ok(())
    }

    /// Reads an entry of the object `key`.
    fn entry(&mut self, key: &str, name: &str, value: &Node) -> Result<(), String> {
        let text = || value.text().map(str::to_owned).ok_or("expected a string");
        let layer = &mut self.layer;
        match key {
            "remoteEnv" if value.is_null() => layer.remote_environment.push((name.into(), None)),
            "portsAttributes" => self.port_attributes(name, value)?,
            _ if value.is_null() => {}
            "remoteEnv" => layer.remote_environment.push((name.into(), Some(text()?))),
            "containerEnv" => layer.environment.push((name.into(), Late::Json(text()?))),
            _ => {
                let what = value.describe(&format!("{key}.{name}"));
                match name {
                    "cpus" => layer.request_amount(&what, Resource::Cpus, &text()?)?,
                    "memory" => layer.request_amount(&what, Resource::Memory, &text()?)?,
                    "storage" => layer.request_amount(&what, Resource::Storage, &text()?)?,
                    "gpu" if matches!(value.text(), Some("false" | "optional")) => {}
                    "gpu" => layer.request(&what, Request::Gpu),
                    _ => return Err(UNSUPPORTED.to_owned()),
                }
            }
        }
        Ok(())
    }

    fn port_attributes(&mut self, name: &str, attributes: &Node) -> Result<(), String> {
        let range = port_range(name).or_else(|| port_range(name.split_once(':')?.1));
        let (first, last) = range.ok_or("knot names ports only by their numbers")?;
        if first == last && attributes.get("onAutoForward").text() != Some("ignore") {
            self.layer.ports.insert(first, String::new());
        }
        if let Some(label) = attributes.get("label").word() {
            self.layer.labels.push((first, last, quote(&self.scope.substitute(label))));
        }
        if attributes.get("protocol").text() == Some("https") {
            let why = format!("only a template can say that a port expects TLS: {first}/https");
            self.omissions.add(
                &self.layer.source,
                &format!("portsAttributes: {name}: protocol"),
                &why,
            );
        }
        Ok(())
    }

    /// Reads an item of the list `key`.
    fn item(&mut self, key: &str, what: &str, item: &Node) -> Result<(), String> {
        let (layer, place) = (&mut self.layer, self.scope.place);
        if key == "mounts" {
            let directory =
                self.scope.compose_directory.map_or_else(|| place.opened(), str::to_owned);
            layer.mount(what, &Spelling::long(item), (place, &directory), self.omissions);
            return Ok(());
        }
        let text = item.text().ok_or("expected a string or a number")?;
        match (key, text.split_once(':')) {
            ("capAdd", _) => layer.request(what, Request::Capability(text.to_owned())),
            ("securityOpt", _) => layer.request(what, Request::SecurityOption),
            ("forwardPorts", Some((host, port))) if host.contains(char::is_alphabetic) => {
                let (port, _) = port_range(port).ok_or("invalid port: expected HOST:PORT")?;
                layer.foreign_ports.push((quote(host), port));
            }
            _ => layer.add_ports(text)?,
        }
        Ok(())
    }
}

/// Returns the options of the shell for a value of `userEnvProbe`.
fn probe(text: &str) -> Result<&'static str, &'static str> {
    let probes = [
        ("none", ""),
        ("loginShell", "-lc"),
        ("interactiveShell", "-ic"),
        ("loginInteractiveShell", "-lic"),
    ];
    let found = probes.into_iter().find(|(name, _)| keyword::find(text, [*name]).is_some());
    let found =
        found.ok_or("expected none, loginShell, interactiveShell or loginInteractiveShell")?;
    Ok(found.1)
}

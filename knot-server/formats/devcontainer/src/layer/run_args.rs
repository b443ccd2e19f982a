//! Translates `runArgs`, the options of `docker run`. None of them reaches the engine.

use super::{Layer, Request, Resource, UNPUBLISHED, local};
use crate::{
    checkout::Checkout,
    env_file,
    mount::{Mount, Spelling},
    node::Node,
    report::{Omissions, UNSUPPORTED, harmless},
    variables::{Late, Scope},
};

/// The options that have no value.
const SWITCHES: &str = "--privileged --init --rm --interactive --tty --detach --read-only \
    --publish-all --oom-kill-disable --no-healthcheck -i -t -d -it -ti -itd -dit -P";
/// The options that mean nothing in a space.
const HARMLESS: &str = "--init --rm --interactive --tty --detach -i -t -d -it -ti -itd -dit --name \
    --label -l --restart --pull --stop-timeout --stop-signal";

/// Returns the layer of the arguments. The entries of `--env-file` go to `file`, because `containerEnv`
/// overrides them.
pub(crate) fn read(
    arguments: &Node,
    file: &mut Layer,
    checkout: &Checkout<'_>,
    scope: Scope<'_>,
    omissions: &mut Omissions,
) -> Layer {
    let mut layer = Layer::new(&file.source);
    let Some(arguments) = arguments.texts() else {
        omissions.add(&file.source, "runArgs", "expected a list of strings");
        return layer;
    };
    let (place, root) = (scope.place, scope.place.opened());
    let mut arguments = arguments.iter().map(|argument| argument.trim()).peekable();
    while let Some(argument) = arguments.next() {
        let (option, value) = split(argument);
        let is_in = |list: &str| list.split(' ').any(|listed| listed == option);
        let separate =
            arguments.next_if(|next| value.is_none() && !is_in(SWITCHES) && !next.starts_with('-'));
        let what = format!("runArgs: {argument} {}", separate.unwrap_or_default());
        let (what, raw) = (what.trim_end(), value.or(separate).unwrap_or_default());
        let value = &scope.substitute(raw);
        let (mut result, mounts) = (Ok(()), layer.mounts.len());
        match option {
            _ if argument.is_empty() || is_in(HARMLESS) => {}
            // It maps the user of the local machine, and there is none.
            "--userns" if value.starts_with("keep-id") => {}
            "--env" | "-e" => layer.environment.push(match raw.split_once('=') {
                Some((name, value)) => (name.to_owned(), Late::Json(value.to_owned())),
                None => (raw.to_owned(), Late::Inherited(raw.to_owned())),
            }),
            "--env-file" => {
                let read = |path: String| {
                    checkout.required(&file.source, &path).map_err(|why| why.to_string())
                };
                let text = place.resolve(&root, value).and_then(read).and_then(|text| {
                    scope.budget.spend(text.len() * 8).map(|()| env_file::literal(&text))
                });
                result = text.map(|entries| file.files.extend(entries));
            }
            "--user" | "-u" => result = layer.set_user(value),
            "--workdir" | "-w" if value.starts_with('/') => layer.directory = Some(value.clone()),
            "--add-host" => result = layer.add_host(value),
            "--publish" | "-p" => result = layer.add_ports(value).and(Err(harmless(UNPUBLISHED))),
            "--expose" => result = layer.expose(value),
            "--volume" | "-v" => {
                layer.mount(what, &Spelling::short(value), (place, &root), omissions)
            }
            "--mount" => {
                layer.mount(
                    what,
                    &Spelling::long(&Node::Text(value.clone())),
                    (place, &root),
                    omissions,
                );
            }
            "--shm-size" => result = layer.request_amount(what, Resource::SharedMemory, value),
            "--memory" | "-m" => result = layer.request_amount(what, Resource::Memory, value),
            "--cpus" => result = layer.request_amount(what, Resource::Cpus, value),
            "--privileged" if value == "false" => {}
            "--privileged" => layer.request(what, Request::Privileged),
            "--cap-add" => layer.request(what, Request::Capability(value.clone())),
            "--security-opt" => layer.request(what, Request::SecurityOption),
            "--device" => layer.request_device(what, value),
            "--gpus" => layer.request(what, Request::Gpu),
            "--network" | "--net" => layer.request(what, Request::Network(value.clone())),
            _ => result = Err(UNSUPPORTED.to_owned()),
        }
        if !is_in(HARMLESS) && !is_in("--env -e") {
            let is_mount = is_in("--volume -v --mount");
            let is_omitted = result.is_err()
                || (is_mount && layer.mounts.get(mounts).is_none_or(Mount::is_of_host));
            let setting = ("runArgs", &Node::Text(raw.to_owned()));
            local::report(&file.source, setting, is_omitted, place, omissions);
        }
        if let Err(why) = result {
            omissions.add(&file.source, what, &why);
        }
    }
    layer
}

/// Splits `--option=value`, `--option value` or `-ovalue`.
fn split(argument: &str) -> (&str, Option<&str>) {
    let short = argument.split_at_checked(2).filter(|(option, value)| {
        ["-e", "-u", "-v", "-p", "-m", "-w", "-l"].contains(option) && !value.is_empty()
    });
    match short.or_else(|| argument.split_once(['=', ' '])) {
        Some((option, value)) if short.is_some() => {
            (option, Some(value.trim_start_matches(['=', ' '])))
        }
        Some((option, value)) => (option, Some(value.trim_start())),
        None => (argument, None),
    }
}

//! The properties of `devcontainer.json`.

use knot_devcontainer::{Base, Config, Files, Reading, Recipe, Stage, alternatives, choose};

use crate::fixture::{Repository, omitted, pairs};

/// Has comments, trailing commas, old names, variables, and each form of a command.
pub(crate) const SAMPLE: &str = r#"// A comment with "quotes".
{
  "$schema": "x", "name": "Größe // not a comment", /* a comment */
  "image": "registry.example/base:1",
  "workspaceMount": "source=${localWorkspaceFolder}/,target=/src/${localWorkspaceFolderBasename}/,type=bind",
  "workspaceFolder": "/src/${localWorkspaceFolderBasename}/web",
  "extensions": ["a.old"], "settings": {"x": 1.5, "y": "old"},
  "customizations": {"vscode": {"extensions": ["a.new"], "settings": {"y": "${workspaceFolder}:${env:PATH}"}}},
  "containerEnv": {"A": "${localEnv:TOKEN:none}", "B": 5433, "C": "${containerWorkspaceFolderBasename} ${OTHER}",},
  "remoteEnv": {"PATH": "${containerEnv:PATH}:/opt", "GONE": null},
  "initializeCommand": "echo ${env:TOKEN}",
  "onCreateCommand": ["touch", "${containerWorkspaceFolder}/a b"],
  "postCreateCommand": {"one": "a && b", "two": ["c"]},
  "postStartCommand": ""
  "forwardPorts": [3000, "localhost:3001"], "appPort": "80:8080",
  "portsAttributes": {"3000": {"label": "Web"}, "9229": {"onAutoForward": "ignore"}},
  "secrets": {"TOKEN": {}, "KEY": {"description": "d"}},
  "init": true, "shutdownAction": "none",
}
"#;

/// The label of an image whose entries the file overrides or extends.
pub(crate) const METADATA: &str = r#"[
  {"id": "example/shell", "postCreateCommand": "first", "entrypoint": "/init", "capAdd": ["SYS_PTRACE"]},
  {"remoteUser": "dev", "waitFor": "postCreateCommand", "containerEnv": {"A": "image", "D": "image"},
   "forwardPorts": [22], "customizations": {"vscode": {"extensions": ["a.image", "A.New"]}}}
]"#;

#[test]
fn the_file_is_merged_with_the_metadata_of_its_image() {
    let mut repository = Repository::new(SAMPLE).secret("TOKEN", "${env:TOKEN}!");
    repository.image.metadata = Some(METADATA.into());
    let plan = repository.plan();
    assert_eq!([&plan.checkout, &plan.folder], ["/src/app", "/src/app/web"]);
    assert_eq!([&plan.container_user, &plan.remote_user], ["", "dev"]);
    assert_eq!(
        pairs(&plan.environment),
        ["A=${env:TOKEN}!", "B=5433", "C=web ${OTHER}", "D=image"]
    );
    assert_eq!(
        plan.remote_environment,
        [("GONE".into(), None), ("PATH".into(), Some("/bin:/opt".into()))].into()
    );
    let hooks: Vec<_> =
        plan.hooks.iter().map(|hook| format!("{} {:?}", hook.name, hook.programs)).collect();
    assert_eq!(
        hooks,
        [
            r#"onCreateCommand [["touch", "/src/app/web/a b"]]"#,
            r#"postCreateCommand of example/shell [["/bin/sh", "-c", "first"]]"#,
            r#"postCreateCommand [["/bin/sh", "-c", "a && b"], ["c"]]"#,
        ]
    );
    assert_eq!((plan.wait_for, plan.probe.as_deref()), (Stage::PostCreate, Some("-lic")));
    assert_eq!(pairs(&plan.ports), ["22=", "3000=Web", "3001=", "8080="]);
    assert_eq!(plan.extensions, ["a.image", "a.new", "a.old"]);
    assert!(plan.customizations.contains(r#""y":"${workspaceFolder}:${env:PATH}""#));
    assert_eq!([&plan.missing_secrets, &plan.entrypoints], [&["KEY"], &["/init"]]);
    assert_eq!((omitted(&plan), &*plan.omissions[0].source), (vec!["capAdd: SYS_PTRACE"], "base"));
    assert!(plan.command.is_empty());
    let initialize =
        repository.config().unwrap().initialize(&repository.place, &repository.variables);
    assert_eq!(initialize, [["/bin/sh", "-c", "echo ${env:TOKEN}!"]]);
}

#[test]
fn the_encoding_does_not_matter() {
    let windows = format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n"));
    let wide: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [windows.into_bytes(), wide, SAMPLE.replace('\n', "\r").into_bytes()] {
        assert_eq!(Repository::new(content).plan(), Repository::new(SAMPLE).plan());
    }
}

#[test]
fn errors_name_the_file_the_line_and_the_cause() {
    for (content, expected) in [
        ("{\n\"image\": ", "devcontainer.json, line 2: invalid JSON"),
        ("{\n\n“image”: 1}", "U+201C"),
        ("// nothing", "expected a JSON object"),
        (&"[".repeat(100_000), "nesting"),
        (&" ".repeat(2 << 20), "at most 1 MiB"),
        (r#"{"image": ["a"]}"#, "expected a string"),
        (r#"{"build": {"dockerfile": "Missing"}}"#, "`.devcontainer/Missing` does not exist"),
        (r#"{"build": {"dockerfile": "../../other/Dockerfile"}}"#, "outside the repository"),
        (r#"{"dockerComposeFile": "/etc/passwd"}"#, "outside the repository"),
    ] {
        Repository::new(content).assert_fails(expected);
    }
}

#[test]
fn a_default_place_wins_and_several_others_need_a_choice() {
    let all = [
        ".devcontainer/a/devcontainer.json",
        ".devcontainer/b/devcontainer.json",
        ".devcontainer.json",
        ".devcontainer/devcontainer.json",
    ]
    .map(String::from);
    assert_eq!(choose(&[], None), Ok(None));
    for count in [1, 3, 4] {
        assert_eq!(choose(&all[..count], None), Ok(Some(all[count - 1].clone())));
    }
    assert!(choose(&all[..2], None).unwrap_err().to_string().contains("--config"));
    assert_eq!(choose(&all, Some("x.json")), Ok(Some("x.json".into())));
}

#[test]
fn images_get_their_full_names_and_never_name_a_local_one() {
    let digest = format!("sha256:{}", "a".repeat(64));
    let repository = |image: &str| Repository::new(format!(r#"{{"image": "{image}"}}"#));
    for (written, full) in [
        ("debian", "docker.io/library/debian:latest"),
        ("index.docker.io/team/a:1", "docker.io/team/a:1"),
        ("Registry.Example:5000/a/b", "registry.example:5000/a/b:latest"),
        ("[::1]:5000/a", "[::1]:5000/a:latest"),
        (&format!("localhost:5000/a:1@{digest}"), &format!("localhost:5000/a@{digest}")),
    ] {
        let Some(Base::Image(image)) = repository(written).project().unwrap().base else {
            panic!()
        };
        assert_eq!((&*image.full, full.split('/').next()), (full, Some(&*image.host)));
    }
    for written in [
        "3f2a",
        &digest,
        &digest[7..],
        "localhost/knot-saved:1",
        "LocalHost/a",
        "a b",
        "a/../b",
        "-a",
        "A",
    ] {
        repository(written).assert_fails("invalid image");
    }
    for part in ["no host policy allows it", "an allowed registry and set `pull: never`"] {
        repository("localhost/tool:1").assert_fails(part);
    }
}

#[test]
fn the_template_is_the_ceiling() {
    let mut repository = Repository::new(
        r#"{"privileged": true, "capAdd": ["cap_net_admin"], "forwardPorts": [80.0],
            "hostRequirements": {"cpus": 4, "memory": "8gb", "storage": "32gb", "gpu": "optional"},
            "mounts": ["type=bind,src=/srv,dst=/srv"],
            "runArgs": ["--network", "host", "--device=/dev/kvm:/dev/kvm", "--shm-size=2g"]}"#,
    );
    let ceiling = &mut repository.ceiling;
    (ceiling.any_port, ceiling.millicpus) = (false, Some(1500));
    [ceiling.memory, ceiling.storage, ceiling.shm_size] = [Some(1 << 30); 3];
    let plan = repository.plan();
    assert_eq!(
        (plan.omissions.len(), plan.shm_size, plan.ports.len()),
        (10, Some(1 << 30), 0),
        "{:?}",
        omitted(&plan)
    );
    assert!(plan.omissions.iter().any(|omission| omission.why.contains("allows 1.5;")));
    let ceiling = &mut repository.ceiling;
    (ceiling.has_runtime, ceiling.network, ceiling.millicpus, ceiling.ports) =
        (true, "host".into(), Some(4000), [80].into());
    [ceiling.memory, ceiling.storage, ceiling.shm_size] = [Some(32 << 30); 3];
    (ceiling.capabilities, ceiling.devices) =
        (["NET_ADMIN".into()].into(), ["/dev/kvm".into()].into());
    ceiling.binds.insert("/srv".into(), "/srv".into());
    assert_eq!(repository.plan().omissions, []);
}

#[test]
fn run_args_are_translated_or_listed() {
    let plan = Repository::new(
        r#"{"containerEnv": {"A": "json", "B": "json", "KNOT_X": "1"}, "containerUser": "a", "postcreatecommand": "x", "remoteUser": [],
            "runArgs": ["--init", "--name", "x", "-e", "B=${localEnv:URL:http://a:1}", "-eC=c", "--env=TOKEN", "-e UNSET", "-u", "1000:1000",
              "--env-file", "vars", "--add-host=db:10.0.0.1", "--add-host", "host:host-gateway", "--ipc", "host", "--privileged", "-p", "1:2"]}"#,
    )
    .with("vars", "# comment\nA=file\nD=\"$x\"\n")
    .secret("TOKEN", "t")
    .plan();
    assert_eq!(pairs(&plan.environment), ["A=json", "B=http://a:1", "C=c", "D=\"$x\"", "TOKEN=t"]);
    assert_eq!([&plan.container_user, &plan.remote_user], ["1000:1000"; 2]);
    assert_eq!([pairs(&plan.hosts), pairs(&plan.ports)], [["db=10.0.0.1"], ["2="]]);
    assert_eq!(
        omitted(&plan),
        [
            "postcreatecommand: x",
            "remoteUser: []",
            "runArgs: --add-host host:host-gateway",
            "runArgs: --ipc host",
            "runArgs: --privileged",
            "runArgs: -p 1:2",
            "variable KNOT_X",
        ]
    );
}

#[test]
fn mounts_become_volumes_copies_or_omissions() {
    let mut repository = Repository::new(
        r#"{"mounts": [
            "source=cache-${devcontainerId},target=/cache,type=volume", "source=a_b,target=/a", "source=a-b,target=/b/../c/",
            {"source": "docker", "target": "/var/lib/docker", "type": "volume"},
            "source=${localWorkspaceFolder}/etc/rc,target=/etc/rc,type=bind",
            "source=${localEnv:HOME},target=/host,type=bind", "source=x,target=/.knot/agent", "source=y,target=/home"]}"#,
    );
    repository.ceiling.taken.insert("/home".into());
    let plan = repository.plan();
    let volumes: Vec<_> =
        plan.volumes.iter().map(|it| (&*it.name, &*it.path, it.is_cache)).collect();
    assert_eq!(
        volumes,
        [
            ("repo-cache", "/cache", false),
            ("repo-a-b-1ba46871", "/a", false),
            ("repo-a-b", "/c", false),
            ("repo-docker", "/var/lib/docker", true),
        ]
    );
    assert_eq!((pairs(&plan.binds), plan.omissions.len()), (vec!["/etc/rc=etc/rc".into()], 3));
}

#[test]
fn the_checkout_is_where_the_file_expects_it() {
    for (properties, checkout, folder, omissions) in [
        ("", "/workspaces/app", "/workspaces/app", 0),
        (
            r#""workspaceFolder": "/workspaces/app/web""#,
            "/workspaces/app",
            "/workspaces/app/web",
            0,
        ),
        (
            r#""workspaceMount": "type=bind,source=${localWorkspaceFolder},target=/w""#,
            "/w",
            "/w",
            0,
        ),
        (
            r#""workspaceMount": "type=bind,source=${localWorkspaceFolder}/..,target=/w", "workspaceFolder": "/w/other/a""#,
            "/w/other",
            "/w/other/a",
            0,
        ),
        (
            r#""workspaceMount": "type=volume,source=v,target=/w", "workspaceFolder": "/w""#,
            "/w",
            "/w",
            0,
        ),
        (
            r#""workspaceMount": "", "runArgs": ["-v", "${localWorkspaceFolder}:/w:Z"]"#,
            "/w",
            "/w",
            0,
        ),
        (
            r#""mounts": ["type=bind,source=${localWorkspaceFolder},target=/w"], "workspaceFolder": "/w""#,
            "/w",
            "/w",
            0,
        ),
        (
            r#""workspaceMount": "type=bind,source=${localWorkspaceFolder}/web,target=/w", "workspaceFolder": "/w""#,
            "/workspaces/app",
            "/workspaces/app/web",
            0,
        ),
        (
            r#""workspaceMount": "type=bind,source=${localWorkspaceFolder},target=/proc""#,
            "/workspaces/app",
            "/workspaces/app",
            1,
        ),
        (
            r#""workspaceMount": "type=bind,source=${localWorkspaceFolder},target=/taken", "workspaceFolder": "/taken/a""#,
            "/workspaces/app",
            "/workspaces/app/a",
            1,
        ),
    ] {
        let mut repository = Repository::new(format!("{{{properties}}}"));
        repository.ceiling.taken.insert("/taken".into());
        let plan = repository.plan();
        assert_eq!(
            (&*plan.checkout, &*plan.folder, plan.omissions.len()),
            (checkout, folder, omissions),
            "{properties}"
        );
    }
}

#[test]
fn a_configuration_opens_the_folder_that_has_its_devcontainer() {
    let text =
        br#"{"containerEnv": {"A": "${localWorkspaceFolder} ${localWorkspaceFolderBasename}"}}"#;
    let Repository { place, image, variables, ceiling, .. } = Repository::new("{}");
    for (path, folder) in [
        (".devcontainer/web/devcontainer.json", "/workspaces/app"),
        ("configs/devcontainer.json", "/workspaces/app"),
        ("api/.devcontainer.json", "/workspaces/app/api"),
        ("services/api/.devcontainer/gpu/devcontainer.json", "/workspaces/app/services/api"),
    ] {
        let read = Config::parse(path, text).unwrap().read(&place, &Files::new()).unwrap();
        let Reading::Done(project) = read else { panic!("{read:?}") };
        let plan =
            Recipe::new(&project, &image, &Default::default()).plan(&place, &variables, &ceiling);
        assert_eq!((&*plan.checkout, &*plan.folder), ("/workspaces/app", folder));
        assert_eq!(
            plan.environment["A"],
            format!("{folder} {}", folder.rsplit('/').next().unwrap())
        );
    }
    assert_eq!(alternatives(".devcontainer/web/devcontainer.json").len(), 1);
    assert_eq!(
        alternatives("api/devcontainer.json")[1..],
        ["api/.devcontainer/devcontainer.json", "api/.devcontainer.json"]
    );
}

#[test]
fn a_broken_label_is_listed_and_one_object_is_enough() {
    let mut repository = Repository::new(r#"{"overrideCommand": false, "userEnvProbe": "none"}"#);
    (repository.image.entrypoint, repository.image.command) =
        (vec!["init".into()], vec!["serve".into()]);
    repository.image.metadata = Some(r#"{"remoteUser": "dev"}"#.into());
    let plan = repository.plan();
    assert_eq!(
        (&*plan.remote_user, plan.probe, plan.command.join(" ")),
        ("dev", None, "init serve".into())
    );
    repository.image.metadata = Some("[{".into());
    assert_eq!(omitted(&repository.plan()), ["the label devcontainer.metadata"]);
}

//! Compares knot with the reference implementation, `@devcontainers/cli`. That runs in a network
//! namespace of its own, without an engine, and only with commands that read.
//!
//! `KNOT_DEVCONTAINERS` can name a directory with further files, each of which ends in `.json`.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use knot_devcontainer::{Base, Plan, Stage};
use proptest::{
    strategy::{Strategy as _, ValueTree as _},
    test_runner::TestRunner,
};
use serde_json::{Value, json};

use crate::{
    features::{graphs, order},
    fixture::{PATH, Repository},
    properties::{METADATA, SAMPLE},
};

pub(crate) const NAMESPACE: [&str; 3] = ["--user", "--map-root-user", "--net"];

struct Reference {
    node: PathBuf,
    program: PathBuf,
}

impl Reference {
    /// Returns the program that `.ci/tools` installs. If it cannot run, returns `None`, or panics in CI.
    fn find() -> Option<Self> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../../target/tools/node_modules/@devcontainers/cli/devcontainer.js");
        let arguments = ["node", "--print", "process.execPath"];
        if let Ok(output) = Command::new("unshare").args(NAMESPACE).args(arguments).output()
            && output.status.success()
            && path.exists()
        {
            let node = String::from_utf8(output.stdout).unwrap().trim_end().into();
            return Some(Self { node, program: path });
        }
        let why =
            "this test needs Node.js, network namespaces, and @devcontainers/cli of `.ci/tools`";
        assert!(!env::var("CI").is_ok_and(|value| value == "true"), "{why}");
        eprintln!("SKIPPED: {why}");
        None
    }

    /// Runs a command on a copy of a repository, and returns its JSON as if that were in `/workspaces`.
    fn run(&self, repository: &Repository, arguments: &[&str]) -> Value {
        let directory = tempfile::tempdir().unwrap();
        let parent = directory.path().canonicalize().unwrap();
        let checkout = parent.join(&repository.place.name);
        for (path, content) in &repository.files {
            fs::create_dir_all(checkout.join(path).parent().unwrap()).unwrap();
            fs::write(checkout.join(path), content).unwrap();
        }
        // The engine has no container, and one image.
        let image = json!([{"Id": "i", "Config": {"User": "", "Labels": {"devcontainer.metadata": repository.image.metadata}}}]);
        fs::write(parent.join("image"), image.to_string()).unwrap();
        fs::write(
            parent.join("script"),
            "#!/bin/sh\n[ \"$1\" != inspect ] || cat \"${0%/*}/image\"\n",
        )
        .unwrap();
        // A file that this process has written may be busy, because other threads start programs.
        assert!(
            Command::new("cp")
                .args(["script", "docker"])
                .current_dir(&parent)
                .status()
                .unwrap()
                .success()
        );
        fs::set_permissions(parent.join("docker"), fs::Permissions::from_mode(0o755)).unwrap();
        let mut command = Command::new("unshare");
        // Like a user without secrets, it has no variables to substitute.
        command.args(NAMESPACE).args(["env", "-i"]).arg(format!("TMPDIR={}", parent.display()));
        command
            .args([&self.node, &self.program])
            .args(arguments)
            .arg("--workspace-folder")
            .arg(&checkout);
        if arguments[0] == "read-configuration" {
            command
                .arg("--mount-workspace-git-root=false")
                .arg("--docker-path")
                .arg(parent.join("docker"));
        }
        let output = command.current_dir(&checkout).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout)
            .unwrap()
            .replace(parent.to_str().unwrap(), "/workspaces");
        let start = if text.starts_with('{') { 0 } else { text.find("\n{").unwrap() };
        serde_json::from_str(&text[start..]).unwrap()
    }

    /// Compares the properties as they are read, and what knot makes of them.
    fn compare(&self, name: &str, mut repository: Repository) {
        // Without a container, the reference leaves this variable.
        repository.place.id = "${devcontainerId}".into();
        let mut read = self.run(&repository, &["read-configuration"]);
        read["configuration"].as_object_mut().unwrap().remove("configFilePath");
        let expected = &read["configuration"];
        let actual: Value =
            serde_json::from_str(&repository.config().unwrap().to_json(&repository.place)).unwrap();
        assert_eq!(&actual, expected, "{name}");
        let repository = with_stand_ins(repository, expected);
        let project = match repository.project() {
            // An official template is not complete before its options are filled in.
            Err(error) if error.to_string().contains("${templateOption:") => return,
            project => project.unwrap_or_else(|error| panic!("{name}: {error}")),
        };
        if let (Some(Base::Image(image)), Some(written)) =
            (&project.base, expected["image"].as_str())
        {
            assert!(image.full.contains(written), "{name}: {image:?}");
        }
        let plan = repository.plan();
        assert_eq!(
            plan.folder,
            read["workspace"]["workspaceFolder"].as_str().unwrap().trim_end_matches('/'),
            "{name}"
        );
        assert!(plan.folder.starts_with(&plan.checkout), "{name}: {plan:?}");
        compare_plan(name, &plan, expected, |stage| vec![expected[stage.name()].clone()]);
        for id in expected
            .pointer("/customizations/vscode/extensions")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
        {
            let id = id.as_str().unwrap();
            assert!(
                id.starts_with('-')
                    || plan.extensions.iter().any(|own| own.eq_ignore_ascii_case(id)),
                "{name}: {id}"
            );
        }
    }
}

/// Adds the Dockerfile or the Compose files that a configuration names.
fn with_stand_ins(mut repository: Repository, config: &Value) -> Repository {
    let dockerfile =
        format!("FROM debian AS {}", config["build"]["target"].as_str().unwrap_or("a"));
    let compose =
        json!({"services": {config["service"].as_str().unwrap_or("a"): {"image": "debian"}}})
            .to_string();
    let files = config["dockerComposeFile"]
        .as_array()
        .into_iter()
        .flatten()
        .chain([&config["dockerComposeFile"]]);
    let files = files.map(|path| (path, &compose)).chain(
        [&config["dockerFile"], &config["build"]["dockerfile"]].map(|path| (path, &dockerfile)),
    );
    for (path, content) in files.filter_map(|(path, content)| Some((path.as_str()?, content))) {
        let path = path.trim_start_matches("./");
        repository = repository.with(
            &path.strip_prefix("../").map_or(format!(".devcontainer/{path}"), str::to_owned),
            content,
        );
    }
    repository
}

fn compare_plan(name: &str, plan: &Plan, expected: &Value, commands: impl Fn(Stage) -> Vec<Value>) {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if let Some(user) = expected["remoteUser"].as_str() {
        assert_eq!(plan.remote_user, user, "{name}");
    }
    assert_eq!(
        plan.wait_for.name(),
        expected["waitFor"].as_str().unwrap_or("updateContentCommand"),
        "{name}"
    );
    for (variable, value) in expected["containerEnv"].as_object().into_iter().flatten() {
        assert!(
            plan.environment[variable] == text(value) || text(value).contains("${containerEnv:"),
            "{name}: {variable}"
        );
    }
    for port in expected["forwardPorts"].as_array().into_iter().flatten().filter_map(Value::as_u64)
    {
        assert!(plan.ports.contains_key(&port.try_into().unwrap()), "{name}: {port}");
    }
    for stage in [
        Stage::OnCreate,
        Stage::UpdateContent,
        Stage::PostCreate,
        Stage::PostStart,
        Stage::PostAttach,
    ] {
        let program = |value: &Value| match value {
            Value::String(line) if !line.is_empty() => {
                Some(vec!["/bin/sh".into(), "-c".into(), line.clone()])
            }
            Value::Array(words) if !words.is_empty() => {
                Some(words.iter().map(text).collect::<Vec<_>>())
            }
            _ => None,
        };
        let sorted = |mut programs: Vec<Vec<String>>| {
            programs.sort();
            Some(programs).filter(|programs| !programs.is_empty())
        };
        let programs = |command: &Value| {
            sorted(
                command
                    .as_object()
                    .into_iter()
                    .flat_map(|all| all.values())
                    .chain([command])
                    .filter_map(program)
                    .collect(),
            )
        };
        let actual = plan
            .hooks
            .iter()
            .filter(|hook| hook.stage == stage)
            .filter_map(|hook| sorted(hook.programs.clone()));
        assert_eq!(
            actual.collect::<Vec<_>>(),
            commands(stage).iter().filter_map(programs).collect::<Vec<_>>(),
            "{name}"
        );
    }
}

#[test]
fn samples_are_read_as_the_reference_reads_them() {
    let Some(reference) = Reference::find() else { return };
    for sample in [
        SAMPLE,
        &format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n")),
        r#"{"dockerFile": "../Dockerfile", "devPort": 1, "mounts": ["source=a-${devcontainerId},target=${containerWorkspaceFolder}/a"], "${env:A}": "${env:A}"}"#,
        r#"{"dockerComposeFile": ["a.yml", "../b.yml"], "service": "web", "workspaceFolder": "${localWorkspaceFolder}", "waitFor": "onCreateCommand"}"#,
    ] {
        reference.compare(sample, Repository::new(sample));
    }
}

#[test]
fn real_files_are_read_as_the_reference_reads_them() {
    let Some(directory) = env::var_os("KNOT_DEVCONTAINERS") else {
        return eprintln!("SKIPPED: KNOT_DEVCONTAINERS names no directory with real files");
    };
    let reference = Reference::find().unwrap();
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let paths: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|end| end == "json")).collect();
    assert!(!paths.is_empty());
    for path in &paths {
        reference.compare(&path.display().to_string(), Repository::new(fs::read(path).unwrap()));
    }
    eprintln!("{} files are read as the reference reads them", paths.len());
}

#[test]
fn metadata_and_features_are_merged_as_the_reference_merges_them() {
    let Some(reference) = Reference::find() else { return };
    let feature = r#"{"id": "a", "version": "1.0.0", "entrypoint": "/a", "postCreateCommand": "second", "onCreateCommand": ["a"]}"#;
    let mut repository =
        Repository::new(SAMPLE.replace(r#""init": true"#, r#""features": {"./a": {}}"#))
            .with(".devcontainer/a/devcontainer-feature.json", feature)
            .with(".devcontainer/a/install.sh", "");
    repository.image.metadata = Some(METADATA.into());
    let read =
        reference.run(&repository, &["read-configuration", "--include-merged-configuration"]);
    let (merged, plan) = (&read["mergedConfiguration"], repository.plan());
    assert_eq!(
        (&merged["remoteUser"], &merged["entrypoints"]),
        (&json!("dev"), &json!(plan.entrypoints))
    );
    compare_plan(PATH, &plan, merged, |stage| {
        merged[format!("{}s", stage.name())].as_array().unwrap().clone()
    });
}

#[test]
fn features_are_ordered_as_the_reference_orders_them() {
    let Some(reference) = Reference::find() else { return };
    let mut runner = TestRunner::deterministic();
    for _ in 0..6 {
        let graph = graphs().new_tree(&mut runner).unwrap().current();
        let resolved = reference.run(&graph.repository(), &["features", "resolve-dependencies"]);
        let expected: Vec<_> = resolved["installOrder"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["id"].as_str().unwrap())
            .collect();
        assert_eq!(order(&graph.repository()), expected, "{graph:?}");
    }
}

#[test]
fn the_reference_cuts_a_default_at_its_colon() {
    let Some(reference) = Reference::find() else { return };
    let repository =
        Repository::new(r#"{"image": "i", "containerEnv": {"A": "${localEnv:A:http://b}"}}"#);
    assert_eq!(
        reference.run(&repository, &["read-configuration"])["configuration"]["containerEnv"]["A"],
        "http"
    );
    assert_eq!(repository.plan().environment["A"], "http://b");
}

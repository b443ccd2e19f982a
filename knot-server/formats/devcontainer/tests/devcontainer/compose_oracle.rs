//! Compares knot with `docker compose config`. That runs in a network namespace of its own, without an
//! engine.
//!
//! `KNOT_COMPOSE_SEEDS` can name a larger number of generated projects.

mod generated;
mod samples;
mod values;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use knot_devcontainer::Plan;
use serde_json::{Value, json};

use crate::{fixture::Repository, mistakes::mistakes, oracle::NAMESPACE};

/// The Compose files of a project. The second one is optional.
const FILES: [&str; 2] = ["compose.yml", "later.yml"];

/// Returns a repository with these files, whose space is the service `app`.
fn project(files: &[(&str, &str)]) -> Repository {
    let named = FILES.iter().filter(|name| files.iter().any(|(path, _)| path == *name));
    let paths: Vec<_> = named.map(|name| format!("../{name}")).collect();
    let config = json!({"dockerComposeFile": paths, "service": "app"}).to_string();
    files.iter().fold(Repository::new(config), |all, (path, content)| all.with(path, content))
}

struct Compose(PathBuf);

impl Compose {
    /// Returns the program that `.ci/tools` installs. If it cannot run, returns `None`, or panics in CI.
    fn find() -> Option<Self> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../../target/tools/compose/bin/docker-compose");
        let isolated = Command::new("unshare").args(NAMESPACE).arg("true").output();
        if isolated.is_ok_and(|output| output.status.success()) && path.exists() {
            return Some(Self(path));
        }
        let why = "this test needs network namespaces, and Docker Compose of `.ci/tools`";
        assert!(!env::var("CI").is_ok_and(|value| value == "true"), "{why}");
        eprintln!("SKIPPED: {why}");
        None
    }

    /// Returns the merged project as if it were in `/workspaces`, unless Compose refuses it, and stderr.
    fn config(&self, repository: &Repository) -> (Option<Value>, String) {
        let directory = tempfile::tempdir().unwrap();
        let parent = directory.path().canonicalize().unwrap();
        let (checkout, parent) = (parent.join(&repository.place.name), parent.to_str().unwrap());
        for (path, content) in &repository.files {
            fs::create_dir_all(checkout.join(path).parent().unwrap()).unwrap();
            fs::write(checkout.join(path), content).unwrap();
        }
        let mut command = Command::new("unshare");
        command.args(NAMESPACE).args(["env", "-i"]);
        command
            .args([format!("DOCKER_CONFIG={parent}"), format!("DOCKER_HOST=unix://{parent}/no")]);
        command.args(repository.variables.iter().map(|(name, value)| format!("{name}={value}")));
        command.arg(&self.0);
        for file in FILES.iter().filter(|file| repository.files.contains_key(**file)) {
            command.args(["--file", file]);
        }
        command.args(["config", "--format", "json"]);
        let output = command.current_dir(&checkout).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap().replace(parent, "/workspaces");
        // Its output is a Compose file again.
        let config = || serde_json::from_str(&text.replace("$$", "$")).unwrap();
        (output.status.success().then(config), String::from_utf8(output.stderr).unwrap())
    }

    /// Compares the verdict, the values and the warnings. Returns whether Compose accepts the project.
    fn compare(&self, repository: &Repository) -> bool {
        let files = repository.files.iter();
        let files =
            files.map(|(path, text)| format!("# {path}\n{}\n", String::from_utf8_lossy(text)));
        let (config, stderr) = self.config(repository);
        let context = format!("\n{}# Compose\n{stderr}", files.collect::<String>());
        match (&config, repository.try_plan()) {
            (Some(config), Ok(plan)) => {
                assert_eq!(mistakes(&plan), "", "only knot finds a mistake{context}");
                let recipe = serde_json::from_str(&repository.label().unwrap()).unwrap();
                values::compare(config, &repository.project().unwrap(), (&recipe, &plan), &context);
                let is_unused = |name: &str| {
                    self.config(&repository.clone().secret(name, "x")).0.as_ref() == Some(config)
                };
                compare_warnings(&stderr, &plan, &is_unused, &context);
            }
            (Some(_), Err(error)) => panic!("only knot refuses it: {error}{context}"),
            (None, Ok(plan)) => {
                assert_ne!(mistakes(&plan), "", "only Compose finds a mistake{context}")
            }
            (None, Err(_)) => {}
        }
        config.is_some()
    }
}

/// Checks that each warning has a notice, unless its variable has no effect, and that knot asks for no other secret.
fn compare_warnings(stderr: &str, plan: &Plan, is_unused: &dyn Fn(&str) -> bool, context: &str) {
    let is_listed = |text: &str| plan.omissions.iter().any(|it| it.what.contains(text));
    let mut unset = BTreeSet::new();
    for warning in stderr.lines().filter(|line| !line.contains("`version` is obsolete")) {
        let quoted = warning.split("\\\"").nth(1).unwrap_or_default();
        let has_notice = if warning.contains("variable is not set") {
            unset.insert(quoted.to_owned());
            plan.missing_secrets.iter().any(|name| name == quoted)
                || is_listed(quoted)
                || is_unused(quoted)
        } else if warning.contains("for boolean") {
            is_listed(&format!(": {quoted}"))
        } else {
            warning.contains("external.name") && is_listed("external.name")
        };
        assert!(has_notice, "no notice for {warning}: {:#?}{context}", plan.omissions);
    }
    assert!(plan.missing_secrets.iter().all(|name| unset.contains(name)), "{plan:#?}{context}");
}

//! Resolving, ordering and installing Features.

use knot_devcontainer::{Install, Resolver, Source};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::fixture::{Repository, omitted, pairs};

pub(crate) fn steps(repository: &Repository) -> Vec<Install> {
    let project = repository.project().unwrap();
    repository.features(&project).unwrap().installs(&project, &repository.image).steps
}

pub(crate) fn order(repository: &Repository) -> Vec<String> {
    steps(repository).into_iter().map(|step| step.id).collect()
}

fn sources(repository: &Repository) -> Vec<String> {
    let (mut resolver, mut all) = (Resolver::new(&repository.project().unwrap()), Vec::new());
    while let Some(wanted) = resolver.wanted() {
        all.push(match wanted.source {
            Source::Oci { host, repository, reference } => {
                format!("{host} {repository} {reference}")
            }
            Source::Tarball { url, host } => format!("{host} {url}"),
            Source::Directory { path } => path,
        });
        resolver.omit("");
    }
    all
}

#[test]
fn ids_name_their_sources() {
    let repository = Repository::new(
        r#"{"features": {"golang": "1", "R.example:5000/A/b": {}, "r.example/a/c:": {}, "https://Files.example/A.tgz": {}, "./a/": {},
            "ghcr.io/devcontainers-contrib/features/a:2": {}, "maven": "3", "fish": {}, "owner/repo/a@v1": {}, "../src": {}, "http://a.example/a.tgz": {}}}"#,
    );
    assert_eq!(
        sources(&repository),
        [
            "ghcr.io devcontainers/features/go 1",
            "r.example:5000 a/b latest",
            "r.example a/c latest",
            "files.example https://Files.example/A.tgz",
            ".devcontainer/a",
            "ghcr.io devcontainers-extra/features/a 2",
            "ghcr.io devcontainers/features/java 1",
        ]
    );
    assert_eq!(repository.plan().omissions.len(), 11);
}

#[test]
fn an_installation_gets_options_users_and_the_variables_so_far() {
    let mut repository = Repository::new(r#"{"features": {"./a": {"2nd-list": ["x", "y"], "text": "$(id) ${localEnv:TOKEN:none}"}, "./b": "9"}, "containerEnv": {"ROOT": "/file"}}"#)
        .with(".devcontainer/a/devcontainer-feature.json", r#"{"options": {"on": {"default": true}}, "containerEnv": {"ROOT": "/a", "PATH": "${ROOT}/bin:$PATH"}, "postCreateCommand": "a"}"#)
        .with(".devcontainer/b/devcontainer-feature.json", r#"{"containerEnv": {"PATH": "/b:${PATH}"}, "entrypoint": "/dockerd", "privileged": true, "remoteUser": "b"}"#)
        .secret("TOKEN", "secret");
    repository.image.metadata = Some(r#"{"remoteUser": "dev"}"#.into());
    let steps = steps(&repository);
    assert_eq!(
        pairs(&steps[0].environment),
        [
            "ON=true",
            "PATH=/a/bin:/bin",
            "ROOT=/a",
            "TEXT=$(id) none",
            "_CONTAINER_USER=root",
            "_ND_LIST=x,y",
            "_REMOTE_USER=dev"
        ]
    );
    assert_eq!(pairs(&steps[1].environment)[..3], ["PATH=/b:/a/bin:/bin", "ROOT=/a", "VERSION=9"]);
    let plan = repository.plan();
    assert_eq!(pairs(&plan.environment), ["PATH=/b:/a/bin:/bin", "ROOT=/file"]);
    assert_eq!(
        [&plan.hooks[0].name, &plan.remote_user, &plan.omissions[0].source],
        ["postCreateCommand of ./a", "dev", "./b"]
    );
    assert!(plan.entrypoints.is_empty());
    repository.ceiling.has_runtime = true;
    assert_eq!(repository.plan().entrypoints, ["/dockerd"]);
    repository.image.environment.clear();
    let path = "/b:/a/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    assert_eq!(self::steps(&repository)[1].environment["PATH"], path);
    assert_eq!(repository.plan().environment["PATH"], path);
}

#[test]
fn the_lock_file_chooses_the_digest() {
    let digest = format!("sha256:{}", "a".repeat(64));
    let repository = Repository::new(r#"{"features": {"r.example/f/a:1": {}}}"#)
        .with(
            ".devcontainer/devcontainer-lock.json",
            json!({"features": {"r.example/f/a:1": {"integrity": digest}}}).to_string(),
        )
        .with("r.example/f/a", "{}");
    assert_eq!(sources(&repository), [format!("r.example f/a {digest}")]);
    repository.assert_fails("devcontainer-lock.json: expected the digest sha256:aaa");
    assert_eq!(Resolver::new(&repository.project().unwrap()).add(&digest, b"{}"), Ok(()));
}

#[test]
fn dependencies_are_installed_once_for_each_set_of_options() {
    let repository = Repository::new(r#"{"features": {"r.example/f/a": {}, "r.example/f/b:1": {}, "r.example/f/c": {}, "r.example/f/z": {}}}"#)
        .with("r.example/f/a", r#"{"dependsOn": {"r.example/f/b:2": {}, "r.example/f/b": {"x": 1}}}"#)
        .with("r.example/f/b", r#"{"installsAfter": ["r.example/f/old", "r.example/f/unselected"]}"#)
        .with("r.example/f/c", r#"{"dependsOn": {"r.example/f/d": {}}}"#)
        .with("r.example/f/d", r#"{"dependsOn": {"forbidden.example/e": {}}}"#)
        .with("r.example/f/z", r#"{"legacyIds": ["old"]}"#);
    assert_eq!(
        order(&repository),
        ["z", "b:1", "b", "a"].map(|name| format!("r.example/f/{name}"))
    );
    assert_eq!(
        omitted(&repository.plan()),
        ["Feature forbidden.example/e", "Feature r.example/f/c", "Feature r.example/f/d"]
    );
    repository
        .with("r.example/f/z", r#"{"legacyIds": ["old"], "dependsOn": {"r.example/f/a": {}}}"#)
        .assert_fails("in a circle");
}

#[test]
fn an_endless_chain_of_dependencies_ends() {
    let mut resolver =
        Resolver::new(&Repository::new(r#"{"features": {"r.example/0": {}}}"#).project().unwrap());
    for n in 1..100 {
        if resolver.wanted().is_none() {
            return assert!(
                resolver.finish().unwrap_err().to_string().contains("too many Features")
            );
        }
        resolver
            .add(
                &n.to_string(),
                json!({"dependsOn": {format!("r.example/{n}"): {}}}).to_string().as_bytes(),
            )
            .unwrap();
    }
    panic!("the resolver does not stop");
}

/// Local Features without a circle. Edges lead to earlier names: 0 is `dependsOn`, and 1 `installsAfter`.
#[derive(Clone, Debug)]
pub(crate) struct Graph {
    names: Vec<&'static str>,
    edges: Vec<Vec<u8>>,
    selected: Vec<&'static str>,
    preferred: Vec<&'static str>,
}

pub(crate) fn graphs() -> impl Strategy<Value = Graph> {
    let names = vec!["./a", "./a-b", "./a_b", "./a1", "./ab", "./B", "./c"];
    let some = |least| prop::sample::subsequence(names.clone(), least..=names.len()).prop_shuffle();
    let edges = prop::collection::vec(prop::collection::vec(0..8_u8, 7), 7);
    (some(7), edges, some(3), some(0)).prop_map(|(names, edges, selected, mut preferred)| {
        preferred.truncate(2);
        Graph { names, edges, selected, preferred }
    })
}

impl Graph {
    fn before(&self, name: &str, kind: u8) -> Vec<&'static str> {
        let index = self.names.iter().position(|other| *other == name).unwrap();
        (0..index)
            .filter(|other| self.edges[index][*other] == kind)
            .map(|other| self.names[other])
            .collect()
    }

    pub(crate) fn repository(&self) -> Repository {
        let object = |names: &[&str]| {
            names.iter().map(|name| format!("{name:?}: {{}}")).collect::<Vec<_>>().join(",")
        };
        let mut repository = Repository::new(format!(
            r#"{{"image": "i", "features": {{{}}}, "overrideFeatureInstallOrder": {:?}}}"#,
            object(&self.selected),
            self.preferred
        ));
        for name in &self.names {
            let depends_on: Value =
                serde_json::from_str(&format!("{{{}}}", object(&self.before(name, 0)))).unwrap();
            let metadata = json!({"id": name[2..], "version": "1.0.0", "dependsOn": depends_on, "installsAfter": self.before(name, 1)});
            repository = repository.with(
                &format!(".devcontainer/{}/devcontainer-feature.json", &name[2..]),
                metadata.to_string(),
            );
        }
        repository
    }
}

proptest! {
    #[test]
    fn each_feature_comes_once_and_after_those_that_it_names(mut graph in graphs()) {
        let installed = order(&graph.repository());
        let position = |name: &str| installed.iter().position(|other| other == name);
        prop_assert!(graph.selected.iter().all(|name| position(name).is_some()));
        for (index, name) in installed.iter().enumerate() {
            prop_assert_eq!(position(name), Some(index));
            prop_assert!(graph.before(name, 0).iter().all(|other| position(other).is_some_and(|at| at < index)));
            prop_assert!(graph.before(name, 1).iter().all(|other| position(other) < Some(index)));
        }
        graph.selected.reverse();
        prop_assert_eq!(order(&graph.repository()), installed);
    }
}

//! Images that services share, and files from outside the context of a build.

use std::collections::BTreeMap;

use knot_devcontainer::{BaseImage, ImageStep, Preparation, Prepared, Project};

use crate::fixture::{Repository, omitted};

/// Returns a repository with these services, and with a Dockerfile in each of these directories.
fn compose(services: &[&str], dockerfiles: &[(&str, &str)]) -> Repository {
    let repository =
        Repository::new(r#"{"dockerComposeFile": "../compose.yaml", "service": "app"}"#)
            .with("compose.yaml", format!("services:\n  {}\n", services.join("\n  ")));
    dockerfiles
        .iter()
        .fold(repository, |all, (name, text)| all.with(&format!("{name}/Dockerfile"), text))
}

/// Returns each step of a service as `SERVICE<PULLED IMAGES`.
fn steps(project: &Project, service: &str) -> Vec<String> {
    let show = |step: &ImageStep| {
        let pulled = step.images.iter().filter(|(_, builder)| builder.is_none());
        let names = pulled.map(|(image, _)| image.full.trim_start_matches("docker.io/library/"));
        format!("{}<{}", step.service, Vec::from_iter(names).join(" "))
    };
    project.image_steps(service).unwrap().iter().map(show).collect()
}

fn prepare(repository: &Repository, preparation: &Preparation) -> Prepared {
    let bases = vec![BaseImage::default(); repository.build().images.len()];
    let project = repository.project().unwrap();
    project.dockerfile(None).unwrap().prepared(&bases, BTreeMap::new(), true, preparation).unwrap()
}

fn single(dockerfile: &str) -> Repository {
    compose(&["app: {build: one}"], &[("one", dockerfile)])
}

#[test]
fn a_name_that_a_service_builds_means_that_build() {
    for (settings, name) in [
        ("build: one, image: acme/shop", "docker.io/acme/shop:latest"),
        ("build: one, image: localhost/shop", "localhost/shop"),
        ("build: one, image: cafe", "cafe"),
        ("build: {context: one, tags: ['shop:2']}", "shop:2"),
        ("build: one", "app-app"),
        ("build: one, image: 'debian:1'", "debian:1"),
    ] {
        let repository = compose(
            &[
                &format!("app: {{{settings}}}"),
                &format!("worker: {{image: '{name}', pull_policy: never}}"),
                "from: {build: from}",
                "copy: {build: copy}",
            ],
            &[
                ("one", "FROM debian:1"),
                ("from", &format!("FROM {name}")),
                ("copy", &format!("FROM scratch\nCOPY --from={name} /a /a")),
            ],
        );
        let project = repository.project().unwrap();
        assert_eq!(steps(&project, "worker"), ["<debian:1"], "{name}");
        assert_eq!(steps(&project, "from"), ["<debian:1", "from<"], "{name}");
        assert_eq!(steps(&project, "copy"), ["<debian:1", "copy<"], "{name}");
        assert!(!omitted(&repository.plan()).concat().contains("pull_policy"));
    }
}

#[test]
fn a_service_that_does_not_run_is_built_and_no_registry_replaces_a_broken_build() {
    let services =
        ["app: {build: one, image: shop}", "base: {build: two, image: base, profiles: [x]}"];
    let project =
        |base: &str| compose(&services, &[("one", "FROM base"), ("two", base)]).project().unwrap();
    assert_eq!(steps(&project("FROM debian:1"), ""), ["base<debian:1", "<"]);
    assert!(project("FROM debian:1").services.is_empty());
    for (base, expected) in [("FROM shop", "needs its own result"), ("RUNS", "two/Dockerfile")] {
        let error = project(base).image_steps("").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn never_forbids_a_pull_unless_another_service_pulls_the_image() {
    let services = [
        "app: {image: one}",
        "same: {image: one, pull_policy: never}",
        "other: {image: two, pull_policy: never}",
    ];
    let project = compose(&services, &[]).project().unwrap();
    let may_pull = ["", "same", "other"].map(|name| project.image_steps(name).unwrap()[0].may_pull);
    assert_eq!(may_pull, [true, true, false]);
}

#[test]
fn an_additional_context_is_never_a_public_image() {
    let app = "app: {build: {context: one, additional_contexts: \
               [shared=lib, 'base=service:tools', 'other=docker-image://alpine:3', far=../far]}}";
    let with = |text: &str| {
        compose(&[app, "tools: {build: two}"], &[("one", text), ("two", "FROM debian:1")])
    };
    let repository = with("FROM base\nCOPY --from=shared src /a\nCOPY --from=other /b /b")
        .with("lib/.dockerignore", "*.log");
    assert_eq!(steps(&repository.project().unwrap(), ""), ["tools<debian:1", "<alpine:3"]);
    let Prepared { mut build, attachments, .. } = prepare(&repository, &Preparation::default());
    let [shared] = &attachments[..] else { panic!("{attachments:?}") };
    assert_eq!([&shared.context, &shared.ignore], ["lib", "*.log"]);
    assert_eq!(shared.only, Some(vec!["src".to_owned()]));
    let base = build.images[1].full.clone();
    build.replace_image(&base, "sha256:1");
    build.replace_image(&shared.name, "sha256:2");
    assert!(build.dockerfile.starts_with("FROM sha256:1 AS knot-stage-0\nCOPY --from=sha256:2 ["));

    with("FROM base\nCOPY --from=far / /").assert_fails("outside the repository");
    for options in [
        r#""--build-context", "shared=lib""#,
        r#""--build-context=shared=${localWorkspaceFolder}/lib""#,
    ] {
        let config =
            format!(r#"{{"build": {{"dockerfile": "Dockerfile", "options": [{options}]}}}}"#);
        let repository = Repository::new(config)
            .with(".devcontainer/Dockerfile", "FROM debian:1\nCOPY --from=shared a /a");
        assert_eq!(prepare(&repository, &Preparation::default()).attachments[0].context, "lib");
        assert_eq!(omitted(&repository.plan()), [""; 0]);
    }
}

#[test]
fn a_url_becomes_a_copy_and_never_reaches_the_engine() {
    for (lines, mode) in [
        ("ADD http://files.example/a /", "600"),
        ("ADD [\"h\\u0074tp://files.example/a\", \"/\"]", "600"),
        ("ADD \"http\":\\/\\\n/files.example/a /", "600"),
        ("ARG A=http:\nENV B ${A}//files.example/a\nADD $B /", "600"),
        ("ADD ${UNSET:-http:}//files.example/a /", "600"),
        ("ADD --chmod=755 http://files.example/a /", "755"),
        ("ONBUILD ADD http://files.example/a /\nFROM base", "600"),
    ] {
        let repository = single(&format!("FROM scratch AS base\n{lines}\n"));
        let Prepared { build, attachments, .. } = prepare(&repository, &Preparation::default());
        assert_eq!(attachments[0].program[4..], ["http://files.example/a", "a", "", mode]);
        let copy = format!("COPY --from={} [\"files/a\",\"/\"]\n", attachments[0].name);
        assert!(build.dockerfile.contains(&copy) && !build.dockerfile.contains("ADD"), "{lines}");
    }
    let repository =
        single("FROM scratch\nADD --checksum=12ab https://git.example/a.git#v1:docs /a");
    let Prepared { build, attachments, .. } = prepare(&repository, &Preparation::default());
    assert_eq!(attachments[0].program[4..], ["https://git.example/a.git", "v1", "12ab", "false"]);
    assert!(build.dockerfile.ends_with("[\"files/docs\",\"/a\"]\n"));
}

#[test]
fn a_copy_whose_wildcards_match_nothing_is_skipped() {
    let repository = single("FROM scratch\nCOPY ./a* /one/\nCOPY a* b* /two/\nCOPY c* d /three/");
    let mut preparation = Preparation::default();
    preparation.unmatched.insert("/a*".into());
    let Prepared { build, wildcards, .. } = prepare(&repository, &preparation);
    assert_eq!(Vec::from_iter(wildcards), ["/a*", "/b*"]);
    assert_eq!(
        ["/one/", "/two/", "/three/"].map(|path| build.dockerfile.contains(path)),
        [false, true, true]
    );
}

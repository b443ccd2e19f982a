//! The checks of Dockerfiles, and the text that the engine gets.

use crate::fixture::{Repository, omitted};

fn repository(settings: &str, dockerfile: &str) -> Repository {
    Repository::new(format!(r#"{{"build": {{"dockerfile": "Dockerfile", {settings}}}}}"#))
        .with(".devcontainer/Dockerfile", dockerfile)
}

#[test]
fn the_engine_gets_the_needed_stages_with_every_image_spelled_out() {
    let dockerfile = "\u{feff}# syntax=docker/dockerfile:1\r
ARG HOST=other.example TAG\r
ARG BASE=\"${HOST}/base:${TAG:-1}\"
FROM private.example/unused AS unused
RUN --mount=type=cache,target=/a <<EOF
FROM inside
EOF
from --platform=$BUILDPLATFORM $BASE as Tools
ARG FILE=a.tgz
add \"vendor\"/$FILE /opt/
RUN one \\
  # a comment

  && two
FROM tools AS dev
COPY --from=1 /opt /opt
COPY --from=busybox:1 --chown=1:1 /bin/sh /bin/
COPY [\"src/*.txt\", \"./my file\", \"$HOME/\"]
FROM 3f2a AS production
";
    let settings = r#""context": "..", "target": "DEV", "args": {"HOST": "${localEnv:HOST:registry.example}"}"#;
    let build = repository(settings, dockerfile)
        .with(".dockerignore", "target\r\n")
        .secret("HOST", "secret")
        .build();
    assert_eq!(
        build.dockerfile.lines().collect::<Vec<_>>(),
        [
            "# escape=\\",
            "ARG HOST=other.example TAG",
            "ARG BASE=\"${HOST}/base:${TAG:-1}\"",
            "FROM registry.example/base:1 AS knot-stage-1",
            "ARG FILE=a.tgz",
            r#"ADD ["vendor/a.tgz","/opt/"]"#,
            "RUN one   && two",
            "FROM knot-stage-1 AS knot-stage-2",
            r#"COPY --from=knot-stage-1 ["/opt","/opt"]"#,
            r#"COPY --from=docker.io/library/busybox:1 --chown=1:1 ["/bin/sh","/bin/"]"#,
            r#"COPY ["src/*.txt","./my file","$HOME/"]"#,
        ]
    );
    let images: Vec<_> = build.images.iter().map(|image| &image.full).collect();
    assert_eq!(images, ["docker.io/library/busybox:1", "registry.example/base:1"]);
    assert_eq!(build.only.unwrap(), ["my file", "src", "vendor/a.tgz"]);
    assert_eq!(
        [&build.context, &build.ignore, &build.target.unwrap()],
        ["", "target\n", "knot-stage-2"]
    );
}

#[test]
fn the_context_is_complete_unless_the_sources_are_known() {
    for (line, only) in [
        ("", Some(0)),
        ("COPY . /", None),
        ("COPY *.txt /", None),
        ("ARG A=a\nCOPY $A /", None),
        ("COPY ../a /", Some(1)),
    ] {
        let build = repository("", &format!("FROM debian\n{line}")).build();
        assert_eq!(
            (&*build.context, build.only.map(|paths| paths.len())),
            (".devcontainer", only),
            "{line}"
        );
    }
}

#[test]
fn arguments_of_buildkit_are_set_and_other_settings_are_listed() {
    let repository = repository(
        r#""options": ["--network=host"]"#,
        "FROM --platform=linux/mips debian\nARG TARGETOS",
    );
    assert_eq!(repository.build().arguments, [("TARGETOS".into(), "linux".into())].into());
    assert_eq!(
        omitted(&repository.plan()),
        ["FROM --platform=linux/mips", r#"build.options: ["--network=host"]"#]
    );
}

#[test]
fn caches_and_links_of_buildkit_are_not_needed() {
    let mounts = ["--mount=target=/b,type=tmpfs", "--mount=type=cache,target=/a"];
    let repository = repository(
        "",
        &format!("FROM debian\nRUN {} \\\n make\nCOPY --link a /", mounts.join(" ")),
    );
    assert!(repository.build().dockerfile.trim_end().ends_with("RUN make\nCOPY [\"a\",\"/\"]"));
    assert_eq!(omitted(&repository.plan()), mounts.map(|mount| format!("RUN {mount}")));
}

#[test]
fn here_documents_print_what_they_print_in_a_shell() {
    for (run, printed) in [
        (
            "<<EOF\nA='50% \\n é'\nprintf '%s\\n' \"$A\"\necho FROM two\nEOF",
            "50% \\n é\nFROM two\n",
        ),
        ("cat <<-'ONE' && cat <<TWO\n\t$HOME\n\tONE\n$((1 + 1))\nTWO\n# a comment", "$HOME\n2\n"),
    ] {
        let dockerfile =
            repository("", &format!("FROM debian\nRUN {run}\nUSER 1\n")).build().dockerfile;
        let [.., run, "USER 1"] = dockerfile.lines().collect::<Vec<_>>()[..] else {
            panic!("{dockerfile}")
        };
        let output =
            std::process::Command::new("sh").args(["-c", &run["RUN ".len()..]]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), printed, "{run}");
    }
}

#[test]
fn what_the_engine_must_not_do_or_cannot_do_is_an_error() {
    for (lines, expected) in [
        ("ADD http://files.example/a /", "line 2: ADD with a URL"),
        ("ADD [\"h\\u0074tps://files.example/a\", \"/\"]", "use RUN with curl"),
        ("ADD \"http\":\\/\\\n/files.example/a /", "use RUN with curl"),
        ("ARG A=http:\nENV B ${A}//files.example\nADD $B /", "use RUN with curl"),
        ("ADD git@git.example:a.git /", "use RUN with curl"),
        ("ADD ${OF_THE_IMAGE:-a} /", "could be a URL"),
        ("COPY --from=3f2a / /", "could be an id"),
        ("COPY --from=0 / /", "not an earlier stage"),
        ("FROM ${UNSET:-localhost}/knot-saved", "the engine's own images"),
        ("FROM $UNSET", "invalid image"),
        ("ONBUILD ADD http://files.example/a /\nFROM base", "ONBUILD"),
        ("RUN --mount=type=secret,id=a true", "RUN --mount needs BuildKit"),
        ("COPY --chmod=755 a /", "COPY --chmod needs BuildKit"),
        ("RUN --mount=type=cache,from=a,target=/a true", "RUN --mount needs BuildKit"),
        ("RUN <<EOF\n#!/bin/awk\nEOF", "here-document"),
        ("COPY <<EOF /a\nb\nEOF", "here-document"),
        ("RUNS true", "line 2: invalid Dockerfile"),
    ] {
        repository("", &format!("FROM debian AS base\n{lines}\n")).assert_fails(expected);
    }
    repository(r#""target": "b""#, "FROM debian").assert_fails("no stage is named `b`");
}

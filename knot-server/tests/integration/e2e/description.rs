//! `schemathesis` generates valid and invalid requests from the committed OpenAPI description. No
//! response may be a server error, or differ from the description.

use std::{
    fs,
    process::{Command, Stdio},
};

use knot_test_support::{
    commands::describe,
    dev::DevCluster,
    tools::tool,
    wait::{TIMEOUT, bounded_by},
};

const DESCRIPTION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/src/openapi.json");
const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,\
                      response_headers_conformance,response_schema_conformance";
/// Commands that create the objects in [`CONFIG`].
const OBJECTS: [&str; 6] = [
    "user create anna",
    "group create lab",
    "role set support --permission see-spaces",
    "provider add acme",
    "space create dev --template plain",
    "volume create cache --server knot-1 --platform local",
];
/// Directs requests to objects that exist, and away from the caller's own API token.
const CONFIG: &str = r#"
[parameters]
"path.user" = "anna"
"path.group" = "lab"
"path.role" = "support"
"path.provider" = "acme"
"path.template" = "plain"
"path.space" = "dev"
"path.volume" = "cache"
"path.id" = "0"
"query.follow" = false
"#;
/// Lets it send the editor's archive, as arbitrary bytes.
const HOOKS: &str = r#"
import schemathesis
schemathesis.serializer.alias("application/gzip", "application/octet-stream")
"#;

#[test]
#[ignore = "slow"]
fn generated_requests_get_responses_that_the_description_allows() {
    let Some(program) = tool("bin/schemathesis") else { return };
    let cluster = DevCluster::start(1);
    cluster.apply(1, "name: plain\nplatform: manual\n");
    for command in OBJECTS {
        cluster.knot(1, command);
    }
    fs::write(cluster.directory.path().join("schemathesis.toml"), CONFIG).unwrap();
    fs::write(cluster.directory.path().join("hooks.py"), HOOKS).unwrap();
    let signed_in = format!("--header=Authorization: Bearer {}", cluster.token());
    // Deletions come last, so that the other requests find their objects.
    let runs: [&[&str]; 4] = [
        &["--phases=fuzzing"],
        &["--phases=coverage", &signed_in, "--exclude-method=DELETE"],
        &["--phases=fuzzing", &signed_in, "--exclude-method=DELETE"],
        &["--phases=coverage,fuzzing", &signed_in, "--include-method=DELETE"],
    ];
    for arguments in runs {
        let run = Command::new(&program)
            .args(["run", DESCRIPTION, "--url", cluster.url(1), "--checks", CHECKS])
            .args(["--seed=1", "--max-examples=5", "--no-shrink", "--request-timeout=60"])
            .args(["--suppress-health-check=all", "--warnings=off", "--no-color"])
            // This response never ends.
            .arg("--exclude-path=/api/v1/events")
            .args(arguments)
            .env("SCHEMATHESIS_HOOKS", "hooks.py")
            .current_dir(cluster.directory.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let output = bounded_by(5 * TIMEOUT, run.id(), || run.wait_with_output()).unwrap();
        assert!(output.status.success(), "{}", describe(&output));
    }
    // Otherwise, the requests above would have tested little.
    cluster.knot(1, &["whoami"]);
}

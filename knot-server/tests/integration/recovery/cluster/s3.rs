//! Backups in a real S3 server, MinIO, with object lock.

use std::process::{Command, Stdio};

use knot_test_support::{ports::port, tools::tool, wait::eventually};

use crate::{e2e::fixture::BackgroundProcess, three::fixture::TestCluster};

const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
    <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";

/// Sends a request with the same credentials that the servers have. Returns `None` if it is refused.
fn request(method: &str, url: &str, more: &[&str]) -> Option<String> {
    let mut curl = Command::new("curl");
    curl.args(["-sf", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "minioadmin:minioadmin"]);
    curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", method, url]);
    let output = curl.args(more).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// Returns the URL and the version of each `Version` or `DeleteMarker` in a bucket.
fn versions(bucket: &str, kind: &str) -> Vec<(String, String)> {
    let listing = request("GET", &format!("{bucket}?versions="), &[]).unwrap();
    let text =
        |xml: &str, tag| xml.split_once(tag).unwrap().1.split_once('<').unwrap().0.to_owned();
    let entry = |xml| (format!("{bucket}/{}", text(xml, "<Key>")), text(xml, "<VersionId>"));
    listing.split(&format!("<{kind}>")).skip(1).map(entry).collect()
}

#[test]
fn an_intruder_cannot_destroy_locked_backups() {
    let Some(minio) = tool("minio/bin/minio") else { return };
    let mut cluster = TestCluster::start_custom(1, |_, _| ());
    let address = format!("127.0.0.1:{}", port());
    let mut minio = Command::new(minio);
    minio.args(["server", "--quiet", "--address", &address, &cluster.beside("minio")]);
    minio.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off"), ("HOME", &cluster.beside(""))]);
    let _minio = BackgroundProcess(minio.stderr(Stdio::null()).spawn().unwrap());
    let bucket = format!("http://{address}/backups");
    eventually("a bucket", || {
        request("PUT", &bucket, &["-H", "x-amz-bucket-object-lock-enabled: true"])
    });
    request(
        "PUT",
        &format!("{bucket}?object-lock="),
        &["-H", "content-type: text/xml", "-d", LOCK],
    )
    .unwrap();
    cluster.begin_backups_in(&[
        "s3://backups/knot",
        &format!("-oendpoint=http://{address}"),
        "-oallow_http=true",
        "-oaccess_key_id=minioadmin",
        "-osecret_access_key=minioadmin",
    ]);
    cluster.saved_space(0);

    cluster.lose_all();
    for (url, version) in versions(&bucket, "Version") {
        assert_eq!(request("DELETE", &format!("{url}?versionId={version}"), &[]), None);
        request("DELETE", &url, &[]).unwrap();
    }
    assert!(cluster.servers[0].restore(&cluster.kit(), &[]).unwrap_err().contains("no backup"));
    for (url, version) in versions(&bucket, "DeleteMarker") {
        request("DELETE", &format!("{url}?versionId={version}"), &[]).unwrap();
    }
    cluster.restore_server(0, &["--all-lost"]);
    assert_eq!(cluster.in_web(0, "cat notes.txt"), "saved\n");
}

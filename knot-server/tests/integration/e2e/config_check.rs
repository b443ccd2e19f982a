//! `config check` reads `knot.toml` as users write it, and passes only what will work.

use std::{fs, path::Path, process::Command};

use knot_server_operations::config::{Config, FILE, Flags};
use knot_test_support::{
    commands::describe,
    files::path,
    programs::{knot_server, server_program},
};

/// Returns the configuration that the command prints, or its error.
fn check(data: &Path, file: &[u8], flags: &[&str]) -> Result<String, String> {
    fs::write(data.join(FILE), file).unwrap();
    let output = knot_server(&[&["config", "check", "--data", path(data)], flags].concat());
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(describe(&output)),
    }
}

#[test]
fn an_ordinary_file_equals_the_clean_one() {
    let data = tempfile::tempdir().unwrap();
    let clean = "store = 'sqlite'\nhttp = {listen = '127.0.0.1:3000', url = 'https://a', drain_seconds = 90, \
                 trusted_proxies = ['::1'], allow_plain = true}\nquic.advertise = '10.0.0.1:7300'\n\
                 ssh = {listen = '[::]:22', advertise = '[fd00::1]:22'}\nports.domain = 'b.example'\n\
                 spaces = {memory_gib = 8, volume_retention_hours = 48}\nlocal.isolation = 'none'\n\
                 docker.host = 'unix:///run/a.sock'\n";
    let written = "store = 'SQLite'\nhttp = {listen = 'LocalHost:3000', url = 'HTTPS://a/', drain_seconds = '1m30s', \
                   trusted_proxies = '::1', allow_plain = 'Yes'}\nquic.advertise = '10.0.0.1'\n\
                   ssh = {listen = 22, advertise = 'fd00::1'}\nports.domain = '*.B.example'\n\
                   spaces = {memory_gib = '8Gi', volume_retention_hours = '2 days'}\nlocal.isolation = 'None'\n\
                   docker.host = '/run/a.sock'\n";
    let written = format!("\u{feff}{}", written.replace('\n', "\r\n"));
    let utf16: Vec<_> = written.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let expected = check(data.path(), clean.as_bytes(), &[]).unwrap();
    assert_eq!(check(data.path(), &utf16, &[]).unwrap(), expected);
    let flags = ["--ssh", ":22", "--http-drain-seconds", "1.5m", "--log-format", "Text"];
    assert_eq!(check(data.path(), clean.as_bytes(), &flags).unwrap(), expected);
}

#[test]
fn what_will_not_work_is_refused_but_still_loads() {
    let data = tempfile::tempdir().unwrap();
    for (file, cause) in [
        ("http.url = 'https://a/knot'", "below a path"),
        ("http = {listen = '0.0.0.0:3000', allow_plain = true}", "set http.url"),
        ("http = {certificate = '/nonexistent.crt', key = '/nonexistent.key'}", "/nonexistent.crt"),
        ("quic.advertise = '0.0.0.0:7300'", "set quic.advertise"),
        ("quic.advertise = '[::]:7300'", "set quic.advertise"),
        ("quic = {listen = '0.0.0.0', advertise = '[::1]'}", "nobody listens on IPv6"),
        ("quic = {listen = '[::1]', advertise = '127.0.0.1'}", "nobody listens on IPv4"),
        ("ssh.advertise = 'me@a:22'", "ssh.advertise"),
        ("ssh.listen = ':3000'", "http.listen has port 3000 too"),
        ("docker.host = 'ssh://a'", "docker.host"),
        ("store = 'redis://127.0.0.1:9?password_file=/nonexistent'", "/nonexistent"),
    ] {
        let error = check(data.path(), file.as_bytes(), &[]).unwrap_err();
        assert!(error.contains(cause), "{file}: {error}");
        Config::load(&Flags { data: Some(data.path().to_owned()), ..Flags::default() }).unwrap();
    }
    let error = check(data.path(), "\nname =\u{a0}'a'".as_bytes(), &[]).unwrap_err();
    assert!(error.contains("line 2 has a no-break space"), "{error}");
    let error = check(data.path(), b"", &["--config", "/dev/zero"]).unwrap_err();
    assert!(error.contains("at most 1 MiB"), "{error}");
}

#[test]
fn a_certificate_is_read_in_each_usual_layout() {
    let data = tempfile::tempdir().unwrap();
    let issue = || rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    let (own, other) = (issue(), issue());
    let files = ["certificate", "key"].map(|name| data.path().join(name));
    let flags = ["--http-certificate", path(&files[0]), "--http-key", path(&files[1])];
    let with = |certificate: &[u8], key: &[u8]| {
        fs::write(&files[0], certificate).and_then(|()| fs::write(&files[1], key)).unwrap();
        check(data.path(), b"", &flags)
    };
    let all = [own.signing_key.serialize_pem(), other.cert.pem(), own.cert.pem()].concat();
    let all = format!("\u{feff}{}", all.replace('\n', "\r\n"));
    with(all.as_bytes(), all.as_bytes()).unwrap();
    with(own.cert.der(), &own.signing_key.serialize_der()).unwrap();
    let error = with(other.cert.der(), all.as_bytes()).unwrap_err();
    assert!(error.contains("does not match the certificate"), "{error}");
    let mut old = rcgen::CertificateParams::default();
    old.not_after = rcgen::date_time_ymd(2001, 2, 3);
    let error = with(old.self_signed(&own.signing_key).unwrap().der(), all.as_bytes()).unwrap_err();
    assert!(error.contains("expired at 2001-02-03T00:00:00.000Z"), "{error}");
}

#[test]
fn authorities_that_libraries_would_skip_stop_the_program() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ca.pem");
    let pem = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap().cert.pem();
    let marked = format!("\u{feff}{pem}");
    for (content, is_usable) in [
        (Vec::new(), true),
        (pem.replace('\n', "\r\n").into_bytes(), true),
        ([&b"# B\xfcro\n"[..], pem.as_bytes()].concat(), true),
        (format!("{marked}{pem}").into_bytes(), false),
        (format!("{pem}  {pem}").into_bytes(), false),
        (marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), false),
        (marked.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(), false),
    ] {
        fs::write(&file, content).unwrap();
        let mut server = Command::new(server_program());
        let output = server.arg("--version").env("SSL_CERT_FILE", &file).output().unwrap();
        let text = describe(&output);
        let has_remedy = text.contains("SSL_CERT_FILE") && text.contains("UTF-8 without a BOM");
        assert_eq!((output.status.success(), has_remedy), (is_usable, !is_usable), "{text}");
    }
}

#[test]
fn a_long_line_is_cut_in_the_error() {
    let (data, long) = (tempfile::tempdir().unwrap(), "é".repeat(200_000));
    for line in [format!("zone = '{long}"), format!("'{long}' = 1"), format!("ssh = '{long}'")] {
        let error =
            check(data.path(), format!("name = 'a'\n{line}\n").as_bytes(), &[]).unwrap_err();
        assert!(error.len() < 2_000 && error.contains("line 2: "), "{error:.2000}");
    }
}

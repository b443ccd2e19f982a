//! Tests of HTTPS with the operator's own certificate: a real server, and `curl` and `knot` as
//! clients that trust its CA.

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, UNIX_EPOCH},
};

use knot_core::clock::Timestamp;
use knot_server_operations::{
    config::{Config, FILE, Flags},
    expiry::Watch,
    https::Certificate,
};
use knot_test_support::{
    commands::{describe, stdout, succeeded, with_input},
    engine::have,
    files::path,
    leftovers::Leftovers,
    ports::port,
    programs::{knot_server, run_server},
    wait::eventually,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// A CA, and the certificate files of a server.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    directory: PathBuf,
}

impl Authority {
    fn new(directory: &Path) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // Without its own name, the CA would have the same default name as the certificates that it
        // signs, which would then look self-signed.
        params.distinguished_name.push(DnType::CommonName, "an authority");
        let key = KeyPair::generate().unwrap();
        fs::write(directory.join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        Self { issuer: Issuer::new(params, key), directory: directory.to_owned() }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Writes a new certificate, then its key.
    fn issue(&self, host: &str) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        fs::write(self.file("server.pem"), certificate.pem()).unwrap();
        fs::write(self.file("server.key"), key.serialize_pem()).unwrap();
    }

    /// Returns the flags with which a server uses the issued certificate.
    fn flags(&self) -> String {
        let [certificate, key] = ["server.pem", "server.key"].map(|name| self.file(name));
        format!("--http-certificate {} --http-key {}", path(&certificate), path(&key))
    }
}

#[test]
#[ignore = "slow, often"]
fn https_uses_a_renewed_certificate_without_a_restart() {
    let curl = Command::new("curl").arg("--version").output().is_ok();
    if !have("curl", curl) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let _leftovers = Leftovers::below(directory.path());
    let authority = Authority::new(directory.path());
    authority.issue("127.0.0.1");
    knot_test_support::budget::take_servers(1);
    let (http, ports) = (port(), port());
    let data = directory.path().join("data");
    let certificate = authority.file("server.pem");
    let [quic, ssh] = [(); 2].map(|()| port());
    let (at, tls) = (path(&data), authority.flags());
    let init = format!(
        "init --data {at} --name one --http 127.0.0.1:{http} --quic 127.0.0.1:{quic} {tls}
        --ssh 127.0.0.1:{ssh} --ports-listen 127.0.0.1:{ports} --ports-url https://localhost:{ports}"
    );
    succeeded(knot_server(&init));
    // `run` reads the configuration that `init` wrote. The test listens on the space's loopback interface.
    let _server = run_server(&data, &[("KNOT_LOCAL_ISOLATION", "none")]);
    let url = format!("https://127.0.0.1:{http}");
    let curl = |arguments: &[&str]| {
        let ca = authority.file("ca.pem");
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-m", "30", "--cacert", path(&ca)]).args(arguments).output().unwrap()
    };
    let live = format!("{url}/livez");
    eventually("the server to respond", || curl(&[&live]).status.success().then_some(()));
    let version = curl(&["-o", "/dev/null", "-w", "%{http_version}", &live]);
    assert_eq!(String::from_utf8_lossy(&version.stdout), "2", "{}", describe(&version));
    let version = curl(&["--http1.1", "-o", "/dev/null", "-w", "%{http_version}", &live]);
    assert_eq!(String::from_utf8_lossy(&version.stdout), "1.1");

    // `knot`, its WebSockets and the ports of spaces use HTTPS too.
    let password =
        String::from_utf8(knot_server(&["admin", "admin", "--data", path(&data)]).stdout).unwrap();
    let knot = |arguments: &[&str]| {
        let mut knot = Command::new(crate::knot());
        knot.env("HOME", directory.path())
            .env("SSL_CERT_FILE", authority.file("ca.pem"))
            .env("KNOT_URL", &url);
        knot.env_remove("XDG_CONFIG_HOME").env_remove("KNOT_TOKEN").args(arguments);
        knot
    };
    let mut login = knot(&["login", &url, "--user", "admin", "--password-stdin"]);
    stdout(with_input(&mut login, password.as_bytes()));
    let run = |arguments: &[&str]| stdout(knot(arguments).stdin(Stdio::null()));
    run(&["space", "create", "dev", "--template", "shell", "--start"]);
    assert_eq!(run(&["space", "exec", "dev", "--", "echo", "hello"]), "hello\n");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let shared = listener.local_addr().unwrap().port().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            std::io::Read::read(&mut stream, &mut [0; 4096]).ok();
            std::io::Write::write_all(
                &mut stream,
                b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi",
            )
            .ok();
        }
    });
    run(&["port", "share", "dev", &shared, "--with", "public"]);
    let listed: serde_json::Value =
        serde_json::from_str(&run(&["port", "list", "dev", "--json"])).unwrap();
    let port_url = listed["ports"][0]["url"].as_str().unwrap();
    assert!(port_url.starts_with("https://"), "{port_url}");
    let resolved_url = port_url.replacen("localhost", "127.0.0.1", 1);
    let host = format!("Host: localhost:{ports}");
    let response = curl(&["--http1.1", "-H", &host, &resolved_url]);
    assert_eq!(String::from_utf8_lossy(&response.stdout), "hi", "{}", describe(&response));

    // The server ignores an invalid file, and uses the next valid certificate without a restart.
    let presented_certificate = || {
        let output = curl(&["-v", "--insecure", "-w", "%{certs}", "-o", "/dev/null", &live]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let first = presented_certificate();
    assert!(first.contains("BEGIN CERTIFICATE"), "{first}");
    fs::write(&certificate, "nothing").unwrap();
    authority.issue("127.0.0.1");
    eventually("the server to use the new certificate", || {
        let now = presented_certificate();
        (now.contains("BEGIN CERTIFICATE") && now != first).then_some(())
    });
    assert!(curl(&[&live]).status.success());
}

#[test]
fn a_server_with_an_unusable_certificate_does_not_start() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path());
    authority.issue("127.0.0.1");
    let (certificate, key) = (authority.file("server.pem"), authority.file("server.key"));
    let data = directory.path().join("data");
    let init = format!("init --data {} --quic 127.0.0.1:7 {}", path(&data), authority.flags());
    succeeded(knot_server(&init));
    let old_key = fs::read_to_string(&key).unwrap();
    authority.issue("127.0.0.1");
    fs::write(&key, old_key).unwrap();
    let failed = knot_server(&["run", "--data", path(&data)]);
    assert!(describe(&failed).contains("does not match the certificate"), "{}", describe(&failed));
    fs::remove_file(&certificate).unwrap();
    let failed = knot_server(&["run", "--data", path(&data)]);
    assert!(describe(&failed).contains("server.pem as PEM"), "{}", describe(&failed));
}

const NAMES: [&str; 2] = ["knot.example", "*.spaces.example"];

/// Returns a key, followed by its certificate for the time between the beginnings of two years.
fn pem_for(names: &[&str], from: i32, until: i32) -> String {
    let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::new(names).unwrap());
    params.not_before = rcgen::date_time_ymd(from, 1, 1);
    params.not_after = rcgen::date_time_ymd(until, 1, 1);
    key.serialize_pem() + &params.self_signed(&key).unwrap().pem()
}

/// A server's watch over one file, which has both the key and the certificate.
struct Watched {
    watch: Watch,
    file: tempfile::NamedTempFile,
    writes: u64,
}

impl Watched {
    fn new(pem: &str, setting: &str) -> Self {
        let (data, file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        fs::write(&file, pem).unwrap();
        let at = path(file.path());
        let settings = format!(
            "name = 'a'\nports.domain = 'spaces.example'\n[http]\nurl = 'https://knot.example'\n\
             certificate = '{at}'\nkey = '{at}'\n{setting}"
        );
        fs::write(data.path().join(FILE), settings).unwrap();
        let (data, quic) = (Some(data.path().to_owned()), "127.0.0.1:7300".parse().ok());
        let config = Config::load(&Flags { data, quic, ..Flags::default() }).unwrap();
        let https = config.https.clone().map(|files| Certificate::load(files).unwrap());
        Self { watch: Watch::new(&config, https), file, writes: 0 }
    }

    fn write(&mut self, pem: &str) {
        fs::write(&self.file, pem).unwrap();
        self.writes += 1;
        self.file.as_file().set_modified(UNIX_EPOCH + Duration::from_secs(self.writes)).unwrap();
    }

    /// Returns the faults on 25 December of a year, once the server has taken the file.
    fn faults(&mut self, year: i32) -> String {
        let now = Timestamp(rcgen::date_time_ymd(year, 12, 25).unix_timestamp() * 1_000);
        self.watch.check(now);
        let faults = self.watch.check(now).into_iter();
        faults.map(|one| format!("{}: {}\n", one.key, one.what)).collect()
    }
}

#[test]
fn a_bad_renewal_never_replaces_a_good_certificate() {
    let mut server = Watched::new(&pem_for(&NAMES, 2020, 2040), "");
    assert_eq!(server.faults(2030), "");
    let good = pem_for(&NAMES, 2020, 2050);
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    for (pem, cause) in [
        (pem_for(&NAMES, 2020, 2025), "expired at 2025"),
        (good.clone() + &pem_for(&["intermediate"], 2020, 2026), "expired at 2026"),
        (pem_for(&NAMES, 2045, 2050), "not valid before 2045"),
        (pem_for(&NAMES[..1], 2020, 2050), "does not cover *.spaces.example"),
        (pem_for(&NAMES[1..], 2020, 2050), "does not cover knot.example"),
        (other_key + &good, "does not match"),
        (good[..good.len() - 100].to_owned(), "no line -----END"),
    ] {
        server.write(&pem);
        let faults = server.faults(2030);
        assert!(
            faults.starts_with("certificate-renewal: a keeps") && faults.contains(cause),
            "{faults}"
        );
    }
    let faults = server.faults(2039);
    assert!(faults.starts_with("certificate: ") && faults.contains("expires at 2040"), "{faults}");
    server.write(&good);
    assert_eq!(server.faults(2039), "");

    // Time alone can make a renewal good.
    server.write(&pem_for(&NAMES, 2045, 2060));
    assert_ne!(server.faults(2044), "");
    assert_eq!(server.faults(2049), "");
}

#[test]
fn a_certificate_needs_the_names_of_its_server_unless_a_proxy_is_in_front() {
    let inner = pem_for(&["inner.example"], 2020, 2040);
    let faults = Watched::new(&inner, "").faults(2030);
    assert!(faults.contains("does not cover knot.example and *.spaces.example"), "{faults}");
    let mut server = Watched::new(&inner, "trusted_proxies = ['127.0.0.1']");
    server.write(&pem_for(&["inner.example"], 2020, 2050));
    assert_eq!(server.faults(2039), "");
}

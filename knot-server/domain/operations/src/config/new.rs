//! The configuration of a new server, and the file that stores it. The file has only what the operator
//! has given, so that defaults keep following the other settings.

mod edit;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use knot_drivers::outbound_settings::OutboundSettings;
use knot_server_state::host::{Host, url_of};
use toml::Value;

use super::{Config, DEFAULT_DATA_DIR, Error, FILE, Flags, HTTPS_LISTEN, file, values};

/// The first line of a new file.
const HEADER: &str = "# Settings of this server. `knot-server config check` prints all of them, with their defaults.\n";
/// The name that the file in the data directory gets if `--config` names another one.
const REPLACED_FILE: &str = "knot.toml.old";

/// The configuration that `init` or `join` was given.
#[derive(Clone, Debug)]
pub struct NewConfig {
    config: Config,
    /// The flags, with those that a host implies.
    flags: Flags,
    has_advertise: bool,
    outbound: OutboundSettings,
}

impl NewConfig {
    /// Like [`Config::load`]. `host` fills in settings that neither flags nor file have: the name, the
    /// address for peers, and the address and URL of the pages if other machines may open them.
    ///
    /// The name is the first part of `host`, and peers dial `host` at the port for QUIC. With a
    /// certificate, the pages listen on port 443 of all addresses.
    ///
    /// # Errors
    /// The file cannot be read, or a value is invalid.
    pub fn load(flags: &Flags, host: Option<&Host>) -> Result<Self, Error> {
        let mut flags = flags.clone();
        let data = flags.data.as_deref().unwrap_or(Path::new(DEFAULT_DATA_DIR));
        let file = file::read(flags.config.as_deref(), data)?;
        let has_advertise = flags.quic_advertise.is_some() || file.quic.advertise.is_some();
        if let Some(host) = host {
            if flags.name.is_none() && file.name.is_none() {
                flags.name = host.first_label().map(str::to_owned);
            }
            if !has_advertise {
                let port = flags.quic.or(file.quic.listen).unwrap_or(values::QUIC).port();
                flags.quic_advertise = Some(format!("{host}:{port}"));
            }
            let is_https = flags.http_certificate.is_some() || file.http.certificate.is_some();
            if is_https && file.http.listen.is_none() {
                flags.http.get_or_insert(HTTPS_LISTEN);
            }
            let listen = flags.http.or(file.http.listen);
            let listen = listen.filter(|listen| is_https || !listen.ip().is_loopback());
            if flags.http_url.is_none() && file.http.url.is_none() {
                flags.http_url = listen.map(|listen| url_of(host, is_https, listen.port()));
            }
        }
        Ok(Self {
            config: Config::load(&flags)?,
            flags,
            has_advertise,
            outbound: OutboundSettings::default(),
        })
    }

    /// Adds the flags for a proxy and further CAs.
    #[must_use]
    pub fn with_outbound(self, flags: &OutboundSettings) -> Self {
        Self { config: self.config.with_outbound(flags), outbound: flags.clone(), ..self }
    }

    /// Returns the configuration, with defaults filled in.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns whether the operator has set `quic.advertise` itself, and not only a host.
    pub fn has_advertise(&self) -> bool {
        self.has_advertise
    }

    /// Lets peers and agents reach the server at this address.
    ///
    /// # Errors
    /// The file has become invalid.
    pub fn advertise(&mut self, address: IpAddr) -> Result<(), Error> {
        let address = SocketAddr::new(address, self.config.quic_listen.port());
        self.flags.quic_advertise = Some(address.to_string());
        self.config = Config::load(&self.flags)?.with_outbound(&self.outbound);
        Ok(())
    }

    /// Stores the flags in the data directory, so that `knot-server run` needs none. The rest of the
    /// operator's file stays as it is.
    ///
    /// If `--config` names a file, the stored one starts as a copy of it. No default is stored.
    /// `run` stores none of its own flags.
    pub fn save(&self) -> io::Result<()> {
        let path = self.config.data.join(FILE);
        let source = self.flags.config.as_deref().unwrap_or(&path);
        let before = file::text(source).map_err(io::Error::other)?;
        let mut text = before.clone().unwrap_or_else(|| HEADER.to_owned());
        for (key, value) in self.given() {
            text = edit::set(&text, key, &value)?;
        }
        let stored = file::text(&path).ok().flatten();
        if stored.as_ref() == Some(&text) {
            return Ok(());
        }
        if stored != before && path.exists() {
            knot_core::file::rename(&path, &path.with_file_name(REPLACED_FILE))?;
        }
        knot_core::file::replace(&path, text.as_bytes())
    }

    /// Returns the key and the value of each flag that was given.
    fn given(&self) -> impl Iterator<Item = (&'static str, Value)> {
        fn text(value: Option<impl ToString>) -> Option<Value> {
            value.map(|value| value.to_string().into())
        }
        // No `..`: the compiler asks for the key of each new flag.
        let Flags {
            data: _,
            config: _,
            name,
            zone,
            store,
            http,
            http_url,
            http_allow_plain,
            http_trusted_proxies,
            http_certificate: _,
            http_key: _,
            quic,
            quic_advertise,
            ssh,
            ssh_advertise,
            ports_domain,
            ports_listen,
            ports_url,
            http_drain_seconds,
            metrics,
            drivers,
        } = self.flags.clone();
        // The server may run in another directory, so these paths are stored as absolute ones.
        let https = self.config.https.as_ref();
        let proxies = self.config.trusted_proxies.iter().map(ToString::to_string);
        let proxies = (!http_trusted_proxies.is_empty()).then(|| Vec::from_iter(proxies).into());
        let seconds = http_drain_seconds.map(|seconds| i64::try_from(seconds).unwrap_or(i64::MAX));
        let keys = [
            ("name", text(name)),
            ("zone", text(zone)),
            ("store", text(store)),
            ("http.listen", text(http)),
            ("http.url", text(http_url)),
            ("http.allow_plain", http_allow_plain.then_some(true.into())),
            ("http.trusted_proxies", proxies),
            ("http.certificate", text(https.map(|files| files.certificate.display()))),
            ("http.key", text(https.map(|files| files.key.display()))),
            ("http.drain_seconds", seconds.map(Value::from)),
            ("quic.listen", text(quic)),
            ("quic.advertise", text(quic_advertise)),
            ("ssh.listen", text(ssh)),
            ("ssh.advertise", text(ssh_advertise)),
            ("ports.domain", text(ports_domain)),
            ("ports.listen", text(ports_listen)),
            ("ports.url", text(ports_url)),
            ("metrics.listen", text(metrics)),
            ("local.isolation", drivers.local_isolation.and_then(|one| Value::try_from(one).ok())),
            ("docker.host", text(drivers.docker_host)),
            ("podman.host", text(drivers.podman_host)),
            ("nomad.address", text(drivers.nomad_address)),
        ];
        let outbound = self
            .outbound
            .values()
            .into_iter()
            .map(|(names, value)| (names.key, Value::from(value)));
        keys.into_iter().filter_map(|(key, value)| Some((key, value?))).chain(outbound)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: Flags,
        #[command(flatten)]
        outbound: OutboundSettings,
    }

    /// Saves a command line, checks that the file alone gives the same result, and returns the file.
    fn saved(before: Option<&str>, line: &str, host: Option<&str>) -> String {
        let dir = tempfile::tempdir().unwrap();
        let (data, path) = (Some(dir.path().to_owned()), dir.path().join(FILE));
        before.into_iter().for_each(|text| fs::write(&path, text).unwrap());
        let Line { flags, outbound } =
            Line::parse_from(["init"].into_iter().chain(line.split_whitespace()));
        let host = host.map(|host| host.parse().unwrap());
        let new = NewConfig::load(&Flags { data: data.clone(), ..flags }, host.as_ref()).unwrap();
        let new = new.with_outbound(&outbound);
        new.save().unwrap();
        let again = Config::load(&Flags { data, ..Flags::default() }).unwrap();
        assert_eq!(again.to_toml(), new.config().to_toml());
        fs::read_to_string(path).unwrap().replace(HEADER, "")
    }

    #[test]
    fn only_what_was_given_is_stored() {
        assert_eq!(saved(None, "", None), "");
        let text = saved(None, "--name a --quic-advertise 10.0.0.1:7300", None);
        assert_eq!(text, "name = \"a\"\n\n[quic]\nadvertise = \"10.0.0.1:7300\"\n");
    }

    #[test]
    fn every_flag_is_stored() {
        let line = "--name a --zone b --store redis://c --http 0.0.0.0:1 --http-url https://d \
            --http-allow-plain --http-trusted-proxies 10.0.0.0/8,::1 --http-certificate e --http-key f \
            --quic 0.0.0.0:2 --quic-advertise g:3 --ssh 0.0.0.0:4 --ssh-advertise h:5 --ports-domain i \
            --ports-listen 0.0.0.0:6 --ports-url https://j --http-drain-seconds 7 --metrics 0.0.0.0:8 \
            --local-isolation none --docker-host unix:///k --podman-host unix:///l \
            --nomad-address http://127.0.0.1:9 --outbound-proxy m:n@o:10 --outbound-password-file p \
            --outbound-no-proxy q --outbound-ca r --outbound-feature-mirrors s=t";
        assert_eq!(saved(None, line, None).matches(" = ").count(), line.matches("--").count());
    }

    #[test]
    fn flags_replace_values_of_the_operators_file_and_keep_the_rest() {
        let before = "# Ours\nname = 'one'\n\n[quic]\n# Behind NAT\nadvertise = 'a:1'\n";
        assert_eq!(saved(Some(before), "--name one", None), before);
        assert_eq!(
            saved(Some(before), "--name two --zone z --quic-advertise b:2", None),
            "# Ours\nname = \"two\"\nzone = \"z\"\n\n[quic]\n# Behind NAT\nadvertise = \"b:2\"\n"
        );
        let dotted = "# Ours\nquic.advertise = 'a:1' # NAT\n";
        let changed = saved(Some(dotted), "--quic-advertise b:2", None);
        assert_eq!(changed, dotted.replace("'a:1'", "\"b:2\""));
        assert_eq!(saved(Some("# Empty"), "--name a", None), "# Empty\nname = \"a\"\n");
        for before in ["quic.advertise = 'a:1'", "quic = {advertise = 'a:1'}", "[ \"quic\" ]\r\n"] {
            assert!(saved(Some(before), "--quic-advertise b:2", None).contains("b:2"), "{before}");
        }
    }

    #[test]
    fn a_host_fills_in_what_is_missing() {
        let host = Some("knot1.example.org");
        let plain = "name = \"knot1\"\n\n[quic]\nadvertise = \"knot1.example.org:7300\"\n";
        assert_eq!(saved(None, "", host), plain);
        let tls = saved(None, "--http-certificate /c --http-key /k", host);
        assert!(tls.contains("listen = \"[::]:443\"\nurl = \"https://knot1.example.org\"\n"));
        for host in ["fd00::1", "[fd00::1]"] {
            let file = saved(None, "--http-certificate /c --http-key /k", Some(host));
            assert!(file.contains("\"https://[fd00::1]\"") && file.contains("\"[fd00::1]:7300\""));
        }
        let own = saved(Some("name = 'a'\n"), "--http 0.0.0.0:81 --http-allow-plain", host);
        assert!(own.contains("name = 'a'") && own.contains("\"http://knot1.example.org:81\""));
    }
}

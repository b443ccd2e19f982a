//! The line that adds a server: pasted into a shell on the new machine, it joins the cluster with
//! settings like those of this server, and starts the new one.

use knot_server_state::host::{Host, url_of};
use url::Url;

use super::{Config, HTTPS_LISTEN, host_name, values};

/// Stands for the host of the new machine if the operator has named none.
const OWN_HOST: &str = "$(hostname -f)";

/// What an operator has said about a new server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Newcomer<'a> {
    /// The server's name.
    pub name: Option<&'a str>,
    /// The host under which others reach it.
    pub host: Option<&'a Host>,
}

impl Config {
    /// Returns the line for a new server. `start` is the command that starts it.
    ///
    /// The line has no setting that belongs to one machine or contains a secret, such as `store`.
    pub fn join_line(&self, token: &str, new: Newcomer<'_>, start: &str) -> String {
        let mut line = format!("sudo knot-server join {} {token}", quote(&self.quic_advertise));
        let mut flag = |name: &str, word: String| line += format!(" --{name} {word}").trim_end();
        let public = Host::of_url(&self.http_url).filter(|host| !host.is_loopback());
        let host = new.host.map(|host| quote(&host.to_string()));
        let host = host.or_else(|| public.as_ref().map(|_| OWN_HOST.to_owned()));
        if let Some(name) = new.name {
            flag("name", quote(name));
        }
        if let Some(host) = &host {
            flag("host", host.clone());
        }
        let is_default = host.is_some() && self.https.is_some() && self.http_listen == HTTPS_LISTEN;
        let (listen, port) = (self.http_listen.ip(), self.http_listen.port());
        if public.is_some() && !is_default {
            let any = if listen.is_unspecified() || listen.is_loopback() {
                listen
            } else {
                HTTPS_LISTEN.ip()
            };
            flag("http", quote(&std::net::SocketAddr::new(any, port).to_string()));
        }
        if let Some(url) = public.zip(host).and_then(|(own, new)| self.url_for(&own, &new)) {
            flag("http-url", url);
        }
        if let Some(files) = &self.https {
            flag("http-certificate", quote(&files.certificate.to_string_lossy()));
            flag("http-key", quote(&files.key.to_string_lossy()));
        }
        if self.http_allow_plain {
            flag("http-allow-plain", String::new());
        }
        if !self.trusted_proxies.is_empty() {
            let proxies: Vec<_> = self.trusted_proxies.iter().map(ToString::to_string).collect();
            flag("http-trusted-proxies", proxies.join(","));
        }
        if let Some(domain) = &self.ports_domain {
            flag("ports-domain", quote(domain));
        }
        for (name, listen, default) in
            [("quic", self.quic_listen, values::QUIC), ("ssh", self.ssh_listen, values::SSH)]
        {
            if listen.ip().is_unspecified() && listen != default {
                flag(name, quote(&listen.to_string()));
            }
        }
        for (name, value) in self.drivers.outbound().shared_flags() {
            flag(name, quote(&value));
        }
        format!("{line} && {start}")
    }

    /// Returns the new server's `http.url` as a word for the shell, unless `--host` implies it. `own` is
    /// the host in this server's URL, and `new` is a word already.
    ///
    /// The line repeats this server's URL, unless that address is the server's own. With TLS on the
    /// server, these count as its own: an IP address, the host of `quic.advertise`, and a host
    /// whose first part is the name of the server or its machine.
    fn url_for(&self, own: &Host, new: &str) -> Option<String> {
        let url = Url::parse(&self.http_url).ok()?;
        let (is_https, port) = (url.scheme() == "https", url.port_or_known_default()?);
        let is_balanced = is_https && self.https.is_none();
        let is_shared = (is_balanced || self.is_foreign_name(own))
            && !self.http_listen.ip().is_loopback()
            && Host::of_address(&self.quic_advertise).as_ref() != Some(own);
        if is_shared {
            return Some(quote(&self.http_url));
        }
        let is_direct = is_https == self.https.is_some() && port == self.http_listen.port();
        (!is_direct).then(|| url_of(&new, is_https, port))
    }

    /// Returns whether a host is a name, but neither that of this server nor that of its machine.
    fn is_foreign_name(&self, host: &Host) -> bool {
        let names = [self.name.to_lowercase(), host_name().to_lowercase()];
        host.first_label()
            .is_some_and(|label| names.iter().all(|name| name.split('.').next() != Some(label)))
    }
}

fn quote(word: &str) -> String {
    shlex::try_quote(word).unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{FILE, Flags};

    #[test]
    fn the_line_has_the_settings_that_servers_share() {
        const TLS: &str = "http.certificate = '/my cert'\nhttp.key = '/key'\n";
        const PLAIN: &str = "http.listen = '0.0.0.0:3000'\nhttp.allow_plain = true\n";
        for (file, host, expected) in [
            (String::new(), None, ""),
            (
                "[outbound]\nproxy = 'u:secret@p:1'\nno_proxy = ['*.lan', 'b']\nca_file = '/ca'"
                    .to_owned(),
                None,
                " --outbound-proxy http://u@p:1 --outbound-no-proxy '*.lan,b' --outbound-ca /ca",
            ),
            (
                "ssh.listen = '0.0.0.0:22'".to_owned(),
                Some("b.org"),
                " --host b.org --ssh 0.0.0.0:22",
            ),
            (
                format!("{TLS}http.listen = '[::]:443'\nhttp.url = 'https://a.org'"),
                None,
                " --host $(hostname -f) --http-certificate '/my cert' --http-key /key",
            ),
            (
                format!("{TLS}http.listen = '10.0.0.1:8443'\nhttp.url = 'https://a.org:8443'"),
                Some("b.org"),
                " --host b.org --http '[::]:8443' --http-certificate '/my cert' --http-key /key",
            ),
            (
                format!("{TLS}http.listen = '[::]:443'\nhttp.url = 'https://all.org'"),
                Some("b.org"),
                " --host b.org --http-url https://all.org --http-certificate '/my cert' --http-key /key",
            ),
            (
                format!("{PLAIN}http.url = 'http://all.org:3000'"),
                Some("b.org"),
                " --host b.org --http 0.0.0.0:3000 --http-url http://all.org:3000 --http-allow-plain",
            ),
            (
                format!("{PLAIN}name = 'One'\nhttp.url = 'http://one.org:3000'"),
                Some("b.org"),
                " --host b.org --http 0.0.0.0:3000 --http-allow-plain",
            ),
            (
                format!("{PLAIN}http.url = 'http://10.0.0.1:3000'"),
                Some("b.org"),
                " --host b.org --http 0.0.0.0:3000 --http-allow-plain",
            ),
            (
                format!("{PLAIN}http.url = 'https://all.org'\nports.domain = 'apps.org'"),
                Some("b.org"),
                " --host b.org --http 0.0.0.0:3000 --http-url https://all.org --http-allow-plain \
                 --ports-domain apps.org",
            ),
            (
                "http.url = 'https://a.org'\nhttp.trusted_proxies = ['127.0.0.1']".to_owned(),
                Some("b.org"),
                " --host b.org --http 127.0.0.1:3000 --http-url https://b.org \
                 --http-trusted-proxies 127.0.0.1",
            ),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let text = format!("quic.advertise = 'a.org:7300'\n{file}");
            std::fs::write(dir.path().join(FILE), text).unwrap();
            let flags = Flags { data: Some(dir.path().to_owned()), ..Flags::default() };
            let host = host.map(|host| host.parse().unwrap());
            let new = Newcomer { name: None, host: host.as_ref() };
            let line = Config::load(&flags).unwrap().join_line("T", new, "start");
            assert_eq!(line, format!("sudo knot-server join a.org:7300 T{expected} && start"));
        }
    }
}

//! The section `[outbound]` and its flags: a proxy, further CAs, and mirrors for Features.

use std::{
    env, fmt,
    path::{Path, PathBuf},
};

use knot_input::{
    outbound::{Mirrors, NoProxy, Outbound, Proxy},
    pem, text,
};
use serde::{Deserialize, Serialize};

use crate::setting::{self, InvalidSetting};

/// The names of one setting.
#[derive(Clone, Copy, Debug)]
pub struct Names {
    /// Its key in the configuration file.
    pub key: &'static str,
    /// Its flag, without dashes at the start.
    pub flag: &'static str,
    /// Its environment variable.
    pub variable: &'static str,
}

const PROXY: Names =
    Names { key: "outbound.proxy", flag: "outbound-proxy", variable: "KNOT_OUTBOUND_PROXY" };
const PASSWORD: Names = Names {
    key: "outbound.password_file",
    flag: "outbound-password-file",
    variable: "KNOT_OUTBOUND_PASSWORD_FILE",
};
const NO_PROXY: Names = Names {
    key: "outbound.no_proxy",
    flag: "outbound-no-proxy",
    variable: "KNOT_OUTBOUND_NO_PROXY",
};
const CA: Names =
    Names { key: "outbound.ca_file", flag: "outbound-ca", variable: "KNOT_OUTBOUND_CA_FILE" };
const MIRRORS: Names = Names {
    key: "outbound.feature_mirrors",
    flag: "outbound-feature-mirrors",
    variable: "KNOT_OUTBOUND_FEATURE_MIRRORS",
};

impl Names {
    fn invalid(self, why: impl fmt::Display) -> InvalidSetting {
        InvalidSetting { key: self.key, why: why.to_string() }
    }
}

/// The settings as the file or the flags give them. `Debug` shows no password.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct OutboundSettings {
    /// Proxy for HTTP and HTTPS of this server and its spaces: HOST:PORT or USER@HOST:PORT
    /// [default: none; HTTPS_PROXY for the server alone]
    #[arg(long = PROXY.flag, env = PROXY.variable, value_name = "URL", hide_env_values = true)]
    proxy: Option<String>,
    /// File with the password of the proxy's user
    #[arg(long = PASSWORD.flag, env = PASSWORD.variable, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Domains, addresses and networks to reach without the proxy, in addition to loopback
    #[arg(long = NO_PROXY.flag, env = NO_PROXY.variable, value_name = "LIST")]
    #[serde(deserialize_with = "setting::list")]
    no_proxy: Option<Vec<String>>,
    /// File with CA certificates that this server and its spaces trust in addition to their own
    #[arg(long = CA.flag, env = CA.variable, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Registries to download Features from instead, each as REGISTRY=HOST/PATH [default: none]
    #[arg(long = MIRRORS.flag, env = MIRRORS.variable, value_name = "LIST")]
    #[serde(deserialize_with = "setting::list")]
    feature_mirrors: Option<Vec<String>>,
}

impl OutboundSettings {
    /// Reads the variables `KNOT_OUTBOUND_*`, for a command that lacks the flags.
    pub fn of_environment() -> Self {
        let get = |names: Names| env::var(names.variable).ok();
        Self {
            proxy: get(PROXY),
            password_file: get(PASSWORD).map(PathBuf::from),
            no_proxy: get(NO_PROXY).map(|list| vec![list]),
            ca_file: get(CA).map(PathBuf::from),
            feature_mirrors: get(MIRRORS).map(|list| vec![list]),
        }
    }

    /// Returns the file with the further CAs.
    pub fn ca_file(&self) -> Option<PathBuf> {
        self.ca_file.clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Fills in the missing settings from `other`. Paths become absolute, and empty ones are dropped.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let absolute = |path: PathBuf| std::path::absolute(path).ok();
        Self {
            proxy: self.proxy.or(other.proxy),
            password_file: self.password_file.or(other.password_file).and_then(absolute),
            no_proxy: self.no_proxy.or(other.no_proxy),
            ca_file: self.ca_file.or(other.ca_file).and_then(absolute),
            feature_mirrors: self.feature_mirrors.or(other.feature_mirrors),
        }
    }

    /// Returns the settings that have a value, including a password in the proxy's URL.
    pub fn values(&self) -> Vec<(Names, String)> {
        let Self { proxy, password_file, no_proxy, ca_file, feature_mirrors } =
            self.clone().or(Self::default());
        let path = |path: PathBuf| path.display().to_string();
        let all = [
            (PROXY, proxy),
            (PASSWORD, password_file.map(path)),
            (NO_PROXY, no_proxy.map(|list| list.join(","))),
            (CA, ca_file.map(path)),
            (MIRRORS, feature_mirrors.map(|list| list.join(","))),
        ];
        all.into_iter().filter_map(|(names, value)| Some((names, value?))).collect()
    }

    /// Returns the settings without a password. An invalid URL could hide one, so it is left out.
    #[must_use]
    pub fn without_password(&self) -> Self {
        let proxy = self.proxy.as_deref().and_then(|url| Proxy::parse(url).ok());
        Self { proxy: proxy.map(|proxy| proxy.with_password(None).secret_url()), ..self.clone() }
    }

    /// Returns the flags that give another server these settings, without a password.
    pub fn shared_flags(&self) -> Vec<(&'static str, String)> {
        self.without_password()
            .values()
            .into_iter()
            .map(|(names, value)| (names.flag, value))
            .collect()
    }

    /// Parses the settings, and reads the files that they name.
    ///
    /// # Errors
    /// A setting or its file is invalid.
    pub fn read(&self) -> Result<Outbound, InvalidSetting> {
        let list = |list: &Option<Vec<String>>| list.as_deref().unwrap_or_default().join(",");
        let url = self.proxy.as_deref().filter(|url| !url.trim().is_empty());
        let mut outbound = Outbound::of_environment();
        outbound.proxy = url.map(|url| self.read_proxy(url)).transpose()?;
        outbound.no_proxy =
            NoProxy::parse(&list(&self.no_proxy)).map_err(|why| NO_PROXY.invalid(why))?;
        outbound.authorities =
            self.ca_file.as_deref().map(read_authorities).transpose()?.unwrap_or_default();
        outbound.feature_mirrors =
            Mirrors::parse(&list(&self.feature_mirrors)).map_err(|why| MIRRORS.invalid(why))?;
        Ok(outbound)
    }

    /// A password in the URL, where `%` is written as `%25`, overrides the file. The file has one
    /// line, in which every character counts as it is.
    fn read_proxy(&self, url: &str) -> Result<Proxy, InvalidSetting> {
        let proxy = Proxy::parse(url).map_err(|why| PROXY.invalid(why))?;
        match (proxy.user().is_some(), &self.password_file) {
            _ if proxy.password().is_some() => Ok(proxy),
            (false, None) => Ok(proxy),
            (true, Some(path)) => Ok(proxy.with_password(Some(read_password(path)?))),
            (true, None) => Err(PROXY.invalid(
                "it has a user, but no password: write the password to a file, and name that file with \
                 --outbound-password-file or `outbound.password_file`",
            )),
            (false, Some(_)) => Err(PROXY.invalid(format!(
                "`outbound.password_file` needs a user: write http://USER@{}",
                proxy.address
            ))),
        }
    }
}

fn read_password(path: &Path) -> Result<String, InvalidSetting> {
    let name = path.display();
    let content = text::read_file(path)
        .map_err(|why| PASSWORD.invalid(format!("cannot read {name}: {why}")))?;
    let mut lines = content.lines().filter(|line| !line.trim().is_empty());
    let (Some(password), None) = (lines.next(), lines.next()) else {
        return Err(PASSWORD.invalid(format!("{name} must have one line: the password")));
    };
    Ok(password.to_owned())
}

/// Returns only the certificates, so a key in the same file never reaches a space.
fn read_authorities(path: &Path) -> Result<String, InvalidSetting> {
    pem::read_certificates(path).map_err(|why| match pem::read_private_key(path) {
        Ok(_) => CA.invalid(format!(
            "{} has a private key, but no readable certificate: name the CA's certificate instead",
            path.display()
        )),
        Err(_) => CA.invalid(why),
    })
}

impl fmt::Debug for OutboundSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.shared_flags()).finish()
    }
}

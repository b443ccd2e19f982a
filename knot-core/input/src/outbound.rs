//! The way to other systems: a proxy, its exceptions, further CAs, and mirrors.
//!
//! Like the machine's CAs and `HTTPS_PROXY`, these settings belong to the process. Each client takes
//! them from [`current`].

mod advice;
mod mirrors;
mod no_proxy;
mod proxy;

use std::{
    env,
    sync::{Arc, LazyLock},
};

use parking_lot::Mutex;

pub use self::{advice::advice_on_authority, mirrors::Mirrors, no_proxy::NoProxy, proxy::Proxy};
use crate::address;

/// The key of [`Outbound::proxy`] in a server's configuration.
const SETTING: &str = "outbound.proxy";

static CURRENT: LazyLock<Mutex<Arc<Outbound>>> =
    LazyLock::new(|| Mutex::new(Arc::new(Outbound::of_environment())));

/// Returns the settings of this process. Until [`install`], they are those of its environment.
pub fn current() -> Arc<Outbound> {
    Arc::clone(&CURRENT.lock())
}

/// Sets the settings of this process. Existing clients keep theirs.
pub fn install(outbound: Outbound) {
    *CURRENT.lock() = Arc::new(outbound);
}

/// The settings for connections to other systems. `Debug` shows no password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outbound {
    /// The proxy for the server and its spaces. It overrides the environment variables.
    pub proxy: Option<Proxy>,
    /// The hosts that the server and its spaces reach directly.
    pub no_proxy: NoProxy,
    /// The CAs to trust in addition to the machine's, as PEM; empty if there are none.
    pub authorities: String,
    /// The registries that replace others for Features.
    pub feature_mirrors: Mirrors,
    variables: Variables,
}

/// The usual environment variables. They apply only to this process, so that no user gets their password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Variables {
    /// The proxy for plain HTTP, with the name of its variable.
    http: Option<(&'static str, Proxy)>,
    https: Option<(&'static str, Proxy)>,
    no_proxy: NoProxy,
}

impl Outbound {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, or else their names in lower case.
    pub fn of_environment() -> Self {
        Self::of_variables(|name| env::var(name).ok())
    }

    /// Like [`Outbound::of_environment`], for any variables. Other programs share them, so invalid
    /// values are skipped.
    pub fn of_variables(get: impl Fn(&str) -> Option<String>) -> Self {
        let first =
            |names: [&'static str; 2]| names.into_iter().find_map(|name| Some((name, get(name)?)));
        let proxy =
            |names| first(names).and_then(|(name, url)| Some((name, Proxy::of_variable(&url)?)));
        let all = proxy(["ALL_PROXY", "all_proxy"]);
        let (_, no_proxy) = first(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let variables = Variables {
            http: proxy(["HTTP_PROXY", "http_proxy"]).or_else(|| all.clone()),
            https: proxy(["HTTPS_PROXY", "https_proxy"]).or(all),
            no_proxy: NoProxy::of_variable(&no_proxy),
        };
        Self { variables, ..Self::default() }
    }

    /// Returns the proxy through which this process requests a URL, given in its canonical form.
    pub fn proxy_for(&self, url: &str) -> Option<&Proxy> {
        self.route(url).map(|(_, proxy)| proxy)
    }

    /// Returns the proxy for a URL, with the name of its setting or variable.
    /// `NO_PROXY` adds to the exceptions of `outbound.no_proxy`, even if `outbound.proxy` is set.
    fn route(&self, url: &str) -> Option<(&'static str, &Proxy)> {
        let (scheme, host) = scheme_and_host(url)?;
        let variable = match scheme {
            "http" => &self.variables.http,
            "https" => &self.variables.https,
            _ => return None,
        };
        let variable = variable.as_ref().map(|(name, proxy)| (*name, proxy));
        let route = self.proxy.as_ref().map(|proxy| (SETTING, proxy)).or(variable)?;
        (!self.no_proxy.covers(host) && !self.variables.no_proxy.covers(host)).then_some(route)
    }
}

fn scheme_and_host(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    Some((scheme, address::split(authority)?.0))
}

/// Returns the entries of a list. Windows separates them with semicolons, and Java with bars.
fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(|c: char| c.is_whitespace() || ",;|".contains(c)).filter(|entry| !entry.is_empty())
}

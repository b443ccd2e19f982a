//! Resolves host names without the C library, which would load modules from the image.

use std::{net::IpAddr, time::Duration};

use hickory_resolver::{
    TokioResolver,
    config::ResolverConfig,
    net::{NetError, runtime::TokioRuntimeProvider},
};

/// How long one name server may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves a host name with `/etc/hosts` and the name servers of `/etc/resolv.conf`.
///
/// # Errors
/// Returns a message for users if the name has no address, or if no name server responds.
pub async fn resolve(host: &str) -> Result<Vec<IpAddr>, String> {
    let failed =
        |error: &dyn std::fmt::Display| format!("cannot resolve {host} in this space: {error}");
    // Read the configuration for each lookup, because a space can change networks while it runs. An
    // image without name servers may still list hosts.
    let mut builder = TokioResolver::builder_tokio().unwrap_or_else(|_| {
        let (none, provider) = (ResolverConfig::default(), TokioRuntimeProvider::default());
        TokioResolver::builder_with_config(none, provider)
    });
    builder.options_mut().timeout = TIMEOUT;
    let resolver = builder.build().map_err(|error| failed(&error))?;
    let found = resolver.lookup_ip(host).await.map_err(|error| match error {
        _ if error.is_no_records_found() => failed(&"no such host"),
        NetError::Proto(_) => failed(&"it is not a valid host name"),
        _ => failed(&error),
    })?;
    Ok(found.iter().collect())
}

//! Downloads the Features of a repository from OCI registries and web servers, into memory.

mod archive;
mod http;
mod registry;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use knot_core::model::HostPolicy;
use knot_devcontainer::Source;
use knot_engine::{Progress, RegistryAuth};
use knot_facts::failure::Failure;
use knot_input::outbound::{self, Mirrors};
use reqwest::Url;

pub(crate) use self::archive::unpack;
use self::{http::Http, registry::Registries};

/// Maximum size of the archive of one Feature, in bytes.
const MAX_ARCHIVE: usize = 64 << 20;
/// Maximum time for all requests of one Feature.
const DEADLINE: Duration = Duration::from_secs(10 * 60);

/// A Feature that is ready to be installed.
pub(crate) struct Package {
    /// The digest of its manifest, or else of its archive.
    pub(crate) digest: String,
    /// A tar archive, perhaps compressed with gzip.
    pub(crate) archive: Bytes,
    /// Its `devcontainer-feature.json`.
    pub(crate) metadata: Vec<u8>,
}

/// Downloads the Features for one start, up to a total size.
pub(crate) struct Fetcher {
    http: Http,
    registries: Registries,
    mirrors: Mirrors,
}

impl Fetcher {
    /// Creates a fetcher. `logins` are the user's, by host.
    pub(crate) fn new(policy: HostPolicy, logins: BTreeMap<String, RegistryAuth>) -> Self {
        let mirrors = outbound::current().feature_mirrors.clone();
        Self { http: Http::new(policy), registries: Registries::new(logins), mirrors }
    }

    /// Shows users why a download is repeated.
    pub(crate) fn report_to(&mut self, progress: &Progress) {
        self.http.progress = progress.clone();
    }

    /// Downloads a Feature. The caller has checked that the host policy allows its host, and the
    /// failure does not name the Feature.
    pub(crate) async fn fetch(&mut self, source: &Source) -> Result<Package, Failure> {
        let downloaded = tokio::time::timeout(DEADLINE, self.download(source)).await;
        let late = || {
            format!("the download took more than {} minutes; try again", DEADLINE.as_secs() / 60)
        };
        let (digest, archive) = downloaded.map_err(|_| Failure(late()))??;
        let package = tokio::task::spawn_blocking(|| unpack(archive)).await??;
        Ok(Package { digest: digest.unwrap_or(package.digest), ..package })
    }

    /// Returns the digest of the manifest if there is one, and the archive.
    ///
    /// If the registry has a mirror, this asks only the mirror, with the user's login for the mirror's own host.
    /// Repositories and their lock files keep the original names.
    async fn download(&mut self, source: &Source) -> Result<(Option<String>, Bytes), Failure> {
        match source {
            Source::Oci { host, repository, reference } => {
                let mirror = self.mirrors.find(host, repository);
                let (from, name) =
                    mirror.clone().unwrap_or_else(|| (host.as_str(), repository.clone()));
                let pulled =
                    self.registries.pull(&mut self.http, from, &name, reference, MAX_ARCHIVE);
                let (digest, archive) = pulled.await.map_err(|Failure(why)| match mirror {
                    Some(_) => Failure(format!(
                        "{why} (`outbound.feature_mirrors` leads to {from}/{name})"
                    )),
                    None => Failure(why),
                })?;
                Ok((Some(digest), archive))
            }
            Source::Tarball { url, .. } => {
                let url = Url::parse(url)?;
                let response = self.http.get(&url, &url, None).await?;
                Ok((None, self.http.body(response, MAX_ARCHIVE).await?))
            }
            Source::Directory { path } => Err(Failure(format!(
                "{path} is a directory of the checkout, and cannot be downloaded"
            ))),
        }
    }
}

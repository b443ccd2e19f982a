//! The recovery kit: one printable page with everything that a restore needs.

use std::{collections::BTreeMap, fmt, str::FromStr};

use age::{secrecy::ExposeSecret as _, x25519};
use knot_core::{net::identity::Identity, secrets::Keyring};
use knot_input::{lookalike, text};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Error, Series, Signer, Source};
use crate::{
    bucket::{Bucket, Location},
    settings,
};

const INSTRUCTIONS: &str = "\
# RECOVERY KIT OF A KNOT CLUSTER
#
# This page opens all data, secrets and files of the cluster. Print it or put
# it into a safe place, and keep no copy on a server.
#
# Test it:           knot-server backup check-key --kit FILE
# Restore a server:  knot-server restore FILE --server NAME
#                    Add --all-lost if no server is left.
# Private CA:        If the store has one, set KNOT_OUTBOUND_CA_FILE to its certificate.
# Without knot:      restic -r URL/CLUSTER/volumes/REPOSITORY snapshots
#                    The name of a repository ends with that of its password.
";

/// The address of a cluster's backups, and the keys to read them. `Debug` shows no secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kit {
    /// The cluster's id.
    pub cluster: Uuid,
    /// The public key that checks the signatures.
    pub signer: String,
    /// The secret age key.
    pub key: String,
    /// The object store.
    pub store: Location,
    /// The passwords of the volume repositories. knot itself finds them in the cluster's data.
    #[serde(default)]
    pub restic_passwords: BTreeMap<String, String>,
}

impl Kit {
    /// Returns a kit with the key that the servers have for drills.
    ///
    /// # Errors
    /// Backups are not set up.
    pub fn of_cluster(identity: &Identity, keyring: &Keyring) -> Result<Self, Error> {
        Ok(Self {
            cluster: identity.cluster,
            signer: Signer::of(identity)?.public(),
            key: settings::drill_key(keyring)?.to_string().expose_secret().to_owned(),
            store: settings::location(keyring)?,
            restic_passwords: settings::volume_keys(keyring)?,
        })
    }

    /// Returns a kit with a new key, and without passwords.
    ///
    /// # Errors
    /// The identity is damaged.
    pub fn generate(identity: &Identity, store: Location) -> Result<Self, Error> {
        Ok(Self {
            cluster: identity.cluster,
            signer: Signer::of(identity)?.public(),
            key: settings::generate_key().to_string().expose_secret().to_owned(),
            store,
            restic_passwords: BTreeMap::new(),
        })
    }

    /// Returns the public key for which backups must be encrypted.
    ///
    /// # Errors
    /// The secret key is invalid.
    pub fn recipient(&self) -> Result<String, Error> {
        Ok(self.secret()?.to_public().to_string())
    }

    /// Opens the backups.
    ///
    /// # Errors
    /// The secret key or the store's address is invalid.
    pub fn source(&self) -> Result<Source, Error> {
        let bucket = Bucket::open(&self.store, self.cluster)?;
        Ok(Source {
            bucket,
            signer: self.signer.clone(),
            key: Some(self.secret()?),
            voided: Vec::new(),
        })
    }

    /// Returns which field does not match the store, after the kit has failed to open a backup.
    /// Returns `None` if the store gives no sign of a typo.
    pub async fn mismatch(&self) -> Option<&'static str> {
        let source = self.source().ok()?;
        source.bucket.reach().await.ok()?;
        let all = Series::list(&source).await.ok()?;
        if !all.is_empty() {
            let is_foreign = all.iter().all(|series| series.manifest.is_none());
            return (is_foreign && all.iter().any(Series::lists_manifest))
                .then_some("`signer` in the kit does not match the backups: check it for typos");
        }
        let clusters = Bucket::clusters(&self.store).await.ok()?;
        if clusters.is_empty() {
            return Some("the store is empty: check `url` in the kit for typos");
        }
        (!clusters.contains(&self.cluster))
            .then_some("`cluster` in the kit matches no directory of the store: check it for typos")
    }

    /// Returns the page, which is also a TOML file.
    pub fn printed(&self) -> String {
        format!("{INSTRUCTIONS}\n{}", toml::to_string(self).unwrap_or_default())
    }

    fn secret(&self) -> Result<x25519::Identity, Error> {
        let invalid =
            |_| Error::Kit("`key` is not a secret age key; check it for typos".to_owned());
        self.key.parse().map_err(invalid)
    }
}

impl FromStr for Kit {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text::normalise(text);
        let mut kit: Self =
            toml::from_str(&text).map_err(|error| Error::Kit(describe(&text, &error)))?;
        // A key that was typed from paper may have spaces, or lower-case letters.
        kit.signer.retain(|c| !c.is_whitespace());
        kit.key.retain(|c| !c.is_whitespace());
        kit.key.make_ascii_uppercase();
        Ok(kit)
    }
}

/// Returns the line and the cause of an error. It does not quote the line, which may be secret.
fn describe(kit: &str, error: &toml::de::Error) -> String {
    let message = error.message();
    let Some(span) = error.span().filter(|_| !message.starts_with("missing field")) else {
        return message.to_owned();
    };
    let (number, line) = text::line_at(kit, span.start);
    if let Some(found) = lookalike::in_line(line) {
        return format!("line {number} has {found}");
    }
    let is_wrapped = !line.contains(" = ") || line.matches('"').count() % 2 == 1;
    let advice = if is_wrapped { "; if a long line was wrapped here, join its parts" } else { "" };
    format!("line {number}: {message}{advice}")
}

impl fmt::Debug for Kit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kit").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

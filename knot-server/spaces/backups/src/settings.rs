//! Reads and writes the secrets in the cluster's [`BackupSettings`].

use std::collections::BTreeMap;

use age::{secrecy::ExposeSecret as _, x25519};
use knot_core::{
    id::Author,
    model::BackupSettings,
    replica::{Batch, Committed, EditError},
    secrets::{Keyring, OpenError, SealError, Sealed, SecretLocation},
};
use uuid::Uuid;

use crate::bucket::{self, Bucket, Location};

const MINUTE: u64 = 60;
const DAY: u64 = 24 * 60 * MINUTE;

/// The settings cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster has no backup store.
    #[error("backups are not set up: an admin can do that with `knot-server backup setup`")]
    Off,
    /// A secret does not open.
    #[error("cannot read the backup settings: {0}")]
    Open(#[from] OpenError),
    /// A secret cannot be sealed.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// The store cannot be opened.
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    /// The document cannot be written.
    #[error(transparent)]
    Edit(#[from] EditError),
}

/// The cluster's backup store, and the secrets to use it.
#[derive(Clone)]
pub struct Destination {
    /// The address of the store.
    pub location: Location,
    /// The cluster's objects.
    pub bucket: Bucket,
    /// The passwords of the volume repositories, by name. New backups use the last one.
    pub volume_keys: BTreeMap<String, String>,
}

impl Destination {
    /// Reads the destination from the cluster's settings.
    ///
    /// # Errors
    /// [`Error::Off`] if backups are not set up.
    pub fn read(keyring: &Keyring, cluster: Uuid) -> Result<Self, Error> {
        let location = location(keyring)?;
        let bucket = Bucket::open(&location, cluster)?;
        Ok(Self { location, bucket, volume_keys: volume_keys(keyring)? })
    }
}

/// Returns the cluster's settings.
///
/// # Errors
/// [`Error::Off`] if backups are not set up.
pub fn current(keyring: &Keyring) -> Result<BackupSettings, Error> {
    let settings = keyring.replica().get(BackupSettings::id()).ok_or(Error::Off)?;
    if settings.store.is_empty() { Err(Error::Off) } else { Ok((*settings).clone()) }
}

/// Returns the address of the backup store.
///
/// # Errors
/// [`Error::Off`] if backups are not set up.
pub fn location(keyring: &Keyring) -> Result<Location, Error> {
    let json = open(keyring, "store", &current(keyring)?.store)?;
    serde_json::from_str(&json).map_err(|_| OpenError::Damaged.into())
}

/// Returns the passwords of the volume repositories, by name.
///
/// # Errors
/// [`Error::Off`] if backups are not set up.
pub fn volume_keys(keyring: &Keyring) -> Result<BTreeMap<String, String>, Error> {
    let open = |(name, sealed): (String, Sealed)| {
        open(keyring, &format!("volume_keys/{name}"), &sealed).map(|password| (name, password))
    };
    current(keyring)?.volume_keys.into_iter().map(open).collect()
}

/// Returns the key with which servers open backups.
///
/// # Errors
/// [`Error::Off`] if backups are not set up.
pub fn drill_key(keyring: &Keyring) -> Result<x25519::Identity, Error> {
    let key = open(keyring, "drill_key", &current(keyring)?.drill_key)?;
    key.parse().map_err(|_| OpenError::Damaged.into())
}

/// Sets the backup store, and adds recipients with their labels. The first call also creates the
/// cluster's keys and the default schedule.
///
/// # Errors
/// The settings cannot be written.
pub async fn set_up(
    keyring: &Keyring,
    author: Author,
    location: &Location,
    recipients: BTreeMap<String, String>,
) -> Result<Committed<BackupSettings>, Error> {
    let (id, mut batch) = (BackupSettings::id(), Batch::new(author));
    if keyring.replica().get(id).is_none() {
        add_keys(keyring, &mut batch)?;
    }
    let store = seal(keyring, "store", &serde_json::json!(location).to_string())?;
    batch.put(id, move |settings| {
        settings.set(BackupSettings::store, store);
        for (recipient, label) in recipients {
            settings.put(BackupSettings::recipients, &recipient, label);
        }
        if settings.log_interval == 0 {
            settings.set(BackupSettings::log_interval, 30);
            settings.set(BackupSettings::base_interval, DAY);
            settings.set(BackupSettings::drill_interval, DAY);
            settings.set(BackupSettings::keep_days, 7);
            settings.set(BackupSettings::keep_weeks, 4);
            settings.set(BackupSettings::keep_months, 12);
            settings.set(BackupSettings::rto_goal, 15 * MINUTE);
            settings.set(BackupSettings::rpo_goal, 3 * MINUTE);
        }
        Ok(())
    });
    Ok(keyring.replica().commit(batch).await?.get(id).ok_or(EditError::Unknown(id.into()))?)
}

/// Replaces the keys that servers know, so that a removed server cannot read later backups.
///
/// # Errors
/// The settings cannot be written.
pub async fn rotate_keys(keyring: &Keyring, author: Author) -> Result<(), Error> {
    let mut batch = Batch::new(author);
    add_keys(keyring, &mut batch)?;
    keyring.replica().commit(batch).await?;
    Ok(())
}

fn add_keys(keyring: &Keyring, batch: &mut Batch) -> Result<(), Error> {
    let settings = keyring.replica().get(BackupSettings::id());
    let number = settings.map_or(0, |settings| settings.volume_keys.len()) + 1;
    // The random part keeps the keys of two partitions apart.
    let name = format!("{number:03}{:04x}", rand::random::<u16>());
    let password = format!("{:032x}", rand::random::<u128>());
    let password = seal(keyring, &format!("volume_keys/{name}"), &password)?;
    let drill_key = generate_key().to_string();
    let drill_key = seal(keyring, "drill_key", drill_key.expose_secret())?;
    batch.put(BackupSettings::id(), move |settings| {
        settings.set(BackupSettings::drill_key, drill_key);
        settings.put(BackupSettings::volume_keys, &name, password);
        Ok(())
    });
    Ok(())
}

/// Creates a secret age key.
#[expect(deprecated, reason = "the `age` of current distributions opens no post-quantum keys")]
pub fn generate_key() -> x25519::Identity {
    x25519::Identity::generate()
}

fn seal(keyring: &Keyring, field: &str, secret: &str) -> Result<Sealed, SealError> {
    keyring.seal(SecretLocation { doc: BackupSettings::id().into(), field }, secret.as_bytes())
}

fn open(keyring: &Keyring, field: &str, sealed: &Sealed) -> Result<String, Error> {
    let secret =
        keyring.open(SecretLocation { doc: BackupSettings::id().into(), field }, sealed)?;
    Ok(secret.expose_text().ok_or(OpenError::Damaged)?.to_owned())
}

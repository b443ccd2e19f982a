//! Compares the passwords in a recovery kit with those in the backups.
//!
//! knot never reads them from the kit. Only `restic` needs them, so a typo would stay unnoticed until
//! the day on which knot is not at hand.

use std::{collections::BTreeMap, sync::Arc};

use knot_backups::{
    cuts::{self, Kit, Source, server_files::ServerFiles},
    settings,
};
use knot_core::{
    id::ServerId,
    model::Server,
    net::{
        identity::{self, Identity},
        sole_survivor,
    },
    replica::Replica,
    secrets::Keyring,
};
use knot_server_operations::{
    data,
    recovery::{Error, scratch::Scratch},
};
use uuid::Uuid;

type Passwords = BTreeMap<String, String>;

/// Checks that a kit has exactly the passwords of the cluster's volume repositories. It reads the
/// backups into a temporary directory.
///
/// # Errors
/// A password is wrong or missing, or the backups cannot be read.
pub async fn check_passwords(kit: &Kit, source: &Source) -> Result<(), Error> {
    let scratch =
        Scratch::create(&std::env::temp_dir().join(format!("knot-kit-{}", Uuid::new_v4())))?;
    let (_, servers) = scratch.fill(source, &|_| (), Replica::list::<Server>).await?;
    let mut members = servers.iter().filter(|server| server.key.is_some());
    let files = loop {
        let server = members.next().ok_or_else(|| Error::NoIdentity("any server".to_owned()))?;
        if let Some(files) = ServerFiles::read(source, ServerId(server.id().uuid())).await? {
            break files;
        }
    };
    let original = Identity::parse(&files.identity, identity::FILE_NAME.as_ref())?;
    let identity = sole_survivor::successor(original).map_err(Error::step)?;
    let (database, replica) = data::open(&scratch.config, &identity)?;
    let stored = settings::volume_keys(&Keyring::new(replica, Arc::clone(&identity.sealing)));
    database.stop().await;
    match difference(&kit.restic_passwords, &stored.map_err(Error::step)?) {
        Some(why) => Err(cuts::Error::Kit(why).into()),
        None => Ok(()),
    }
}

/// Describes the first difference, without showing a password.
fn difference(kit: &Passwords, stored: &Passwords) -> Option<String> {
    const RENEW: &str = "or renew the kit with `knot-server backup setup --kit FILE`";
    let wrong = stored.iter().find_map(|(name, password)| match kit.get(name) {
        None => {
            Some(format!("`restic_passwords` lacks `{name}`: check the names for typos, {RENEW}"))
        }
        Some(typed) if typed != password => Some(format!(
            "the password `{name}` in `restic_passwords` is wrong: check it for typos, {RENEW}"
        )),
        Some(_) => None,
    });
    wrong.or_else(|| {
        let name = kit.keys().find(|name| !stored.contains_key(*name))?;
        Some(format!(
            "the backups do not know `{name}` in `restic_passwords`: if it is new, run \
             `knot-server backup now` first"
        ))
    })
}

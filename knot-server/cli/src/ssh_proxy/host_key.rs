//! The host key with which `knot ssh-proxy` identifies itself to the user's own `ssh`.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Read as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _},
    path::Path,
};

use knot_ssh::HostKey;

use crate::{client::cause, failure::Failure, ssh_config};

/// The file with the seed of the key.
const SEED: &str = "seed";

/// Returns the key in a directory, and pins it there. Creates it if there is none.
pub(super) fn ensure(directory: &Path) -> Result<HostKey, Failure> {
    read_or_create(directory).map_err(|error| {
        let (directory, why) = (directory.display(), cause(&error));
        Failure::local(format!("cannot use the host key in {directory}: {why}"))
    })
}

fn read_or_create(directory: &Path) -> io::Result<HostKey> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let mut file = options.open(directory.join(SEED))?;
    // No `ssh` reads the pin before its proxy has passed this lock.
    file.lock()?;
    let mut seed = [0; 32];
    match file.read_exact(&mut seed) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            seed = rand::random();
            file.write_all_at(&seed, 0)?;
        }
        other => other?,
    }
    let key = knot_ssh::host_key(&seed).ok_or(io::ErrorKind::InvalidData)?;
    let public = key.public_key().to_openssh().map_err(|_| io::ErrorKind::InvalidData)?;
    let (pin, line) = (directory.join(ssh_config::OWN_PIN), ssh_config::known_hosts(&public));
    if !fs::read(&pin).is_ok_and(|known| known == line.as_bytes()) {
        fs::write(pin, line)?;
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn concurrent_commands_get_one_private_key_that_is_pinned() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("new/host");
        let public = || ensure(&directory).unwrap().public_key().to_openssh().unwrap();
        let keys = std::thread::scope(|scope| {
            [(); 4].map(|()| scope.spawn(public)).map(|thread| thread.join().unwrap())
        });
        assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
        let mode = fs::metadata(directory.join(SEED)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let pinned = || ssh_config::pinned_key(&directory.join(ssh_config::OWN_PIN)).unwrap();
        assert_eq!(pinned(), keys[0]);

        fs::remove_file(directory.join(SEED)).unwrap();
        let next = public();
        assert!(next != keys[0] && next == pinned());
    }
}

//! Makes the programs of a space trust the server's [further CAs](knot_protocol::agent::outbound).

use std::{
    ffi::OsStr,
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
};

use knot_protocol::agent::outbound::{self, ADDED, CA_VARIABLE, File, STORES};
use rustix::process::geteuid;

use crate::{credentials::directory::Directory, processes, program::Environment};

/// Maximum size of a bundle, in bytes.
const MAX_BUNDLE: u64 = 4 << 20;

/// Adds the variables that the environment lacks. The returned directory must exist while the space runs.
pub(crate) fn install(environment: &mut Environment) -> Option<Directory> {
    let authorities = environment.remove(OsStr::new(CA_VARIABLE))?.into_string().ok()?;
    // Without a PID namespace, `/etc` may be that of a machine which the space only visits.
    if processes::is_init()
        && geteuid().is_root()
        && let Err(error) = add_to_system(&authorities)
    {
        tracing::debug!(%error, "the system's CAs stay as they are");
    }
    if authorities.is_empty() {
        return None;
    }
    let mut bundles = STORES.iter().map(|(path, _)| (*path, read(path)));
    let (path, bundle) = bundles.find(|(_, text)| !text.is_empty()).unwrap_or_default();
    if outbound::has_all(&bundle, &authorities) && outbound::is_current(&read(ADDED), &authorities)
    {
        set_missing(environment, &outbound::variables(path, ADDED));
        return None;
    }
    add_to_copy(&bundle, &authorities, environment)
        .inspect_err(|error| tracing::warn!(%error, "programs will not trust the further CAs"))
        .ok()
}

fn add_to_system(authorities: &str) -> io::Result<()> {
    let added = read(ADDED);
    if outbound::is_current(&added, authorities) {
        return Ok(());
    }
    outbound::files(authorities, &added, &STORES.map(|(path, _)| read(path)))
        .iter()
        .try_for_each(write)
}

/// Replaces a file, unless it is in a mount, which may belong to the host.
fn write(file: &File) -> io::Result<()> {
    let path = Path::new(file.path);
    let (parent, root) = (path.parent().unwrap_or(path), fs::metadata("/")?.dev());
    let nearest = parent.ancestors().find_map(|directory| directory.metadata().ok());
    if nearest.is_none_or(|directory| directory.dev() != root) {
        return Ok(());
    }
    fs::create_dir_all(parent)?;
    let new = path.with_extension("knot-new");
    fs::write(&new, &file.content)?;
    fs::set_permissions(&new, Permissions::from_mode(file.mode))?;
    fs::rename(&new, path).or_else(|_| fs::remove_file(&new))
}

/// Leads programs to a copy of the system's bundle, for a space that cannot change the original.
fn add_to_copy(
    bundle: &str,
    authorities: &str,
    environment: &mut Environment,
) -> io::Result<Directory> {
    let directory = Directory::create()?;
    let store =
        |name: &str, text: &str| directory.write(name, text).map(|path| path.display().to_string());
    let all = store("bundle.pem", &outbound::extended(bundle, authorities))?;
    let added = store("added.pem", authorities)?;
    let wget = store("wgetrc", &format!("ca_certificate = {all}\n{}", read("/etc/wgetrc")))?;
    let apt = store("apt.conf", &format!("Acquire::https::CaInfo \"{all}\";\n"))?;
    directory.open()?;
    set_missing(environment, &outbound::variables(&all, &added));
    set_missing(environment, &["CURL_CA_BUNDLE", "GIT_SSL_CAINFO"].map(|name| (name, &*all)));
    set_missing(environment, &[("SYSTEM_WGETRC", &*wget), ("APT_CONFIG", &*apt)]);
    Ok(directory)
}

fn set_missing(environment: &mut Environment, variables: &[(&str, &str)]) {
    for &(name, value) in variables {
        environment.entry(name.into()).or_insert_with(|| value.into());
    }
}

/// Returns the text of a file, which is empty if it cannot be read.
fn read(path: &str) -> String {
    let is_usable = fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() <= MAX_BUNDLE);
    let bytes = if is_usable { fs::read(path).unwrap_or_default() } else { Vec::new() };
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_all_cas_and_replaces_no_variable() {
        let mut environment = Environment::from([("SSL_CERT_FILE".into(), "/mine".into())]);
        let _directory = add_to_copy("own", "further\n", &mut environment).unwrap();
        let content = |name: &str| fs::read_to_string(&environment[OsStr::new(name)]).unwrap();
        assert_eq!(content("GIT_SSL_CAINFO"), "own\nfurther\n");
        assert_eq!(content("NODE_EXTRA_CA_CERTS"), "further\n");
        assert_eq!(environment[OsStr::new("SSL_CERT_FILE")], "/mine");
    }
}

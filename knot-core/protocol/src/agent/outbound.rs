//! The files and variables with which the programs of a container use a proxy and further CAs.
//!
//! Docker's driver writes the files before a start, because the container's user may not be root. On other platforms,
//! the agent does.

/// Variable with the further CAs as PEM. It is empty if there is only a proxy, and missing if there is neither.
pub const CA_VARIABLE: &str = "KNOT_AGENT_CA";
/// File with the CAs that knot has added.
pub const ADDED: &str = "/etc/knot-ca.pem";
/// The bundle of Debian and Alpine. knot creates it if an image lacks it.
pub const USUAL_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The bundles of Red Hat, SUSE, and all others. Each comes with the file that its next update includes.
pub const STORES: [(&str, &str); 3] = [
    (
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        "/etc/pki/ca-trust/source/anchors/knot.crt",
    ),
    ("/var/lib/ca-certificates/ca-bundle.pem", "/etc/pki/trust/anchors/knot.crt"),
    (USUAL_BUNDLE, "/usr/local/share/ca-certificates/knot.crt"),
];
/// The end of the message of a step that downloads.
pub const ADVICE: &str = "a proxy or a private CA may be the cause: ask an admin to check \
                          `outbound.proxy` and `outbound.ca_file`";

/// The first line of [`ADDED`], once all other files are written.
const HEADER: &str = "# knot has added these CAs to those of the image.\n";
const SUDOERS: &str = "/etc/sudoers.d/knot-outbound";
const KEPT_BY_SUDO: &str = "Defaults env_keep += \"http_proxy https_proxy no_proxy HTTP_PROXY \
                            HTTPS_PROXY NO_PROXY NODE_USE_ENV_PROXY NODE_EXTRA_CA_CERTS \
                            REQUESTS_CA_BUNDLE SSL_CERT_FILE\"\n";

/// A file of root in a container.
#[derive(Debug)]
#[non_exhaustive]
pub struct File {
    /// The absolute path.
    pub path: &'static str,
    /// The permissions.
    pub mode: u32,
    /// The new content.
    pub content: String,
}

/// Returns the variables for programs that do not read the system's bundle by themselves.
pub fn variables<'a>(bundle: &'a str, added: &'a str) -> [(&'static str, &'a str); 3] {
    [("SSL_CERT_FILE", bundle), ("REQUESTS_CA_BUNDLE", bundle), ("NODE_EXTRA_CA_CERTS", added)]
}

/// Returns whether a container with this content of [`ADDED`] needs no change.
pub fn is_current(added: &str, authorities: &str) -> bool {
    added.strip_prefix(HEADER) == Some(authorities)
}

/// Returns the files to write, in order. `added` is the content of [`ADDED`], and `bundles` are those of [`STORES`].
/// A missing file is empty.
pub fn files(authorities: &str, added: &str, bundles: &[String]) -> Vec<File> {
    let earlier = added.strip_prefix(HEADER).unwrap_or(added);
    let file = |path, content| File { path, mode: 0o644, content };
    let mut files = vec![File { path: SUDOERS, mode: 0o440, content: KEPT_BY_SUDO.to_owned() }];
    let first = bundles.iter().find(|text| !text.is_empty());
    let has_any = !authorities.is_empty() || !earlier.is_empty();
    for ((bundle, anchor), text) in STORES.into_iter().zip(bundles) {
        if has_any && (bundle == USUAL_BUNDLE || !text.is_empty()) {
            let text = first.filter(|_| text.is_empty()).unwrap_or(text);
            files.push(file(bundle, extended(&without(text, earlier), authorities)));
            files.push(file(anchor, authorities.to_owned()));
        }
    }
    files.push(file(ADDED, format!("{HEADER}{authorities}")));
    files
}

/// Returns a bundle with further CAs at its end.
pub fn extended(bundle: &str, authorities: &str) -> String {
    let gap = if bundle.is_empty() || bundle.ends_with('\n') { "" } else { "\n" };
    [bundle, gap, authorities].concat()
}

/// Returns whether a bundle has all these CAs. An update may have sorted them.
pub fn has_all(bundle: &str, authorities: &str) -> bool {
    certificates(authorities).all(|one| bundle.contains(one))
}

/// Removes each CA once, because the image may have it too.
fn without(bundle: &str, authorities: &str) -> String {
    // A hostile image chooses both texts.
    const MAX_CERTIFICATES: usize = 200;
    let all = certificates(authorities).take(MAX_CERTIFICATES);
    all.fold(bundle.to_owned(), |rest, one| rest.replacen(one, "", 1))
}

fn certificates(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive("-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn pem(names: &str) -> String {
        let one = |name| ["-----BEGIN CERTIFICATE-----\n", name, "\n-----END CERTIFICATE-----\n"];
        names.split_whitespace().flat_map(one).collect()
    }

    fn start(image: &mut BTreeMap<&'static str, String>, names: &str) {
        let read = |path: &str| image.get(path).cloned().unwrap_or_default();
        let written = files(&pem(names), &read(ADDED), &STORES.map(|(path, _)| read(path)));
        image.extend(written.into_iter().map(|file| (file.path, file.content)));
        assert!(is_current(&image[ADDED], &pem(names)));
    }

    #[test]
    fn new_cas_replace_the_earlier_ones_and_never_those_of_the_image() {
        let mut image = BTreeMap::from([(USUAL_BUNDLE, pem("own both").trim_end().to_owned())]);
        for names in ["old both", "new", ""] {
            start(&mut image, names);
            assert_eq!(image[USUAL_BUNDLE], pem(&format!("own both {names}")));
            assert_eq!(image[STORES[2].1], pem(names));
        }
        assert!(!image.contains_key(STORES[0].0));
    }

    #[test]
    fn every_image_gets_the_usual_bundle_unless_there_is_only_a_proxy() {
        let mut red_hat = BTreeMap::from([(STORES[0].0, pem("own"))]);
        start(&mut red_hat, "new");
        assert_eq!([&red_hat[STORES[0].0], &red_hat[USUAL_BUNDLE]], [&pem("own new"); 2]);
        let mut empty = BTreeMap::new();
        start(&mut empty, "");
        assert!(!empty.contains_key(USUAL_BUNDLE));
        start(&mut empty, "new");
        assert_eq!(empty[USUAL_BUNDLE], pem("new"));
    }
}

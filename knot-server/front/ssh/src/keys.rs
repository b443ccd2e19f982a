//! SSH keys that users sign in with: parses lines in the format of `authorized_keys`, and checks
//! certificates.

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use knot_core::clock::Timestamp;
use knot_ssh::Permissions;
use russh::keys::{
    Algorithm, Certificate, EcdsaCurve, HashAlg, PublicKey, ssh_key::public::KeyData,
};

/// Accepted signature algorithms. RSA only with SHA-2.
pub(super) const ALGORITHMS: &[Algorithm] = &[
    Algorithm::Ed25519,
    Algorithm::SkEd25519,
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP256 },
    Algorithm::SkEcdsaSha2NistP256,
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP384 },
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP521 },
    Algorithm::Rsa { hash: Some(HashAlg::Sha512) },
    Algorithm::Rsa { hash: Some(HashAlg::Sha256) },
];
/// Minimum size of an RSA key, in bits.
const MIN_RSA_BITS: u32 = 2_048;
/// Maximum length of a label, in characters.
const MAX_LABEL_LEN: usize = 200;
/// How far the clocks of servers and authorities may differ. The SSH library also checks the dates,
/// without such a tolerance, so this has no effect at present.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5 * 60);

/// The line does not contain a key that a user can sign in with.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text has no public key in a known layout.
    #[error(transparent)]
    Layout(#[from] knot_input::Invalid),
    /// The line cannot be parsed.
    #[error(
        "invalid public key: expected the content of a file such as ~/.ssh/id_ed25519.pub \
         (`ssh-ed25519 AAAA… label`)"
    )]
    Unreadable,
    /// The key's type is not supported.
    #[error("unsupported key type {0}: create a key with `ssh-keygen -t ed25519`")]
    Kind(String),
    /// The RSA key is too short.
    #[error(
        "this RSA key has {0} bits, but needs at least {MIN_RSA_BITS}: create a key with `ssh-keygen -t ed25519`"
    )]
    Short(u32),
}

/// A user's public key, or an authority that signs certificates for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorizedKey {
    key: PublicKey,
    /// Whether the key signs certificates. Users cannot sign in with such a key itself.
    pub authority: bool,
}

impl AuthorizedKey {
    /// Parses the keys in a file or a form, in any usual layout.
    ///
    /// # Errors
    /// The text has no key, or one that is not supported.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, KeyError> {
        knot_input::ssh_keys::parse(text)?.iter().map(|line| Self::parse(line)).collect()
    }

    /// Parses one key as it is stored: see [`AuthorizedKey::line`].
    ///
    /// # Errors
    /// The line does not contain a supported key.
    pub fn parse(line: &str) -> Result<Self, KeyError> {
        let key = line.strip_prefix("cert-authority ");
        let (authority, key) = (key.is_some(), key.unwrap_or(line));
        if let Some(kind @ ("ssh-dss" | "ssh-dsa")) = key.split(' ').next() {
            return Err(KeyError::Kind(kind.to_owned()));
        }
        let mut key: PublicKey = key.parse().map_err(|_| KeyError::Unreadable)?;
        check(&key)?;
        let label: String = key
            .comment()
            .as_str_lossy()
            .chars()
            .filter(|c| !c.is_control())
            .take(MAX_LABEL_LEN)
            .collect();
        key.set_comment(label);
        Ok(Self { key, authority })
    }

    /// Returns the fingerprint as `ssh-keygen -l` prints it: `SHA256:` and base64.
    pub fn fingerprint(&self) -> String {
        fingerprint(self.key.key_data())
    }

    /// Returns the key's type, which is also the first word of its line.
    pub fn kind(&self) -> String {
        self.key.algorithm().as_str().to_owned()
    }

    /// Returns the label that the user gave the key.
    pub fn label(&self) -> String {
        self.key.comment().as_str_lossy().to_owned()
    }

    /// Returns the key as a line that [`AuthorizedKey::parse`] accepts.
    pub fn line(&self) -> String {
        let key = self.key.to_openssh().unwrap_or_default();
        if self.authority { format!("cert-authority {key}") } else { key }
    }
}

fn check(key: &PublicKey) -> Result<(), KeyError> {
    match key.key_data() {
        KeyData::Rsa(rsa) if rsa.key_size() < MIN_RSA_BITS => Err(KeyError::Short(rsa.key_size())),
        KeyData::Ed25519(_)
        | KeyData::SkEd25519(_)
        | KeyData::Ecdsa(_)
        | KeyData::SkEcdsaSha2NistP256(_)
        | KeyData::Rsa(_) => Ok(()),
        _ => Err(KeyError::Kind(key.algorithm().as_str().to_owned())),
    }
}

/// Returns a key's fingerprint.
pub(super) fn fingerprint(key: &KeyData) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// Checks a certificate; the caller has verified the signature, and looks at the principals. The error
/// is for the log.
pub(super) fn check_certificate(
    certificate: &Certificate,
    from: IpAddr,
    now: Timestamp,
) -> Result<Permissions, String> {
    if !certificate.cert_type().is_user() {
        return Err("it is a host certificate".to_owned());
    }
    let now = u64::try_from(now.0 / 1_000).unwrap_or_default();
    if now.saturating_add(CLOCK_TOLERANCE.as_secs()) < certificate.valid_after() {
        return Err("it is not valid yet".to_owned());
    }
    if now > certificate.valid_before().saturating_add(CLOCK_TOLERANCE.as_secs()) {
        return Err("it has expired".to_owned());
    }
    for (name, value) in certificate.critical_options().iter() {
        match name.as_str() {
            "source-address" if value.split(',').any(|net| contains(net.trim(), from)) => {}
            "source-address" => return Err(format!("its source-address does not include {from}")),
            name => return Err(format!("unsupported critical option {name}")),
        }
    }
    let has = |name: &str| certificate.extensions().contains_key(name);
    Ok(Permissions {
        terminal: has("permit-pty"),
        ports: has("permit-port-forwarding"),
        agent: has("permit-agent-forwarding"),
    })
}

/// Whether `net`, an address or a network as `address/bits`, contains an address.
fn contains(net: &str, address: IpAddr) -> bool {
    let ip = |text: &str| text.parse().ok().map(|ip: IpAddr| ip.to_canonical());
    let network = || match net.split_once('/') {
        Some((first, bits)) => IpNet::new(ip(first)?, bits.parse().ok()?).ok(),
        None => ip(net).map(IpNet::from),
    };
    network().is_some_and(|network| network.contains(&address.to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ED25519: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFG9GJA5ZIS1UXnJFjlmaDKRrRvJEEKjlpXYVSOeVw2x me@laptop";

    #[test]
    fn a_line_is_parsed_and_formatted() {
        let key = AuthorizedKey::parse_all(&format!("# mine\n{ED25519}\n\n")).unwrap().remove(0);
        assert_eq!((key.kind().as_str(), key.label().as_str()), ("ssh-ed25519", "me@laptop"));
        assert_eq!(key.line(), ED25519);
        assert!(key.fingerprint().starts_with("SHA256:") && key.fingerprint().len() == 50);
        let authority = format!("cert-authority {ED25519}");
        let read = AuthorizedKey::parse(&authority).unwrap();
        assert!(read.authority);
        assert_eq!(read.line(), authority);
        assert_eq!(read.fingerprint(), key.fingerprint());
    }

    #[test]
    fn invalid_keys_are_rejected_with_the_reason() {
        for (text, reason) in [
            ("-----BEGIN OPENSSH PRIVATE KEY-----\nb3Bl\n", "private key"),
            ("", "invalid public key"),
            ("ssh-ed25519 AAAA x", "invalid public key"),
            ("ssh-dss AAAA x", "unsupported key type ssh-dss"),
            ("ssh-ed25519-cert-v01@openssh.com AAAA x", "certificate"),
            (&format!("no-touch-required {ED25519}"), "`no-touch-required`"),
            (&format!("cert-authority,principals=\"a\" {ED25519}"), "`principals`"),
        ] {
            let message = AuthorizedKey::parse_all(text).unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
        }
    }

    #[test]
    fn networks_contain_their_addresses() {
        let address: IpAddr = "10.1.2.3".parse().unwrap();
        for net in ["10.1.2.3", "10.0.0.0/8", "0.0.0.0/0", "10.1.2.2/31", "::ffff:10.1.2.3"] {
            assert!(contains(net, address), "{net}");
        }
        for net in ["10.1.2.4", "11.0.0.0/8", "::/0", "10.1.2.3/33", "x", "10.1.2.3/x"] {
            assert!(!contains(net, address), "{net}");
        }
        assert!(contains("2001:db8::/32", "2001:db8::1".parse().unwrap()));
    }
}

//! An agent as Nomad's nodes and users of platform `manual` download it: in an archive, because a
//! single file would not be executable.

use std::{io, sync::OnceLock};

use bytes::Bytes;
use flate2::{Compression, GzBuilder};
use knot_agent_binary::Architecture;
use sha2::{Digest, Sha256};

/// The agent as a compressed archive.
#[derive(Clone)]
pub struct Archive {
    bytes: Bytes,
    hash: String,
    architecture: Option<Architecture>,
}

impl Archive {
    /// Packs an agent. The same agent always results in the same bytes.
    ///
    /// # Errors
    /// Writing to memory failed.
    pub fn pack(agent: &[u8]) -> io::Result<Self> {
        let packed = GzBuilder::new().write(Vec::new(), Compression::fast());
        let mut tar = tar::Builder::new(packed);
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(u64::try_from(agent.len()).unwrap_or(u64::MAX));
        tar.append_data(&mut header, "agent", agent)?;
        let bytes = Bytes::from(tar.into_inner()?.finish()?);
        let hash = hex::encode(Sha256::digest(&bytes));
        Ok(Self { bytes, hash, architecture: Architecture::of(agent) })
    }

    /// Returns this server's agent, packed once; `None` if that failed.
    pub fn own() -> Option<&'static Self> {
        static OWN: OnceLock<Option<Archive>> = OnceLock::new();
        OWN.get_or_init(|| Self::pack(knot_agent_binary::bytes()).ok()).as_ref()
    }

    /// Returns this server's agents for other architectures, packed once.
    pub fn others() -> &'static [Self] {
        static OTHERS: OnceLock<Vec<Archive>> = OnceLock::new();
        OTHERS.get_or_init(|| {
            knot_agent_binary::others().iter().filter_map(|agent| Self::pack(agent).ok()).collect()
        })
    }

    /// Returns a shell word for the URL of the archive that fits the machine: one of `others`, or else
    /// this one.
    pub(crate) fn url_by_machine(&self, others: &[Self], server: &str) -> String {
        let case = |other: &Self| {
            Some(format!("({}) echo {};; ", other.architecture?.machine, other.url(server)))
        };
        let (cases, own) = (others.iter().filter_map(case).collect::<String>(), self.url(server));
        match cases.is_empty() {
            true => own,
            false => format!("\"$(case $(uname -m) in {cases}(*) echo {own};; esac)\""),
        }
    }

    /// Returns Nomad's name for the agent's architecture; that of this server if it is unknown.
    pub(crate) fn architecture(&self) -> &'static str {
        let known = self.architecture.or_else(|| Architecture::of(knot_agent_binary::bytes()));
        known.map_or(std::env::consts::ARCH, |architecture| architecture.engine)
    }

    /// Returns the path at which servers offer the archive. It depends on the content.
    #[must_use]
    pub fn path(&self) -> String {
        format!("/agent/{}.tar.gz", self.hash)
    }

    /// Returns the content of the archive.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Returns the URL at which the server with this base URL offers the archive.
    #[must_use]
    pub fn url(&self, server: &str) -> String {
        format!("{}{}", server.trim_end_matches('/'), self.path())
    }

    pub(crate) fn checksum(&self) -> String {
        format!("sha256:{}", self.hash)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_chooses_the_archive_for_its_machine() {
        let [amd64, arm64] = [0x3e, 0xb7].map(|machine| {
            let mut header = [0; 20];
            header[18] = machine;
            Archive::pack(&header).unwrap()
        });
        let word = amd64.url_by_machine(std::slice::from_ref(&arm64), "http://knot");
        for (machine, archive) in [("x86_64", &amd64), ("aarch64", &arm64), ("mips", &amd64)] {
            let script = format!("uname() {{ echo {machine}; }}; printf %s {word}");
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), archive.url("http://knot"));
        }
    }
}

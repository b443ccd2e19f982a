//! The agents that this server installs in spaces, embedded in the server's executable.
//!
//! Packages embed them compressed with zstd. Each is then unpacked when it is first needed.

use std::{
    hash::{DefaultHasher, Hasher as _},
    sync::LazyLock,
};

/// A static, because a constant would be copied to each place that uses it.
static AGENT: &[u8] = include_bytes!(env!("KNOT_AGENT_BINARY"));
static OTHERS: &[&[u8]] = include!(concat!(env!("OUT_DIR"), "/others.rs"));

/// Returns the agent's executable. It is linked statically, so it runs in any image of this
/// architecture.
pub fn bytes() -> &'static [u8] {
    static UNPACKED: LazyLock<&[u8]> = LazyLock::new(|| unpack(AGENT));
    *UNPACKED
}

/// Returns a number that tells an agent apart from other builds. It is not a cryptographic hash, and it may
/// differ between versions of knot.
pub fn hash_of(agent: &[u8]) -> u64 {
    // The build has hashed the embedded agent, which saves each start of a server from reading it.
    if std::ptr::eq(agent, bytes()) {
        return include!(concat!(env!("OUT_DIR"), "/hash.rs"));
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(agent);
    hasher.finish()
}

/// Returns the agents for other architectures than the server's. Only packages have any.
pub fn others() -> &'static [&'static [u8]] {
    static UNPACKED: LazyLock<Vec<&[u8]>> =
        LazyLock::new(|| OTHERS.iter().copied().map(unpack).collect());
    &UNPACKED
}

/// Returns the content of a compressed file, and any other file as it is.
fn unpack(file: &'static [u8]) -> &'static [u8] {
    zstd::decode_all(file).map_or(file, |content| Box::leak(content.into_boxed_slice()))
}

/// The CPU architecture of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Architecture {
    /// Its name in Docker, Podman and Nomad, such as `arm64`.
    pub engine: &'static str,
    /// Its name in the output of `uname -m`, such as `aarch64`.
    pub machine: &'static str,
}

impl Architecture {
    /// Reads the architecture of an executable. Returns `None` if it is unknown.
    pub fn of(executable: &[u8]) -> Option<Self> {
        // The field `e_machine` of ELF.
        let (engine, machine) = match executable.get(18..20)? {
            [0x3e, 0] => ("amd64", "x86_64"),
            [0xb7, 0] => ("arm64", "aarch64"),
            [0xf3, 0] => ("riscv64", "riscv64"),
            [0x15, 0] => ("ppc64le", "ppc64le"),
            [0, 0x16] => ("s390x", "s390x"),
            _ => return None,
        };
        Some(Self { engine, machine })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Type of the program header that names a dynamic linker (ELF, `PT_INTERP`).
    const INTERPRETER: u32 = 3;

    #[test]
    fn compressed_and_plain_files_give_the_same_agent() {
        let plain = b"\x7fELF and more";
        assert_eq!(unpack(zstd::encode_all(&plain[..], 1).unwrap().leak()), plain);
        assert_eq!(unpack(plain), plain);
    }

    #[test]
    fn the_hash_follows_the_content() {
        let mut file = AGENT.to_vec();
        assert_eq!(hash_of(&file), hash_of(bytes()));
        *file.last_mut().unwrap() ^= 1;
        assert_ne!(hash_of(&file), hash_of(bytes()));
    }

    #[test]
    fn the_agent_is_a_static_executable() {
        let file = bytes();
        assert_eq!(&file[..4], b"\x7fELF");
        assert_eq!(&file[4..6], [2, 1], "64 bits, little-endian");
        let half = |at: usize| u16::from_le_bytes(file[at..at + 2].try_into().unwrap());
        let headers = u64::from_le_bytes(file[32..40].try_into().unwrap());
        let first = usize::try_from(headers).unwrap();
        let (size, count) = (usize::from(half(54)), usize::from(half(56)));
        for header in 0..count {
            let at = first + header * size;
            let kind = u32::from_le_bytes(file[at..at + 4].try_into().unwrap());
            assert_ne!(kind, INTERPRETER);
        }
    }
}

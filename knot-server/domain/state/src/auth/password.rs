//! Passwords, stored as argon2id hashes in PHC string format.
//!
//! Hashing is slow and needs 19 MiB, by design. So hashes run on blocking threads, with a limit on
//! concurrent hashes and on waiting sign-ins.

use std::{fmt::Display, hint::black_box, sync::Arc};

use argon2::{
    Algorithm, Argon2, Block, Params, Version,
    password_hash::phc::{Output, ParamsString, PasswordHash, Salt},
};
use tokio::sync::Semaphore;

/// Maximum length of a password, in bytes.
const MAX_PASSWORD: usize = 1_024;
/// Minimum length of a password, in characters.
pub const MIN_PASSWORD: usize = 8;
/// The size, in bytes, from which neither mimalloc nor glibc keeps freed memory.
const UNCACHED_ALLOCATION: usize = 33 << 20;
/// The cost of new hashes: 19 MiB of memory, and two passes over it.
const COST: Params = Params::DEFAULT;
/// Maximum number of passes for a stored hash, which another version may have created.
const MAX_PASSES: u32 = 8;
/// How many passwords are hashed at a time. Each hash keeps a CPU core busy.
const MAX_CONCURRENT_HASHES: usize = 2;
/// How many further sign-ins may wait.
const HASH_QUEUE_CAPACITY: usize = 64;

/// Why a password could not be hashed or verified.
#[derive(Debug, thiserror::Error)]
pub enum PasswordError {
    /// Too many sign-ins are waiting.
    #[error("too many sign-ins at once: try again in a few seconds")]
    Busy,
    /// The password is too short.
    #[error("invalid password: expected at least {MIN_PASSWORD} characters")]
    Length,
    /// The stored hash is damaged, or from a version whose hashes cost more.
    #[error("cannot check the password: {0}; set a new password, or upgrade this server")]
    StoredHash(String),
    /// The hash function failed.
    #[error("cannot hash the password: {0}")]
    Failed(String),
    /// The password is too long.
    #[error("invalid password: expected at most {MAX_PASSWORD} bytes")]
    TooLong,
}

/// Hashes and verifies passwords.
#[derive(Debug)]
pub struct Passwords {
    running: Arc<Semaphore>,
    admitted: Semaphore,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            running: Arc::new(Semaphore::new(MAX_CONCURRENT_HASHES)),
            admitted: Semaphore::new(MAX_CONCURRENT_HASHES + HASH_QUEUE_CAPACITY),
        }
    }
}

impl Passwords {
    /// Returns the hash of a new password, in PHC string format.
    ///
    /// # Errors
    /// The password is too short or too long, too many sign-ins are waiting, or hashing failed.
    pub async fn hash(&self, password: &str) -> Result<String, PasswordError> {
        if password.chars().count() < MIN_PASSWORD {
            return Err(PasswordError::Length);
        }
        if password.len() > MAX_PASSWORD {
            return Err(PasswordError::TooLong);
        }
        let password = password.to_owned();
        self.run(move |memory| create_hash(password.as_bytes(), memory)).await
    }

    /// Returns whether a password matches `hash`. Without a hash, because there is no such user, it
    /// returns `false` after the same time, so that an attacker cannot find out which users exist.
    ///
    /// # Errors
    /// Too many sign-ins are waiting, the stored hash cannot be used, or hashing failed.
    pub async fn verify(&self, password: &str, hash: Option<&str>) -> Result<bool, PasswordError> {
        if password.len() > MAX_PASSWORD {
            return Ok(false);
        }
        let hash = hash.filter(|hash| !hash.is_empty()).map(str::to_owned);
        let password = password.to_owned();
        self.run(move |memory| match hash {
            Some(hash) => matches(password.as_bytes(), &hash, memory),
            None => {
                drop(black_box(create_hash(password.as_bytes(), memory)?));
                Ok(false)
            }
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut [Block]) -> Result<T, PasswordError> + Send + 'static,
    ) -> Result<T, PasswordError> {
        let _admitted = self.admitted.try_acquire().map_err(|_| PasswordError::Busy)?;
        let running = Arc::clone(&self.running).acquire_owned().await;
        let running = running.map_err(|_| PasswordError::Busy)?;
        // If the caller is cancelled, the thread continues. So the thread itself holds the permit.
        let work = move || {
            let _running = running;
            work(&mut memory())
        };
        tokio::task::spawn_blocking(work).await.map_err(failed)?
    }
}

/// Returns the memory for one hash. It reserves so much that allocators give it back to the system as
/// soon as it is freed. Otherwise, each thread that has ever hashed would keep 19 MiB.
fn memory() -> Vec<Block> {
    let mut memory = Vec::with_capacity(UNCACHED_ALLOCATION.div_ceil(Block::SIZE));
    memory.resize(COST.block_count(), Block::new());
    memory
}

fn create_hash(password: &[u8], memory: &mut [Block]) -> Result<String, PasswordError> {
    let salt: [u8; Salt::RECOMMENDED_LENGTH] = rand::random();
    let salt = Salt::new(&salt).map_err(failed)?;
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, COST);
    let hash = PasswordHash {
        algorithm: Algorithm::Argon2id.ident(),
        version: Some(Version::V0x13.into()),
        params: ParamsString::try_from(&COST).map_err(failed)?,
        salt: Some(salt),
        hash: Some(digest(&argon2, password, &salt, Params::DEFAULT_OUTPUT_LEN, memory)?),
    };
    Ok(hash.to_string())
}

fn matches(password: &[u8], hash: &str, memory: &mut [Block]) -> Result<bool, PasswordError> {
    let hash = PasswordHash::new(hash).map_err(unusable)?;
    let (Some(salt), Some(expected)) = (hash.salt, hash.hash) else {
        return Err(unusable("its stored hash is incomplete"));
    };
    let algorithm = Algorithm::new(hash.algorithm.as_str()).map_err(unusable)?;
    let version = hash.version.map_or(Ok(Version::V0x13), Version::try_from).map_err(unusable)?;
    let cost = Params::try_from(&hash).map_err(unusable)?;
    if cost.block_count() > memory.len() || cost.t_cost() > MAX_PASSES {
        return Err(unusable("its stored hash costs more than this version allows"));
    }
    let argon2 = Argon2::new(algorithm, version, cost);
    // `Output` compares in constant time.
    Ok(digest(&argon2, password, &salt, expected.len(), memory)? == expected)
}

fn digest(
    argon2: &Argon2<'_>,
    password: &[u8],
    salt: &Salt,
    len: usize,
    memory: &mut [Block],
) -> Result<Output, PasswordError> {
    let mut output = vec![0; len];
    argon2.hash_password_into_with_memory(password, salt, &mut output, memory).map_err(failed)?;
    Output::new(&output).map_err(failed)
}

fn failed(error: impl Display) -> PasswordError {
    PasswordError::Failed(error.to_string())
}

fn unusable(error: impl Display) -> PasswordError {
    PasswordError::StoredHash(error.to_string())
}

#[cfg(test)]
mod tests {
    use argon2::{PasswordHasher as _, PasswordVerifier as _};

    use super::*;

    #[tokio::test]
    async fn a_password_matches_only_its_own_hash() {
        let passwords = Passwords::default();
        let hash = passwords.hash("correct horse").await.unwrap();
        assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{hash}");
        assert!(passwords.verify("correct horse", Some(&hash)).await.unwrap());
        for (password, hash) in
            [("wrong horse", Some(hash.as_str())), ("correct horse", None), ("", Some(""))]
        {
            assert!(!passwords.verify(password, hash).await.unwrap(), "{password} {hash:?}");
        }
        assert!(matches!(passwords.hash("short").await, Err(PasswordError::Length)));
    }

    #[tokio::test]
    async fn hashes_have_the_format_of_other_programs() {
        let passwords = Passwords::default();
        let params = Params::new(64, 3, 2, Some(24)).unwrap();
        let other = Argon2::new(Algorithm::Argon2i, Version::V0x10, params);
        let theirs: PasswordHash = other.hash_password(b"correct horse").unwrap();
        assert!(passwords.verify("correct horse", Some(&theirs.to_string())).await.unwrap());
        let ours = passwords.hash("correct horse").await.unwrap();
        Argon2::default().verify_password(b"correct horse", ours.as_str()).unwrap();
    }

    #[tokio::test]
    async fn unusable_hashes_are_reported_without_hashing() {
        let passwords = Passwords::default();
        let hash = passwords.hash("correct horse").await.unwrap();
        for (from, to) in
            [("argon2id", "scrypt"), ("m=19456", "m=4194304"), ("t=2", "t=4000000"), ("$", "")]
        {
            let hash = hash.replace(from, to);
            let checked = passwords.verify("correct horse", Some(&hash)).await;
            assert!(matches!(checked, Err(PasswordError::StoredHash(_))), "{hash}: {checked:?}");
        }
    }
}

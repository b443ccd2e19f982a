//! Memory for password hashes, which is reused. If each hash allocated its own, fifty wrong passwords
//! would cost a server 650 MB: the allocator keeps what each thread has freed.

use argon2::Block;
use parking_lot::Mutex;

use super::{COST, MAX_CONCURRENT_HASHES};

/// The memory that all hashes of this process share.
pub(super) static POOL: Pool = Pool { spare: Mutex::new(Vec::new()) };

/// Memory that no hash is using, in pieces that are large enough for one.
pub(super) struct Pool {
    spare: Mutex<Vec<Vec<Block>>>,
}

impl Pool {
    /// Runs `work` with enough memory for one hash. Argon2 overwrites what an earlier hash left there
    /// before it reads it.
    pub(super) fn lend<T>(&self, work: impl FnOnce(&mut [Block]) -> T) -> T {
        let spare = self.spare.lock().pop();
        let mut memory = spare.unwrap_or_else(|| vec![Block::new(); COST.block_count()]);
        let result = work(&mut memory);
        let mut spare = self.spare.lock();
        if spare.len() < MAX_CONCURRENT_HASHES {
            spare.push(memory);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_reused_and_bounded() {
        let pool = Pool { spare: Mutex::default() };
        let first = pool.lend(|memory| memory.as_ptr());
        for _ in 0..10 {
            assert_eq!(pool.lend(|memory| memory.as_ptr()), first);
        }
        pool.lend(|_| pool.lend(|_| pool.lend(|_| ())));
        assert_eq!(pool.spare.lock().len(), MAX_CONCURRENT_HASHES);
    }
}

//! Adapts `Entropy` to the random number interface of the gossip library.

use std::convert::Infallible;

use rand::TryRng;
use replicator_types::entropy::Entropy;

/// Generates random numbers from a seed.
#[derive(Debug)]
pub(crate) struct EntropyRng(pub(crate) Entropy);

impl TryRng for EntropyRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        // The upper half of 64 bits.
        Ok((self.0.next_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.next_u64())
    }

    fn try_fill_bytes(&mut self, into: &mut [u8]) -> Result<(), Infallible> {
        for chunk in into.chunks_mut(8) {
            chunk.copy_from_slice(&self.0.next_u64().to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }
}

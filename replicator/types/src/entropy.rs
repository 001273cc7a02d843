//! Deterministic randomness from a seed that the caller provides.

use crate::{
    ids::{BranchId, RunId},
    time::Timestamp,
};
use uuid::Uuid;

/// A generator of ids and jitter (splitmix64). The same seed generates the same values.
#[derive(Clone, Debug)]
pub struct Entropy {
    state: u64,
}

impl Entropy {
    /// A generator that continues from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// The next 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A random (version 4) UUID.
    pub fn uuid(&mut self) -> Uuid {
        let (high, low) = (self.next_u64(), self.next_u64());
        uuid::Builder::from_random_bytes((u128::from(high) << 64 | u128::from(low)).to_be_bytes()).into_uuid()
    }

    /// The id of a run that starts at `now`: a version 7 UUID.
    pub fn run_id_at(&mut self, now: Timestamp) -> RunId {
        let mut random = [0; 10];
        random[..8].copy_from_slice(&self.next_u64().to_be_bytes());
        random[8..].copy_from_slice(&self.next_u64().to_be_bytes()[..2]);
        let millis = u64::try_from(now.0 / 1_000_000).unwrap_or(0);
        RunId(uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid())
    }

    /// A run id without a timestamp, as earlier releases generated them.
    pub fn run_id(&mut self) -> RunId {
        RunId(self.uuid())
    }

    /// A fresh branch id.
    pub fn branch_id(&mut self) -> BranchId {
        BranchId(self.uuid())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_id_begins_with_its_time() {
        let mut entropy = Entropy::new(1);
        let [one, other] = [(); 2].map(|()| entropy.run_id_at(Timestamp::from_millis(0x01a2_c05f_ab82)));
        assert_eq!((one.0.get_version_num(), &one.as_bytes()[..6]), (7, &[0x01, 0xa2, 0xc0, 0x5f, 0xab, 0x82][..]));
        assert_ne!(one, other);
    }
}

//! Runs the store conformance suite on the simulated disk.

use std::sync::Arc;

use servers::store::{Disk, Storage};
use simulations::random::Random;
use store::{Store, StoreFuture, conformance::Fixture};

struct Simulated(Arc<Storage>);

impl Simulated {
    fn new() -> Self {
        Self(Arc::new(Storage::new(Random::new(1), Box::new(|_, _| {}))))
    }
}

impl Fixture for Simulated {
    fn open(&self) -> StoreFuture<'_, Arc<dyn Store>> {
        Box::pin(async { Arc::new(Disk::open(self.0.clone())) as Arc<dyn Store> })
    }

    fn survives(&self) -> bool {
        true
    }
}

mod without_faults {
    store::suite!(super::Simulated::new());
}

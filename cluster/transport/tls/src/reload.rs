//! Values built from files that may change. A value is rebuilt after a change, and the old one is kept if that fails.

use std::sync::{Arc, Mutex, PoisonError};

use config::{Pem, Problem};

use crate::material::{Expiry, PemTexts};

/// Settings from which a value is built, using PEM texts.
pub(crate) trait Source {
    /// The value that is built.
    type Output;

    /// All PEM inputs.
    fn pems(&self) -> Vec<&Pem>;

    /// The certificates that are presented to others. Operators are warned before these expire.
    fn presented(&self) -> Vec<&Pem>;

    /// The CAs that are trusted. Operators are warned of their expiry too, because OpenSSL and Go reject an expired CA.
    fn trusted(&self) -> Vec<&Pem>;

    /// Builds the value.
    fn build(&self, texts: &PemTexts) -> Result<Self::Output, Vec<Problem>>;
}

/// The latest value that was built successfully.
pub(crate) struct Reloading<S: Source> {
    source: S,
    snapshot: Mutex<Snapshot<S::Output>>,
}

struct Snapshot<M> {
    texts: PemTexts,
    value: Arc<M>,
    expiries: Vec<Expiry>,
}

/// The result of checking the files.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RefreshOutcome {
    /// The files are unchanged.
    Unchanged,
    /// The files have changed, and are used from now on.
    Reloaded,
    /// The files have changed and are unusable. The previous value is kept.
    Failed(Vec<Problem>),
}

/// A value whose files can be reloaded.
pub trait Reloadable: Send + Sync {
    /// Checks the files, and reloads them if they have changed.
    fn refresh(&self) -> RefreshOutcome;

    /// The expiry times of the certificates that are presented to others, and then those of the trusted CAs.
    fn expiries(&self) -> Vec<Expiry>;
}

impl<S: Source> Reloading<S> {
    pub(crate) fn load(source: S) -> Result<Self, Vec<Problem>> {
        let texts = PemTexts::read(source.pems())?;
        let value = Arc::new(source.build(&texts)?);
        let expiries = texts.expiries(&source.presented(), &source.trusted());
        Ok(Self { source, snapshot: Mutex::new(Snapshot { texts, value, expiries }) })
    }

    pub(crate) fn source(&self) -> &S {
        &self.source
    }

    pub(crate) fn get(&self) -> Arc<S::Output> {
        self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).value.clone()
    }
}

impl<S: Source + Send + Sync> Reloadable for Reloading<S>
where
    S::Output: Send + Sync,
{
    fn refresh(&self) -> RefreshOutcome {
        let texts = match PemTexts::read(self.source.pems()) {
            Ok(texts) => texts,
            Err(problems) => return RefreshOutcome::Failed(problems),
        };
        if self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).texts == texts {
            return RefreshOutcome::Unchanged;
        }
        match self.source.build(&texts) {
            Ok(value) => {
                let expiries = texts.expiries(&self.source.presented(), &self.source.trusted());
                let snapshot = Snapshot { texts, value: Arc::new(value), expiries };
                *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner) = snapshot;
                RefreshOutcome::Reloaded
            }
            Err(problems) => RefreshOutcome::Failed(problems),
        }
    }

    fn expiries(&self) -> Vec<Expiry> {
        self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).expiries.clone()
    }
}

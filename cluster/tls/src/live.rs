//! Values built from files that may change. A value is rebuilt after a change, and the old one is kept if that fails.

use std::sync::{Arc, Mutex, PoisonError};

use config::{Pem, Problem};

use crate::material::Texts;

/// Settings from which a value is built, using PEM texts.
pub(crate) trait Source {
    /// The value that is built.
    type Made;

    /// All PEM inputs.
    fn pems(&self) -> Vec<&Pem>;

    /// The certificates that are presented to others. Operators are warned before these expire.
    fn shown(&self) -> Vec<&Pem>;

    /// Builds the value.
    fn make(&self, texts: &Texts) -> Result<Self::Made, Vec<Problem>>;
}

/// The latest value that was built successfully.
pub(crate) struct Current<S: Source> {
    source: S,
    now: Mutex<Now<S::Made>>,
}

struct Now<M> {
    texts: Texts,
    made: Arc<M>,
    ends: Vec<Expiry>,
}

/// When a certificate expires.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Expiry {
    /// The certificate's configuration key.
    pub path: String,
    /// In seconds since the Unix epoch.
    pub end: i64,
}

/// The result of checking the files.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Refreshed {
    /// The files are unchanged.
    Same,
    /// The files have changed, and are used from now on.
    New,
    /// The files have changed and are unusable. The previous value is kept.
    Kept(Vec<Problem>),
}

/// A value whose files can be reloaded.
pub trait Live: Send + Sync {
    /// Checks the files, and reloads them if they have changed.
    fn refresh(&self) -> Refreshed;

    /// The expiry times of the certificates that are presented to others.
    fn expiries(&self) -> Vec<Expiry>;
}

impl<S: Source> Current<S> {
    pub(crate) fn load(source: S) -> Result<Self, Vec<Problem>> {
        let texts = Texts::read(source.pems())?;
        let made = Arc::new(source.make(&texts)?);
        let ends = texts.expiries(source.shown());
        Ok(Self { source, now: Mutex::new(Now { texts, made, ends }) })
    }

    pub(crate) fn get(&self) -> Arc<S::Made> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).made.clone()
    }
}

impl<S: Source + Send + Sync> Live for Current<S>
where
    S::Made: Send + Sync,
{
    fn refresh(&self) -> Refreshed {
        let texts = match Texts::read(self.source.pems()) {
            Ok(texts) => texts,
            Err(problems) => return Refreshed::Kept(problems),
        };
        if self.now.lock().unwrap_or_else(PoisonError::into_inner).texts == texts {
            return Refreshed::Same;
        }
        match self.source.make(&texts) {
            Ok(made) => {
                let ends = texts.expiries(self.source.shown());
                let now = Now { texts, made: Arc::new(made), ends };
                *self.now.lock().unwrap_or_else(PoisonError::into_inner) = now;
                Refreshed::New
            }
            Err(problems) => Refreshed::Kept(problems),
        }
    }

    fn expiries(&self) -> Vec<Expiry> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).ends.clone()
    }
}

//! Loads PEM text for rustls. Every problem is reported with its configuration key.

use std::{collections::BTreeMap, fs::File, io, io::Read, sync::Arc};

use config::{Pem, PemSource, Problem, TlsIdentity};
use rustls::{
    RootCertStore,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};

use crate::certificate::{Names, is_issued_by, not_after};

/// The PEM texts that were read, by configuration key.
#[derive(Debug, Default, Eq, PartialEq)]
pub(crate) struct PemTexts(BTreeMap<String, Vec<u8>>);

impl PemTexts {
    /// Reads all inputs.
    pub(crate) fn read<'a>(pems: impl IntoIterator<Item = &'a Pem>) -> Result<Self, Vec<Problem>> {
        let (mut texts, mut problems) = (BTreeMap::new(), Vec::new());
        for pem in pems {
            match read(&pem.source) {
                Ok(text) => _ = texts.insert(pem.path.clone(), text),
                Err(text) => problems.push(Problem::new(&pem.path, text)),
            }
        }
        if problems.is_empty() { Ok(Self(texts)) } else { Err(problems) }
    }

    /// Parses a certificate chain and its key.
    pub(crate) fn identity(&self, identity: &TlsIdentity) -> Result<Arc<CertifiedKey>, Problem> {
        let chain = self.certificates(&identity.certificate)?;
        let problem = |text: String| Problem::new(&identity.key.path, text);
        let key = PrivateKeyDer::from_pem_slice(self.get(&identity.key))
            .map_err(|error| problem(format!("holds no key: {error}")))?;
        CertifiedKey::from_der(chain, key, &provider()).map(Arc::new).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => problem(format!("is not the key of {}", identity.certificate.path)),
            error => problem(format!("cannot be used: {error}")),
        })
    }

    /// Parses trusted CAs.
    pub(crate) fn authorities(&self, pems: &[Pem]) -> Result<RootCertStore, Problem> {
        let mut roots = RootCertStore::empty();
        for pem in pems {
            for certificate in self.certificates(pem)? {
                let problem = |error| Problem::new(&pem.path, format!("is not a usable CA certificate: {error}"));
                roots.add(certificate).map_err(problem)?;
            }
        }
        Ok(roots)
    }

    /// The expiry times of the certificates that are presented, and then those of the trusted CAs.
    ///
    /// A bundle of CAs often has expired ones that nobody needs. So a bundle counts with the CA that has issued a presented
    /// certificate. Without such a CA, it counts with the CA that expires last.
    pub(crate) fn expiries(&self, presented: &[&Pem], trusted: &[&Pem]) -> Vec<Expiry> {
        let (mut expiries, mut own) = (Vec::new(), Vec::new());
        let mut add = |pem: &Pem, end: Option<i64>| {
            expiries.extend(end.map(|not_after| Expiry { path: pem.path.clone(), not_after }));
        };
        for pem in presented {
            let chain = self.certificates(pem).unwrap_or_default();
            add(pem, chain.iter().filter_map(not_after).min());
            own.extend(chain);
        }
        for pem in trusted {
            let bundle = self.certificates(pem).unwrap_or_default();
            let end_of_issuer = |own| bundle.iter().filter(|it| is_issued_by(own, it)).filter_map(not_after).max();
            add(pem, own.iter().filter_map(end_of_issuer).min().or_else(|| bundle.iter().filter_map(not_after).max()));
        }
        expiries
    }

    fn certificates(&self, pem: &Pem) -> Result<Vec<CertificateDer<'static>>, Problem> {
        let problem = |text: String| Problem::new(&pem.path, text);
        let all = CertificateDer::pem_slice_iter(self.get(pem)).collect::<Result<Vec<_>, _>>();
        let all = all.map_err(|error| problem(format!("is not PEM: {error}")))?;
        if all.is_empty() {
            return Err(problem("holds no certificate".into()));
        }
        match all.iter().all(|certificate| not_after(certificate).is_some()) {
            true => Ok(all),
            false => Err(problem("holds a certificate that cannot be read".into())),
        }
    }

    fn get(&self, pem: &Pem) -> &[u8] {
        self.0.get(&pem.path).map(Vec::as_slice).unwrap_or_default()
    }
}

impl Names {
    /// The names of a configured certificate; `None` if it cannot be read.
    #[must_use]
    pub fn read(pem: &Pem) -> Option<Self> {
        PemTexts::read([pem]).ok()?.certificates(pem).ok()?.first().map(Self::from_certificate)
    }
}

/// The crypto provider used throughout this crate.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn read(source: &PemSource) -> Result<Vec<u8>, String> {
    let path = match source {
        PemSource::Text(text) => return Ok(text.clone()),
        PemSource::File(path) => path,
    };
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut text));
    match read {
        Ok(_) if (text.len() as u64) <= MAX_FILE_BYTES => Ok(config::decode_text_lossy(&text).into_bytes()),
        Ok(_) => Err(format!("{} is longer than {MAX_FILE_BYTES} bytes", path.display())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(format!("{} does not exist", path.display())),
        Err(error) => Err(format!("{} cannot be read: {error}", path.display())),
    }
}

/// Maximum size of a PEM file, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// When a certificate expires.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Expiry {
    /// The certificate's configuration key.
    pub path: String,
    /// In seconds since the Unix epoch.
    pub not_after: i64,
}

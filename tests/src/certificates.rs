//! Certificates in a folder: valid ones as an operator has them, and invalid ones.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType, date_time_ymd,
};

use crate::provision;

/// A certificate authority, and the folder of the certificates that it issues.
pub struct Authority {
    folder: PathBuf,
    name: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority named `ca` in a scratch folder.
    ///
    /// # Panics
    ///
    /// When it cannot be created.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self::in_folder(&provision::scratch(&format!("certificates-{name}")), "ca")
    }

    /// Creates another authority in an existing folder.
    ///
    /// # Panics
    ///
    /// As [`Self::new`].
    #[must_use]
    pub fn in_folder(folder: &Path, name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let made = params.self_signed(&key).expect("a certificate");
        fs::write(folder.join(format!("{name}.pem")), made.pem()).expect("write a certificate");
        Self { folder: folder.to_owned(), name: name.to_owned(), issuer: Issuer::new(params, key) }
    }

    /// The folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The CA certificate, in PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        fs::read_to_string(self.folder.join(format!("{}.pem", self.name))).expect("read a certificate")
    }

    /// Issues `FILE.pem` and `FILE.key`, valid for `name` and for localhost.
    pub fn issue(&self, file: &str, name: &str) {
        self.write(file, name, |_| ());
    }

    /// Issues a certificate that expired long ago.
    pub fn issue_expired(&self, file: &str, name: &str) {
        self.write(file, name, |params| params.not_after = date_time_ymd(2020, 1, 1));
    }

    /// Issues a certificate that expires in a week.
    ///
    /// # Panics
    ///
    /// When the system clock is before 1970.
    pub fn issue_expiring(&self, file: &str, name: &str) {
        let left = std::time::UNIX_EPOCH.elapsed().expect("after 1970") + std::time::Duration::from_secs(7 * 86_400);
        self.write(file, name, |params| params.not_after = date_time_ymd(1970, 1, 1) + left);
    }

    fn write(&self, file: &str, name: &str, change: impl FnOnce(&mut CertificateParams)) {
        let mut params = CertificateParams::new([name.to_owned(), "localhost".to_owned()]).expect("names");
        params.subject_alt_names.push(SanType::IpAddress([127, 0, 0, 1].into()));
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        let made = params.signed_by(&key, &self.issuer).expect("a certificate");
        // Replace one file at a time, so that a concurrent reader can see a mismatched pair.
        for (kind, text) in [("key", key.serialize_pem()), ("pem", made.pem())] {
            fs::write(self.folder.join(format!("{file}.{kind}.new")), text).expect("write a file");
            let [from, to] = [".new", ""].map(|end| self.folder.join(format!("{file}.{kind}{end}")));
            fs::rename(from, to).expect("put it in its place");
        }
    }

    /// Replaces this CA's certificate file, so that everything that trusted it trusts `authorities` instead.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    pub fn is_replaced_by(&self, authorities: &[&str]) {
        let [from, to] = ["pem.new", "pem"].map(|end| self.folder.join(format!("{}.{end}", self.name)));
        fs::write(&from, authorities.concat()).expect("write certificates");
        fs::rename(from, to).expect("put them in their place");
    }

    /// The environment of a client that trusts this CA, presents the certificate `shows`, and expects the server name
    /// `expects`.
    #[must_use]
    pub fn environment(&self, shows: Option<&str>, expects: Option<&str>) -> Environment {
        let shown = shows.map(|file| self.folder.join(file));
        Environment::new(&self.folder.join(format!("{}.pem", self.name)), shown.as_deref(), expects)
    }
}

/// Environment variables for a client: the published CLI, our CLI, or an SDK driver.
#[derive(Clone, Debug, Default)]
pub struct Environment(pub Vec<(&'static str, String)>);

impl Environment {
    /// The environment of a client that trusts `authority`, presents `shown.pem`, and expects the server name
    /// `expects`.
    ///
    /// # Panics
    ///
    /// When a path is not UTF-8.
    #[must_use]
    pub fn new(authority: &Path, shown: Option<&Path>, expects: Option<&str>) -> Self {
        let text = |path: &Path| path.to_str().expect("a path in UTF-8").to_owned();
        let mut all = vec![("TEMPORAL_TLS_SERVER_CA_CERT_PATH", text(authority))];
        if let Some(shown) = shown {
            all.push(("TEMPORAL_TLS_CLIENT_CERT_PATH", text(&shown.with_extension("pem"))));
            all.push(("TEMPORAL_TLS_CLIENT_KEY_PATH", text(&shown.with_extension("key"))));
        }
        all.extend(expects.map(|name| ("TEMPORAL_TLS_SERVER_NAME", name.to_owned())));
        Self(all)
    }

    /// Adds a variable.
    #[must_use]
    pub fn and(mut self, name: &'static str, value: &str) -> Self {
        self.0.push((name, value.to_owned()));
        self
    }
}

//! The certificate authority of a deployment.

use std::{path::Path, time::Duration};

use os::Failed;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use replicator_types::time::Timestamp;
use reports::time::format_timestamp;
use x509_parser::{parse_x509_certificate, pem::parse_x509_pem};

use super::files::read;

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// As PEM.
    pub(super) certificate: String,
}

/// A certificate and its private key, as PEM.
pub(super) struct Identity {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// What operators want to know of a certificate.
pub(super) struct Summary {
    pub(super) issuer: String,
    pub(super) expires: Timestamp,
}

impl Summary {
    /// Of the first certificate in a PEM text.
    pub(super) fn of(certificate: &str) -> Option<Self> {
        let (_, pem) = parse_x509_pem(certificate.as_bytes()).ok()?;
        let parsed = pem.parse_x509().ok()?;
        let expires = prost_types::Timestamp { seconds: parsed.validity().not_after.timestamp(), nanos: 0 };
        Some(Self { issuer: parsed.issuer().to_string(), expires: expires.into() })
    }
}

impl Authority {
    pub(super) fn generate(name: &str) -> Result<Self, Failed> {
        let (mut params, key) = (params(name, Vec::new(), AUTHORITY_VALIDITY)?, KeyPair::generate().map_err(failed)?);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    pub(super) fn load(certificate: &Path, key: &Path) -> Result<Self, Failed> {
        let read = |option, path| read(path).map_err(|why| Failed(format!("{option} {why}")));
        let key = read("--ca-key", key)?;
        Self::parse(read("--ca-cert", certificate)?, &key, "--ca-cert")
    }

    /// `source` names the certificate in an error.
    pub(super) fn parse(certificate: String, key: &str, source: &str) -> Result<Self, Failed> {
        let key =
            KeyPair::from_pem(key).map_err(|_| Failed("--ca-key is not an unencrypted private key in PEM".into()))?;
        let invalid = |problem| Failed(format!("{source} {problem}"));
        // The file is copied to every place.
        if certificate.contains("PRIVATE KEY") {
            return Err(invalid("has a private key; give that in a file of its own"));
        }
        let (_, pem) = parse_x509_pem(certificate.as_bytes()).map_err(|_| invalid("is not in PEM"))?;
        let parsed = pem.parse_x509().map_err(|_| invalid("is not a certificate"))?;
        if !parsed.is_ca() || !parsed.validity().is_valid() {
            return Err(invalid("is not the certificate of a CA, or is not valid today"));
        }
        if parsed.public_key().subject_public_key.as_ref() != key.der_bytes() {
            return Err(invalid("does not belong to --ca-key"));
        }
        let issuer = Issuer::from_ca_cert_pem(&certificate, key).map_err(failed)?;
        let trial = params("trial", Vec::new(), VALIDITY)?.signed_by(issuer.key(), &issuer).map_err(failed)?;
        if !parse_x509_certificate(trial.der()).is_ok_and(|(_, it)| it.issuer().as_raw() == parsed.subject().as_raw()) {
            return Err(invalid("has a subject that repeats an attribute, which is not supported"));
        }
        Ok(Self { issuer, certificate })
    }

    pub(super) fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Whether a private key belongs to a certificate. Both are PEM.
    pub(super) fn has_key(certificate: &str, key: &str) -> bool {
        let (Ok((_, pem)), Ok(key)) = (parse_x509_pem(certificate.as_bytes()), KeyPair::from_pem(key)) else {
            return false;
        };
        pem.parse_x509().is_ok_and(|it| it.public_key().subject_public_key.as_ref() == key.der_bytes())
    }

    /// A warning if the CA expires before the certificates that it issues now.
    pub(super) fn warning(&self) -> Option<String> {
        let expires = Summary::of(&self.certificate)?.expires;
        (expires < os::wall_clock() + VALIDITY).then(|| {
            format!(
                "The CA expires at {}, before the certificates do. Replace it until then: meridian certificates rotate-ca",
                format_timestamp(expires)
            )
        })
    }

    /// A certificate for a server that also calls others. Without a `key`, it gets a new one.
    pub(super) fn issue_for_member(
        &self,
        name: &str,
        hosts: Vec<String>,
        key: Option<&str>,
    ) -> Result<Identity, Failed> {
        self.issue(name, hosts, key, vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth])
    }

    /// A certificate with which nobody can pose as a server.
    pub(super) fn issue_for_client(
        &self,
        name: &str,
        names: Vec<String>,
        key: Option<&str>,
    ) -> Result<Identity, Failed> {
        self.issue(name, names, key, vec![ExtendedKeyUsagePurpose::ClientAuth])
    }

    fn issue(
        &self,
        name: &str,
        names: Vec<String>,
        kept_key: Option<&str>,
        usages: Vec<ExtendedKeyUsagePurpose>,
    ) -> Result<Identity, Failed> {
        let key = match kept_key {
            Some(key) => KeyPair::from_pem(key)
                .map_err(|_| Failed(format!("{name}/tls.key is not a private key in PEM; --new-keys replaces it")))?,
            None => KeyPair::generate().map_err(failed)?,
        };
        let mut params = params(name, names, VALIDITY)?;
        params.extended_key_usages = usages;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        Ok(Identity {
            certificate: params.signed_by(&key, &self.issuer).map_err(failed)?.pem(),
            key: kept_key.map_or_else(|| key.serialize_pem(), str::to_owned),
        })
    }
}

fn params(name: &str, hosts: Vec<String>, validity: Duration) -> Result<CertificateParams, Failed> {
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(os::wall_clock().seconds().unsigned_abs());
    (params.not_before, params.not_after) = (now - CLOCK_SKEW, now + validity);
    Ok(params)
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn failed(error: rcgen::Error) -> Failed {
    Failed(format!("cannot create a certificate: {error}"))
}

const AUTHORITY_VALIDITY: Duration = Duration::from_secs(3_650 * 86_400);

/// Apple's systems refuse server certificates of more than 825 days.
const VALIDITY: Duration = Duration::from_secs(730 * 86_400);
const CLOCK_SKEW: Duration = Duration::from_secs(3_600);

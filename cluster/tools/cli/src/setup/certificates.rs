//! The certificate authority of a new deployment.

use std::{fs, path::Path, time::Duration};

use os::Failed;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use x509_parser::{parse_x509_certificate, pem::parse_x509_pem};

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

impl Authority {
    pub(super) fn generate() -> Result<Self, Failed> {
        let (mut params, key) =
            (params("Meridian CA", Vec::new(), AUTHORITY_VALIDITY)?, KeyPair::generate().map_err(failed)?);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    pub(super) fn load(certificate: &Path, key: &Path) -> Result<Self, Failed> {
        let read = |option, path: &Path| {
            let text = fs::read(path)
                .map_err(|it| it.to_string())
                .and_then(|it| config::decode_text(it).map_err(|it| it.to_string()));
            text.map_err(|error| Failed(format!("{option} {}: {error}", path.display())))
        };
        let key = KeyPair::from_pem(&read("--ca-key", key)?)
            .map_err(|_| Failed("--ca-key is not an unencrypted private key in PEM".into()))?;
        let (certificate, invalid) =
            (read("--ca-cert", certificate)?, |problem| Failed(format!("--ca-cert {problem}")));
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

    /// A client certificate. With host names, it is also one for a server.
    pub(super) fn issue(&self, name: &str, hosts: Vec<String>) -> Result<Identity, Failed> {
        let usages = [ExtendedKeyUsagePurpose::ClientAuth]
            .into_iter()
            .chain((!hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth));
        let (mut params, key) = (params(name, hosts, VALIDITY)?, KeyPair::generate().map_err(failed)?);
        params.extended_key_usages = usages.collect();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        Ok(Identity {
            certificate: params.signed_by(&key, &self.issuer).map_err(failed)?.pem(),
            key: key.serialize_pem(),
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

//! Why a handshake failed, for operators.

use std::{fmt, io};

use rustls::{AlertDescription as Alert, CertificateError, Error};

/// Why a handshake failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reason {
    /// The peer's certificate is from a CA that is not trusted here.
    UnknownAuthority,
    /// The peer's certificate has expired, or is not valid yet.
    Expired,
    /// The peer's certificate is for another name.
    WrongName,
    /// The peer presented no certificate, but one is required.
    NoCertificate,
    /// The peer does not trust the certificate that was presented to it.
    RejectedByPeer(String),
    /// The peer does not speak TLS.
    NotTls,
    /// The handshake timed out.
    TimedOut,
    /// Too many handshakes were in progress.
    Throttled,
    /// The peer closed the connection.
    HungUp,
    /// Any other error.
    Other(String),
}

impl Reason {
    /// The metric label of the reason.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::UnknownAuthority => "unknown_authority",
            Self::Expired => "expired",
            Self::WrongName => "wrong_name",
            Self::NoCertificate => "no_certificate",
            Self::RejectedByPeer(_) => "not_believed",
            Self::NotTls => "not_tls",
            Self::TimedOut => "slow",
            Self::Throttled => "crowded",
            Self::HungUp => "hung_up",
            Self::Other(_) => "other",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownAuthority => "unknown CA: its certificate is not signed by a CA that is trusted here",
            Self::Expired => "its certificate has expired or is not valid yet",
            Self::WrongName => "wrong name: its certificate is for another name",
            Self::NoCertificate => "it presented no certificate, and one is required",
            Self::RejectedByPeer(why) => {
                return write!(f, "it does not accept the certificate presented to it ({why})");
            }
            Self::NotTls => "it does not speak TLS",
            Self::TimedOut => "it did not finish the handshake in time",
            Self::Throttled => "too many handshakes are in progress",
            Self::HungUp => "it hung up during the handshake",
            Self::Other(why) => return f.write_str(why),
        })
    }
}

/// Classifies the error of a failed handshake.
#[must_use]
pub fn reason(error: &io::Error) -> Reason {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(Error::InvalidCertificate(why)) => match why {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Reason::UnknownAuthority,
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => Reason::Expired,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => Reason::WrongName,
            why => Reason::Other(format!("its certificate is not valid: {why:?}")),
        },
        Some(Error::NoCertificatesPresented) => Reason::NoCertificate,
        Some(Error::AlertReceived(alert)) => match alert {
            Alert::UnknownCA => Reason::RejectedByPeer("unknown CA".into()),
            Alert::CertificateExpired => Reason::RejectedByPeer("expired".into()),
            Alert::CertificateRequired => Reason::RejectedByPeer("a certificate is required".into()),
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::UnsupportedCertificate | Alert::DecryptError => {
                Reason::RejectedByPeer("bad certificate".into())
            }
            alert => Reason::Other(format!("it sent the alert {alert:?}")),
        },
        Some(Error::InvalidMessage(_)) => Reason::NotTls,
        Some(error) => Reason::Other(error.to_string()),
        None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => Reason::HungUp,
        None => Reason::Other(error.to_string()),
    }
}

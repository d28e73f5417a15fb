//! Why certificates cannot be used, in words that tell an operator what to change. No message quotes a file's contents.

use std::io;
use std::path::PathBuf;

use rustls::{AlertDescription, CertificateError, Error};

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{} is not a certificate file in PEM format, or is incomplete", path.display())]
    NoCertificate { path: PathBuf },
    #[error("{} holds no unencrypted private key in PEM format", path.display())]
    NoKey { path: PathBuf },
    #[error("the key in {} does not belong to the certificate in {}", key.display(), certificate.display())]
    OtherKey { certificate: PathBuf, key: PathBuf },
    #[error("cannot use {}: {}", path.display(), describe(reason))]
    Unusable { path: PathBuf, reason: Error },
    #[error("other nodes would refuse {}: {}", path.display(), describe(reason))]
    Untrusted { path: PathBuf, reason: Error },
    #[error("TLS needs tls-cert-file and tls-key-file")]
    NoIdentity,
    #[error("this system has no list of certificate authorities; name the server's with --cacert")]
    NoAuthorities,
}

/// Rewords an error of rustls, which may be wrapped in `error`. Other errors are returned unchanged.
pub(super) fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => io::Error::new(error.kind(), format!("TLS: {}", describe(inner))),
        None => error,
    }
}

fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the certificate is not signed by a trusted authority".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Other(reason)) => {
            format!("the certificate must be X.509 version 3, and not an authority's own ({reason})")
        }
        Error::InvalidCertificate(reason) => reason.to_string(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => "a client certificate is required".to_owned(),
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the other side does not trust the authority that signed our certificate".to_owned()
        }
        Error::InvalidMessage(_) => "the other side does not speak TLS".to_owned(),
        other => other.to_string(),
    }
}

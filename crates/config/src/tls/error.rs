//! Why certificates cannot be used, in words that tell an operator what to change. No message quotes a file's contents.

use std::io;
use std::path::PathBuf;

use rustls::{AlertDescription, CertificateError, Error};

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{} is not a certificate file in PEM format, or is incomplete; `openssl x509 -in FILE` converts other formats", path.display())]
    NoCertificate { path: PathBuf },
    #[error(
        "a PEM section in {} has other text before its BEGIN or END line, or is incomplete; if you have joined files, \
         end each with a line break",
        path.display()
    )]
    BrokenSection { path: PathBuf },
    #[error(
        "{} has a section of the kind {label}; convert it to plain certificates with `openssl x509` or \
         `openssl pkcs7 -print_certs`",
        path.display()
    )]
    UnreadSection { path: PathBuf, label: &'static str },
    #[error("{} holds no unencrypted private key in PEM format; `openssl pkey -in FILE` decrypts or converts a key", path.display())]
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
    #[error(
        "the key in {} is not plain RSA of 2048 to 4096 bits, ECDSA with its public part on the named curve P-256 or \
         P-384, or Ed25519; make a new key with `openssl genpkey -algorithm RSA`, and reissue the certificate for it",
        path.display()
    )]
    UnsupportedKey { path: PathBuf },
    #[error("{} has no certificates under their hashed names; run `openssl rehash` on it", path.display())]
    NotHashed { path: PathBuf },
}

/// Rewords an error of rustls, which may be wrapped in `error`. Other errors are returned unchanged.
pub(super) fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => io::Error::new(error.kind(), format!("TLS: {}", describe(inner))),
        None => error,
    }
}

/// The advice, if a handshake failed over a form of certificate that OpenSSL accepts and rustls does not.
pub(super) fn needs_reissue(error: &io::Error) -> Option<String> {
    let Error::InvalidCertificate(reason) = error.get_ref()?.downcast_ref()? else { return None };
    reissue_advice(reason)
}

fn reissue_advice(reason: &CertificateError) -> Option<String> {
    match reason {
        CertificateError::Other(reason) => Some(format!(
            "the certificate must be X.509 version 3, without unknown critical extensions, and not an authority's own \
             ({reason}); reissue it with `openssl x509 -req -extfile FILE`, where FILE has the lines \
             basicConstraints=CA:FALSE and subjectAltName=DNS:HOST"
        )),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Some(
            "the certificate is signed with an unsupported algorithm, such as SHA-1 or P-521; reissue it with `-sha256`, \
             from an authority whose key is RSA, P-256, P-384 or Ed25519"
                .to_owned(),
        ),
        _ => None,
    }
}

fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the certificate is not signed by a trusted authority".to_owned()
        }
        Error::InvalidCertificate(reason @ CertificateError::NotValidForNameContext { .. }) => {
            format!("{reason}; reissue it with the host in subjectAltName, because the common name is not used")
        }
        Error::InvalidCertificate(reason @ CertificateError::InvalidPurposeContext { .. }) => {
            format!("{reason}; reissue it with extendedKeyUsage=serverAuth,clientAuth")
        }
        Error::InvalidCertificate(reason) => reissue_advice(reason).unwrap_or_else(|| reason.to_string()),
        Error::AlertReceived(AlertDescription::CertificateRequired) => "a client certificate is required".to_owned(),
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the other side does not trust the authority that signed our certificate".to_owned()
        }
        Error::InvalidMessage(_) => "the other side does not speak TLS".to_owned(),
        other => other.to_string(),
    }
}

//! Reads certificates and keys from PEM files. Everything here blocks.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::error::TlsError;
use crate::config::Config;

/// A system's whole list of authorities takes about 250 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// A certificate, followed by any intermediate certificates, and its private key. Both may be in one file.
#[derive(Debug, Clone)]
pub struct IdentityFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl IdentityFiles {
    /// What a node presents at its own ports.
    pub fn of_server(config: &Config) -> Option<Self> {
        Some(Self { certificate: config.tls_cert_file.clone()?, key: config.tls_key_file.clone()? })
    }

    /// What a node presents when it connects to another.
    pub fn of_client(config: &Config) -> Option<Self> {
        let separate = config.tls_client_cert_file.clone().zip(config.tls_client_key_file.clone());
        separate.map(|(certificate, key)| Self { certificate, key }).or_else(|| Self::of_server(config))
    }

    pub(super) fn load(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let Self { certificate, key } = self.clone();
        let chain = read_certificates(&certificate)?;
        let secret = PrivateKeyDer::from_pem_slice(&read(&key)?).map_err(|_| TlsError::NoKey { path: key.clone() })?;
        let signer = any_supported_type(&secret).map_err(|reason| TlsError::Unusable { path: key.clone(), reason })?;
        let identity = CertifiedKey::new(chain, signer);
        match identity.keys_match() {
            Ok(()) => Ok(Arc::new(identity)),
            Err(rustls::Error::InconsistentKeys(_)) => Err(TlsError::OtherKey { certificate, key }),
            Err(reason) => Err(TlsError::Unusable { path: certificate, reason }),
        }
    }
}

/// Returns at least one certificate.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates = CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>().ok();
    certificates.filter(|all| !all.is_empty()).ok_or_else(|| TlsError::NoCertificate { path: path.to_owned() })
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let unreadable = |source| TlsError::Unreadable { path: path.to_owned(), source };
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(unreadable(io::Error::other(format!("the file is larger than {} MB", FILE_BYTES_MAX >> 20))));
    }
    Ok(bytes)
}

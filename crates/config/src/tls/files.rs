//! Reads certificates and keys from PEM files. Everything here blocks.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::certificate::Certificate;
use super::error::TlsError;
use crate::Config;
use crate::text_file::{BYTE_ORDER_MARK, TextFile};

/// A system's whole list of authorities takes about 250 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;
const DIRECTORY_FILE_COUNT_MAX: usize = 1024;
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
/// The labels of sections that hold certificates in a form that rustls does not read.
const UNREAD_LABELS: [&str; 3] = ["TRUSTED CERTIFICATE", "PKCS7", "CMS"];

/// A certificate with any intermediate certificates, and its private key. Both may be in one file.
#[derive(Debug, Clone)]
pub struct IdentityFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

pub(super) struct Identity {
    /// Begins with the certificate of the key.
    pub chain: Vec<Certificate>,
    pub certified: Arc<CertifiedKey>,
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

    /// `authorities` may hold intermediate certificates that the certificate's file lacks.
    pub(super) fn load(&self, authorities: &[Certificate]) -> Result<Identity, TlsError> {
        let Self { certificate, key } = self.clone();
        let secret =
            PrivateKeyDer::from_pem_slice(&read_pem(&key)?).map_err(|_| TlsError::NoKey { path: key.clone() })?;
        let signer = any_supported_type(&secret).map_err(|_| TlsError::UnsupportedKey { path: key.clone() })?;
        let mut given = read_certificates(&certificate)?;
        let own = signer.public_key().and_then(|own| given.iter().position(|other| other.public_key == own[..]));
        let own = given.remove(own.ok_or(TlsError::OtherKey { certificate, key })?);
        let chain = own.into_chain(given, authorities);
        let certified = CertifiedKey::new(chain.iter().map(|link| link.der.clone()).collect(), signer);
        Ok(Identity { chain, certified: Arc::new(certified) })
    }
}

/// The certificates in these files and directories: at least one, unless there are no paths.
pub(super) fn read_authorities(paths: &[&Path]) -> Result<Vec<Certificate>, TlsError> {
    let mut authorities = Vec::new();
    for path in paths {
        for file in files_at(path)? {
            let new: Vec<_> =
                read_certificates(&file)?.into_iter().filter(|found| !authorities.contains(found)).collect();
            authorities.extend(new);
        }
    }
    match paths.last() {
        Some(path) if authorities.is_empty() => Err(TlsError::NotHashed { path: path.to_path_buf() }),
        Some(_) | None => Ok(authorities),
    }
}

/// The file itself, or a directory's files with names such as `5ed36f99.0`. § OpenSSL trusts no others there.
pub(super) fn files_at(path: &Path) -> Result<Vec<PathBuf>, TlsError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let unreadable = |source| TlsError::Unreadable { path: path.to_owned(), source };
    let is_hashed = |file: &PathBuf| {
        let parts = file.file_name().and_then(|name| name.to_str()?.split_once('.'));
        parts.is_some_and(|(hash, number)| {
            hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok() && number.parse::<u32>().is_ok() && file.is_file()
        })
    };
    let entries = path.read_dir().map_err(unreadable)?.flatten().map(|entry| entry.path());
    let mut files: Vec<_> = entries.filter(is_hashed).take(DIRECTORY_FILE_COUNT_MAX + 1).collect();
    if files.len() > DIRECTORY_FILE_COUNT_MAX {
        return Err(unreadable(io::Error::other(format!("it has over {DIRECTORY_FILE_COUNT_MAX} certificate files"))));
    }
    files.sort();
    Ok(files)
}

/// Returns at least one certificate.
fn read_certificates(path: &Path) -> Result<Vec<Certificate>, TlsError> {
    let certificates: Option<Vec<_>> =
        CertificateDer::pem_slice_iter(&read_pem(path)?).map(|der| Certificate::parse(&der.ok()?).ok()).collect();
    certificates.filter(|all| !all.is_empty()).ok_or_else(|| TlsError::NoCertificate { path: path.to_owned() })
}

/// Also accepts the byte order marks and missing line ends of concatenated files, blanks around lines, and an older
/// label. Bytes that are not text can only stand between the sections, because Base64 refuses U+FFFD.
fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    let text = read(path)?
        .replace(BYTE_ORDER_MARK, "")
        .replace(" X509 CERTIFICATE-", " CERTIFICATE-")
        .replace("----------BEGIN ", "-----\n-----BEGIN ");
    let lines = || text.split(['\r', '\n']).map(str::trim);
    check_sections(lines(), path)?;
    Ok(lines().flat_map(|line| [line, "\n"]).collect::<String>().into_bytes())
}

/// § rustls passes over a section whose first line it does not recognise. A node that lacked an authority for that
/// reason would work until the next certificate is replaced, so the file is refused instead.
fn check_sections<'a>(lines: impl Iterator<Item = &'a str>, path: &Path) -> Result<(), TlsError> {
    let broken = || TlsError::BrokenSection { path: path.to_owned() };
    let mut is_open = false;
    for line in lines.filter(|line| !line.starts_with('#')) {
        let begins = line.starts_with(BEGIN);
        let ends = line.starts_with(END);
        let marker_count = line.matches(BEGIN).count() + line.matches(END).count();
        if marker_count != usize::from(if is_open { ends } else { begins }) {
            return Err(broken());
        }
        if let Some(label) = UNREAD_LABELS.into_iter().find(|label| begins && line.contains(label)) {
            return Err(TlsError::UnreadSection { path: path.to_owned(), label });
        }
        is_open = begins || (is_open && !ends);
    }
    if is_open { Err(broken()) } else { Ok(()) }
}

pub(super) fn read(path: &Path) -> Result<String, TlsError> {
    let unreadable = |source| TlsError::Unreadable { path: path.to_owned(), source };
    Ok(TextFile::read(path, FILE_BYTES_MAX).map_err(unreadable)?.text)
}

//! One reading of a node's certificate files, as the configurations that rustls needs. Everything here blocks.

use std::sync::Arc;

use rustls::pki_types::{ServerName, UnixTime};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, ClientConfig, Error, ServerConfig};
use sha2::{Digest, Sha256};

use super::certificate::Certificate;
use super::error::TlsError;
use super::files::{Identity, IdentityFiles, files_at, read, read_authorities};
use super::trust::{HostCheck, Trust, Versions};
use crate::{Config, TlsAuthClients, TlsProtocols};

/// Nodes offer this ALPN name. A client port then asks for their certificate even with `tls-auth-clients no`.
pub(super) const NODE_PROTOCOL: &[u8] = b"kvorum-node";

pub(super) struct Credentials {
    pub for_clients: Arc<ServerConfig>,
    /// Always demands a certificate.
    pub for_nodes: Arc<ServerConfig>,
    pub to_nodes: Arc<ClientConfig>,
    /// Why a node with the same authorities would refuse this one. A single node can serve clients all the same.
    pub objection: Option<TlsError>,
    pub expiries: Vec<Expiry>,
}

#[derive(Debug, Clone, Copy)]
pub struct Expiry {
    /// `server`, `client`, or `ca` for the first to expire of the authorities above those two.
    pub certificate: &'static str,
    /// `None` if the files have no such certificate.
    pub unix_seconds: Option<u64>,
}

impl Credentials {
    /// `host` is the name by which other nodes reach this one.
    pub fn load(config: &Config, host: &ServerName<'_>) -> Result<Self, TlsError> {
        let files = IdentityFiles::of_server(config).zip(IdentityFiles::of_client(config));
        let (server_files, client_files) = files.ok_or(TlsError::NoIdentity)?;
        let authority_paths: Vec<_> = config.tls_authorities().collect();
        let authorities = read_authorities(&authority_paths)?;
        let server = load_current(&server_files, &authorities)?;
        let client = load_current(&client_files, &authorities)?;
        let known = [&authorities[..], &server.chain, &client.chain].concat();
        let issuers = [&server, &client].into_iter().filter_map(|own| own.chain[0].issuers_not_after(&known)).min();
        let expiries =
            [("server", Some(server.chain[0].not_after)), ("client", Some(client.chain[0].not_after)), ("ca", issuers)];
        let expiries =
            expiries.map(|(certificate, at)| Expiry { certificate, unix_seconds: at.map(|at| at.as_secs()) });
        let host_check = HostCheck::of_setting(config.tls_verify_host);
        let (trust, auth_clients) = match authority_paths.first() {
            Some(path) => (Trust::new(&authorities, path, host_check)?, config.tls_auth_clients),
            // § Only our own certificate, not its chain: a public authority signs for anybody.
            None => {
                let is_demanded = config.tls_auth_clients == TlsAuthClients::Yes;
                let trust = Trust::new(&server.chain[..1], &server_files.certificate, host_check)?;
                (trust, if is_demanded { TlsAuthClients::Yes } else { TlsAuthClients::No })
            }
        };
        let server = server.certified;
        let client = client.certified;
        let checked = (trust.check_server(&server, host).map_err(|reason| (server_files.certificate, reason)))
            .and_then(|()| trust.check_client(&client).map_err(|reason| (client_files.certificate, reason)));
        let objection = match checked {
            Ok(()) => None,
            Err((path, reason)) if is_about_dates(&reason) => return Err(TlsError::Unusable { path, reason }),
            Err((path, reason)) => Some(TlsError::Untrusted { path, reason }),
        };
        let versions: Versions<'_> = match config.tls_protocols {
            TlsProtocols::Both => &[&TLS13, &TLS12],
            TlsProtocols::Only12 => &[&TLS12],
            TlsProtocols::Only13 => &[&TLS13],
        };
        let mut to_nodes = trust.client_config(Some(client), versions);
        to_nodes.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        Ok(Self {
            for_clients: Arc::new(trust.server_config(server.clone(), auth_clients, versions)),
            for_nodes: Arc::new(trust.server_config(server, TlsAuthClients::Yes, versions)),
            to_nodes: Arc::new(to_nodes),
            objection,
            expiries: expiries.into(),
        })
    }
}

/// A hash of the contents of all the files. Unlike modification times, it also notices a swapped symbolic link.
pub(super) fn fingerprint(config: &Config) -> [u8; 32] {
    let mut hash = Sha256::new();
    for path in config.tls_files().flat_map(|path| files_at(path).unwrap_or_default()) {
        hash.update(Sha256::digest(read(&path).unwrap_or_default()));
    }
    hash.finalize().into()
}

/// Checks the expiry here, because rustls does not get to the dates of a certificate that it cannot parse.
fn load_current(files: &IdentityFiles, authorities: &[Certificate]) -> Result<Identity, TlsError> {
    let identity = files.load(authorities)?;
    let time = UnixTime::now();
    let not_after = identity.chain[0].not_after;
    if not_after < time {
        let reason = CertificateError::ExpiredContext { time, not_after }.into();
        return Err(TlsError::Unusable { path: files.certificate.clone(), reason });
    }
    Ok(identity)
}

fn is_about_dates(error: &Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
    )
}

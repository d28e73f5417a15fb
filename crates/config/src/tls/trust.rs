//! Which certificates are accepted. rustls checks chains, dates, purposes, names and signatures; two rules are added:
//!
//! * A certificate that is itself listed among the authorities needs no chain. `openssl req -x509` marks self-signed
//!   certificates as authorities, and rustls would refuse those.
//! * A server's name is checked as [`HostCheck`] says.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme, SupportedProtocolVersion,
};

use super::certificate::Certificate;
use super::error::TlsError;
use crate::TlsAuthClients;

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but builds with only a C compiler")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

pub(super) type Versions<'a> = &'a [&'static SupportedProtocolVersion];

/// When a server's certificate must name the host that was dialled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostCheck {
    Always,
    /// Health checks and tunnels reach a node at `localhost`, which its certificate rarely names.
    ExceptLocalhost,
    Never,
}

/// A list of authorities, and the verifier of both sides of a connection.
#[derive(Debug, Clone)]
pub(super) struct Trust {
    listed: Arc<[CertificateDer<'static>]>,
    roots: Arc<RootCertStore>,
    /// rustls's verifier of clients. Its checks of handshake signatures serve for both sides.
    standard: Arc<dyn ClientCertVerifier>,
    host_check: HostCheck,
    auth_clients: TlsAuthClients,
}

impl HostCheck {
    /// For the value of `tls-verify-host`.
    pub fn of_setting(verify_host: bool) -> Self {
        if verify_host { Self::ExceptLocalhost } else { Self::Never }
    }

    fn applies_to(self, host: &ServerName<'_>) -> bool {
        let host = host.to_str();
        let is_own = |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
        match self {
            Self::Always => true,
            Self::ExceptLocalhost => host != "localhost" && !host.parse().is_ok_and(is_own),
            Self::Never => false,
        }
    }
}

impl Trust {
    /// `path` is where `listed` came from, for error messages.
    pub fn new(listed: &[Certificate], path: &Path, host_check: HostCheck) -> Result<Self, TlsError> {
        let listed: Vec<_> = listed.iter().map(|certificate| certificate.der.clone()).collect();
        let mut roots = RootCertStore::empty();
        for certificate in &listed {
            roots.add(certificate.clone()).map_err(|reason| TlsError::Unusable { path: path.to_owned(), reason })?;
        }
        let roots = Arc::new(roots);
        let empty = |_| TlsError::NoCertificate { path: path.to_owned() };
        let standard =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone()).build().map_err(empty)?;
        Ok(Self { listed: listed.into(), roots, standard, host_check, auth_clients: TlsAuthClients::Yes })
    }

    /// Sessions are not resumed, so every connection is checked against the current authorities.
    pub fn server_config(
        &self,
        identity: Arc<CertifiedKey>,
        auth_clients: TlsAuthClients,
        versions: Versions<'_>,
    ) -> ServerConfig {
        let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(versions)
            .expect("ring has ciphers for TLS 1.2 and 1.3")
            .with_client_cert_verifier(Arc::new(Self { auth_clients, ..self.clone() }))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config
    }

    pub fn client_config(&self, identity: Option<Arc<CertifiedKey>>, versions: Versions<'_>) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(versions)
            .expect("ring has ciphers for TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.clone()));
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config
    }

    /// Checks our own certificate as a client that dials `host` would.
    pub fn check_server(&self, identity: &CertifiedKey, host: &ServerName<'_>) -> Result<(), Error> {
        let (own, intermediates) = identity.cert.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verify_server_cert(own, intermediates, host, &[], UnixTime::now()).map(drop)
    }

    /// Checks our own certificate as a server would.
    pub fn check_client(&self, identity: &CertifiedKey) -> Result<(), Error> {
        let (own, intermediates) = identity.cert.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verify_client_cert(own, intermediates, UnixTime::now()).map(drop)
    }

    /// § Dates are checked before the chain, so these errors never hide that a listed certificate has expired.
    fn excuse_if_listed(&self, certificate: &CertificateDer<'_>, error: Error) -> Result<(), Error> {
        let is_about_chain =
            matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)));
        let is_listed = self.listed.iter().any(|listed| listed[..] == certificate[..]);
        if is_about_chain && is_listed { Ok(()) } else { Err(error) }
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)
            .or_else(|error| self.excuse_if_listed(certificate, error))?;
        if self.host_check.applies_to(host) {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

impl ClientCertVerifier for Trust {
    fn offer_client_auth(&self) -> bool {
        self.auth_clients != TlsAuthClients::No
    }

    fn client_auth_mandatory(&self) -> bool {
        self.auth_clients == TlsAuthClients::Yes
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.standard
            .verify_client_cert(certificate, intermediates, now)
            .or_else(|error| self.excuse_if_listed(certificate, error).map(|()| ClientCertVerified::assertion()))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

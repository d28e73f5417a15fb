//! Certificates, nodes that use them, and a client with rustls's own verifier.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::wire::read_reply_to;
use super::{Cluster, LONG_WAIT, Node, Reply, encode, eventually, read_reply};

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// In PEM format.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// An authority, and a directory with the `ca.crt`, `tls.crt` and `tls.key` of a node.
pub struct Site {
    pub authority: Authority,
    pub directory: tempfile::TempDir,
}

pub struct Client(pub BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Authority {
    /// All authorities have the same name, so only signatures tell them apart.
    pub fn generate() -> Self {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, "authority");
        Self(CertifiedIssuer::self_signed(parameters, KeyPair::generate().expect("a key")).expect("signs"))
    }

    /// An intermediate authority, which expires as `year` begins.
    pub fn delegate(&self, year: i32) -> Self {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, format!("until {year}"));
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        Self(CertifiedIssuer::signed_by(parameters, KeyPair::generate().expect("a key"), &self.0).expect("signs"))
    }

    /// The authority's own certificate.
    pub fn own(&self) -> Identity {
        Identity { certificate: self.0.pem(), key: self.0.key().serialize_pem() }
    }

    pub fn issue(&self) -> Identity {
        self.issue_with(|_| ())
    }

    pub fn issue_with(&self, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let mut parameters = CertificateParams::new(["localhost".to_owned()]).expect("a name");
        change(&mut parameters);
        let key = KeyPair::generate().expect("a key");
        Identity { certificate: parameters.signed_by(&key, &self.0).expect("signs").pem(), key: key.serialize_pem() }
    }

    pub fn issue_expired(&self) -> Identity {
        self.issue_with(|parameters| parameters.not_after = rcgen::date_time_ymd(2001, 1, 1))
    }
}

impl Identity {
    pub fn der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(self.certificate.as_bytes()).expect("a certificate")
    }
}

impl Site {
    pub fn generate() -> Self {
        let site = Self { authority: Authority::generate(), directory: tempfile::tempdir().expect("a directory") };
        site.trust(&[&site.authority]);
        site.install("tls", &site.authority.issue());
        site
    }

    pub fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub fn trust(&self, authorities: &[&Authority]) {
        let text: String = authorities.iter().map(|authority| authority.own().certificate).collect();
        std::fs::write(self.path("ca.crt"), text).expect("writes");
    }

    /// Writes `NAME.crt` and `NAME.key`.
    pub fn install(&self, name: &str, identity: &Identity) {
        std::fs::write(self.path(&format!("{name}.crt")), &identity.certificate).expect("writes");
        std::fs::write(self.path(&format!("{name}.key")), &identity.key).expect("writes");
    }

    pub fn flags(&self) -> Vec<String> {
        let files = [("cert", "tls.crt"), ("key", "tls.key"), ("ca-cert", "ca.crt")];
        let files = files.map(|(kind, name)| format!("--tls-{kind}-file={}", self.path(name)));
        files.into_iter().chain(["--tls=yes".to_owned()]).collect()
    }

    pub fn launch(&self, node: &mut Node) {
        node.flags.extend(self.flags());
        node.start();
    }

    pub fn start(&self, count: usize, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::prepare(count, flags);
        cluster.nodes.iter_mut().for_each(|node| self.launch(node));
        cluster.nodes.iter().for_each(|node| self.wait_ready(node));
        cluster
    }

    pub fn wait_ready(&self, node: &Node) {
        self.wait_for(node, &["CLUSTER", "KVORUM", "INFO"], "cluster_state:ok");
    }

    /// Repeats a command until its reply contains `expected`.
    pub fn wait_for(&self, node: &Node, words: &[&str], expected: &str) {
        let identity = self.authority.issue();
        let ask = || self.open(node.port, Some(&identity)).and_then(|mut client| client.try_call(words));
        let what =
            || format!("{expected:.80} in {:.300}\n{}", format!("{:?}", ask().map(|reply| reply.text())), node.log());
        eventually(LONG_WAIT, what, || ask().is_ok_and(|reply| reply.text().contains(expected)));
    }

    /// A client with a valid certificate.
    pub fn connect(&self, node: &Node) -> Client {
        self.open(node.port, Some(&self.authority.issue())).expect("connects")
    }

    /// The handshake happens with the first request.
    pub fn open(&self, port: u16, identity: Option<&Identity>) -> io::Result<Client> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.own().der()).expect("an authority");
        #[allow(deprecated, reason = "ring is the only provider in this build")]
        let builder = ClientConfig::builder().with_root_certificates(roots);
        let config = match identity {
            Some(identity) => {
                let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).expect("a key");
                builder.with_client_auth_cert(vec![identity.der()], key).expect("a matching key")
            }
            None => builder.with_no_client_auth(),
        };
        let session = ClientConnection::new(Arc::new(config), "localhost".try_into().expect("a name"));
        let socket = TcpStream::connect(("127.0.0.1", port))?;
        socket.set_read_timeout(Some(LONG_WAIT))?;
        socket.set_nodelay(true)?;
        Ok(Client(BufReader::new(StreamOwned::new(session.expect("a session"), socket))))
    }
}

impl Client {
    pub fn send_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(bytes)
    }

    pub fn try_call(&mut self, words: &[&str]) -> io::Result<Reply> {
        self.send_raw(&encode(words))?;
        read_reply_to(words, &mut self.0)
    }

    pub fn call(&mut self, words: &[&str]) -> String {
        self.try_call(words).expect("a reply").text()
    }

    pub fn receive(&mut self) -> String {
        read_reply(&mut self.0).expect("a reply").text()
    }

    /// All that the node sends in answer until the connection ends, however it ends.
    pub fn exchange(mut self, request: &[u8]) -> String {
        let mut answer = Vec::new();
        let _ = self.send_raw(request).and_then(|()| self.0.read_to_end(&mut answer));
        String::from_utf8_lossy(&answer).into_owned()
    }
}

/// Text in which a repeated or missing piece shows.
pub fn large_value(megabytes: usize) -> String {
    (0..megabytes << 14).map(|index| format!("{index:064}")).collect()
}

//! The values of the TLS settings, and the rules between them. `crate::tls` reads the files that they name.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::ValueEnum;

use super::options::Config;

/// Whether clients must present a certificate. Nodes always must.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TlsAuthClients {
    /// Every client needs a valid certificate.
    Yes,
    /// A client needs no certificate, but an invalid one is refused.
    Optional,
    /// Clients are not asked for a certificate.
    No,
}

/// The versions of TLS that a node speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsProtocols {
    Both,
    Only12,
    Only13,
}

impl fmt::Display for TlsAuthClients {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().expect("no variant is skipped").get_name())
    }
}

impl FromStr for TlsProtocols {
    type Err = &'static str;

    /// Redis's list may also name older versions, which are never spoken.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.to_ascii_lowercase().replace(',', " ");
        let words: Vec<&str> = text.split_whitespace().collect();
        let are_known = words.iter().all(|word| ["tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"].contains(word));
        match (are_known, words.contains(&"tlsv1.2"), words.contains(&"tlsv1.3")) {
            (true, true, true) => Ok(Self::Both),
            (true, true, false) => Ok(Self::Only12),
            (true, false, true) => Ok(Self::Only13),
            _ if words.is_empty() => Ok(Self::Both),
            _ => Err("give TLSv1.2, TLSv1.3 or both"),
        }
    }
}

impl fmt::Display for TlsProtocols {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Both => "TLSv1.2 TLSv1.3",
            Self::Only12 => "TLSv1.2",
            Self::Only13 => "TLSv1.3",
        })
    }
}

impl Config {
    /// Whether the link to a followed Redis uses TLS.
    pub(super) fn tls_replication(&self) -> bool {
        self.parameter("tls-replication").and_then(|text| super::options::parse_yes_no(text).ok()).unwrap_or(self.tls)
    }

    /// All certificate and key files that are set, and `tls-ca-cert-dir`.
    pub fn tls_files(&self) -> impl Iterator<Item = &PathBuf> {
        let client = [&self.tls_client_cert_file, &self.tls_client_key_file];
        [&self.tls_cert_file, &self.tls_key_file, &self.tls_ca_cert_file, &self.tls_ca_cert_dir]
            .into_iter()
            .chain(client)
            .flatten()
    }

    /// The file and the directory of authorities, as far as they are set.
    pub fn tls_authorities(&self) -> impl Iterator<Item = &Path> {
        self.tls_ca_cert_file.iter().chain(&self.tls_ca_cert_dir).map(PathBuf::as_path)
    }

    /// Turns Redis's `--port 0 --tls-port N` into `--tls yes --port N`.
    pub(super) fn settle_tls_port(&mut self, is_port_given: bool) {
        if self.tls_port != 0 {
            self.tls = true;
            if self.port == 0 || !is_port_given {
                self.port = self.tls_port;
            }
        }
    }

    pub(super) fn check_tls(&self) -> Result<(), &'static str> {
        if !self.tls {
            Ok(())
        } else if self.tls_port != 0 && self.tls_port != self.port {
            Err("tls-port: a node has one client port, with or without TLS; set port to 0, and use unixsocket for \
                 local clients without TLS")
        } else if self.tls_cert_file.is_none() || self.tls_key_file.is_none() {
            Err("tls: give tls-cert-file and tls-key-file")
        } else if self.tls_client_cert_file.is_some() != self.tls_client_key_file.is_some() {
            Err("tls: give both tls-client-cert-file and tls-client-key-file, or neither")
        } else if self.tls_authorities().next().is_none() && self.tls_auth_clients == TlsAuthClients::Yes {
            Err("tls-auth-clients: give tls-ca-cert-file to verify clients with, or set this to no")
        } else if self.tls_authorities().next().is_none() && self.names_peers() {
            Err("tls: give tls-ca-cert-file, with which the nodes verify each other")
        } else {
            Ok(())
        }
    }
}

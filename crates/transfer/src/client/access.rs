//! How an operator command reaches a node: the user, the password and TLS.
//!
//! What the flags leave out comes from the variables that configure a node, so that the commands need no flags in a
//! node's own container.

use std::path::PathBuf;

use clap::Args;
use kvorum_config::tls::{Connector, IdentityFiles, TlsError};
use kvorum_config::{Config, ConfigError, Secret, stray_in_password, without_strays};
use kvorum_control::files::{read_password, settings_from_variables};

const HEADING: &str = "Connection";

/// What a connection to any node of a cluster needs. The default is no password and no TLS.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// `None` is the default user.
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// Tried if `password` is refused. A member keeps its password when its file gains stray characters.
    pub password_without_strays: Option<Secret>,
    pub tls: Connector,
}

// Flatten this into every command that connects to a node. A doc comment here would become the command's help text.
#[derive(Debug, Clone, Default, Args)]
pub struct AccessFlags {
    /// ACL user to log in as.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// The password [default: KVORUM_REQUIREPASS].
    #[arg(long, help_heading = HEADING)]
    password: Option<Secret>,
    /// Read the password from this file [default: KVORUM_REQUIREPASS_FILE].
    #[arg(long, value_name = "FILE", conflicts_with = "password", help_heading = HEADING)]
    password_file: Option<PathBuf>,
    /// Connect with TLS; implied by --cacert and --cert [default: KVORUM_TLS].
    #[arg(long, help_heading = HEADING)]
    tls: bool,
    /// Authorities that sign the nodes' certificates [default: KVORUM_TLS_CA_CERT_FILE, else the system's].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    cacert: Option<PathBuf>,
    /// Client certificate to present [default: KVORUM_TLS_CERT_FILE].
    #[arg(long, value_name = "FILE", requires = "key", help_heading = HEADING)]
    cert: Option<PathBuf>,
    /// Private key of the client certificate [default: KVORUM_TLS_KEY_FILE].
    #[arg(long, value_name = "FILE", requires = "cert", help_heading = HEADING)]
    key: Option<PathBuf>,
    /// Accept any certificate that --cacert has signed, whichever host it names.
    #[arg(long, help_heading = HEADING)]
    no_verify_host: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Settings(#[from] ConfigError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl AccessFlags {
    /// Completes the flags from the KVORUM_ variables, and reads the files.
    pub fn resolve(&self) -> Result<Access, AccessError> {
        let has_password = self.password.is_some() || self.password_file.is_some();
        let is_needed =
            |name: &str| name.starts_with("KVORUM_TLS") || (!has_password && name.starts_with("KVORUM_REQUIREPASS"));
        self.resolve_with(&settings_from_variables(is_needed)?)
    }

    /// Completes the flags from a node's settings, and reads the files.
    pub fn resolve_with(&self, node: &Config) -> Result<Access, AccessError> {
        let from_file = self.password_file.as_deref().map(read_password).transpose()?;
        let file =
            self.password_file.as_deref().or(node.requirepass_file.as_deref()).filter(|_| self.password.is_none());
        let password = self.password.clone().or(from_file).unwrap_or_else(|| node.requirepass.clone());
        let stray = file.and_then(|path| stray_in_password(path, &password));
        if let Some(stray) = &stray {
            eprintln!("warning: {stray}; it is tried as it is, and then without such characters");
        }
        Ok(Access {
            user: self.user.clone(),
            password_without_strays: stray.map(|_| without_strays(&password)),
            password: Some(password).filter(|password| !password.0.is_empty()),
            tls: self.connector(node)?,
        })
    }

    fn connector(&self, node: &Config) -> Result<Connector, TlsError> {
        if !(self.tls || node.tls || self.cacert.is_some() || self.cert.is_some()) {
            return Ok(Connector::default());
        }
        let authorities = self.cacert.as_deref().or(node.tls_authorities().next()).or(node.tls_cert_file.as_deref());
        let given =
            self.cert.clone().zip(self.key.clone()).map(|(certificate, key)| IdentityFiles { certificate, key });
        // The node may not demand a certificate, so its own is left out if it is unreadable or only fit for a server.
        let is_usable = |own: &IdentityFiles| authorities.is_some_and(|path| Connector::can_present(own, path));
        let identity = given.or_else(|| IdentityFiles::of_client(node).filter(is_usable));
        Connector::new(authorities, identity.as_ref(), node.tls_verify_host && !self.no_verify_host)
    }
}

//! TLS for the client, peer and HTTP ports, and for the operator commands. The cryptography is rustls's.
//!
//! * [`Tls`] is a node's handle. It accepts and makes connections, and reloads the certificates.
//! * [`Connector`] makes blocking connections for the command line.
//!
//! Both default to TLS being off, and then pass TCP streams through unchanged. `trust.rs` decides which certificates
//! are accepted, and `docs/operate/tls.md` is the operator's guide.
//!
//! The client and HTTP ports run up to 1024 handshakes at once, of 10 s each, and further callers wait. The peer port
//! runs 64, of 2 s each with the greeting, and disconnects further callers. A certificate or key file may have 4 MB,
//! and a directory 1024 authorities. Missing intermediate certificates are taken from the authorities.

mod blocking;
mod certificate;
mod credentials;
mod error;
mod files;
mod handle;
mod socket;
mod stream;
mod trust;

pub use blocking::{BlockingStream, Connector};
pub use credentials::Expiry;
pub use error::TlsError;
pub use files::IdentityFiles;
pub use handle::Tls;
pub use socket::TlsSocket;
pub use stream::Stream;

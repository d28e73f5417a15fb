//! Listening on a Unix socket, and the life of its file.
//!
//! § Only two files are ever deleted: a socket on which nobody listens, and the socket that this process has created.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use socket2::{Domain, SockAddr, Socket, Type};

static HAS_LISTENED: AtomicBool = AtomicBool::new(false);

/// Removes a socket's file when it is dropped. Drop it before the listener: while the socket is open, no other file can
/// get its inode.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    identity: (u64, u64),
}

/// A non-blocking listener. With a `mode` of 0, the umask decides on the file's permissions.
pub fn listen_unix(path: &Path, mode: u32, backlog: i32) -> io::Result<(SocketFile, UnixListener)> {
    let (file, socket) = bind(path, mode)?;
    socket.listen(backlog)?;
    HAS_LISTENED.store(true, Relaxed);
    Ok((file, socket.into()))
}

/// Whether [`listen_unix`] would succeed. No client can connect meanwhile.
pub fn check_listen_unix(path: &Path, mode: u32) -> io::Result<()> {
    bind(path, mode).map(drop)
}

/// Whether this process may have clients on a Unix socket, whose buffers `kernel_memory.rs` must allow for.
pub(super) fn has_listened_on_unix_socket() -> bool {
    HAS_LISTENED.load(Relaxed)
}

fn bind(path: &Path, mode: u32) -> io::Result<(SocketFile, Socket)> {
    let bind = || {
        let address = SockAddr::unix(path)?;
        remove_stale(path, &address)?;
        let socket = new_socket()?;
        socket.bind(&address)?;
        let file = SocketFile { path: path.to_owned(), identity: identity(&fs::symlink_metadata(path)?) };
        // § Before `listen`, so that nobody connects under wider permissions.
        if mode != 0 {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        Ok((file, socket))
    };
    bind().map_err(|error: io::Error| {
        io::Error::new(error.kind(), format!("cannot listen on {} (unixsocket): {error}", path.display()))
    })
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|found| identity(&found) == self.identity) {
            // A file that stays is stale, and the next start removes it.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

fn new_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Removes the socket that a crashed server has left.
fn remove_stale(path: &Path, address: &SockAddr) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(found) if found.file_type().is_socket() => (),
        Ok(_) => return Err(io::Error::new(ErrorKind::AlreadyExists, "the file exists and is not a socket")),
    }
    match new_socket()?.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        // WouldBlock means that the server's backlog is full.
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        Ok(()) | Err(_) => Err(io::Error::new(ErrorKind::AddrInUse, "another server is listening on it")),
    }
}

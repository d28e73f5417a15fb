//! A connection to the client port of the other cluster, with TLS and a login.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_config::tls::{Connector, IdentityFiles, Stream};
use kvorum_config::{Config, SourceUrl};
use kvorum_raft::blocking;
use kvorum_topology::{Address, Login};
use tokio::net::TcpStream;

use super::error::{LinkError, OrderError};
use crate::plane::ANSWER_BYTES_MAX;
use crate::resp_client::{RespClient, in_time};

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long a call waits for the next bytes of its reply. Longer than the source waits for one of its own nodes
/// (`WAIT_MAX` in `plane/supply/relay.rs`).
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Creates a [`Line`], which connects at its first call. The simulation supplies its own implementation.
pub type Dial = Arc<dyn Fn(&Login, &Address) -> Box<dyn Line> + Send + Sync>;

/// A connection to one address of the other cluster.
pub trait Line: Send + Sync {
    /// Sends `STANDBY CALL request` and returns the reply. A line whose call has failed or was dropped is not used
    /// again.
    fn call(&mut self, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, LinkError>>;
}

struct TcpLine {
    config: Arc<Config>,
    login: Login,
    address: Address,
    client: Option<RespClient>,
}

pub fn dial_by_tcp(config: &Config) -> Dial {
    let config = Arc::new(config.clone());
    Arc::new(move |login, address| {
        Box::new(TcpLine { config: config.clone(), login: login.clone(), address: address.clone(), client: None })
    })
}

pub fn parse_login(url: &str) -> Result<Login, OrderError> {
    let (SourceUrl { has_tls, user, password, .. }, hosts) = SourceUrl::parse_cluster(url).ok_or(OrderError::Url)?;
    let addresses = hosts.into_iter().map(|one| Address { host: one.host, port: one.port }).collect();
    Ok(Login { addresses, user, password: password.map(|password| password.0), has_tls })
}

impl Line for TcpLine {
    fn call(&mut self, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, LinkError>> {
        Box::pin(async move {
            let reply = self.exchange(&request).await;
            let address = self.address.to_string();
            Err(match reply {
                Ok(Ok(answer)) => return Ok(answer),
                Err(error) => LinkError::Unreachable { address, reason: error.to_string() },
                Ok(Err(message)) if message.starts_with("ERR unknown command") => LinkError::NotKvorum(address),
                Ok(Err(message)) => match message.split_once(' ') {
                    Some(("NOAUTH" | "WRONGPASS" | "NOPERM", _)) => LinkError::Login { address, message },
                    Some(("ERR", text)) => LinkError::Refused { address, message: text.to_owned() },
                    _ => LinkError::Refused { address, message },
                },
            })
        })
    }
}

impl TcpLine {
    /// Connects and logs in if necessary, then sends the request. The inner `Err` is the text of an error reply.
    async fn exchange(&mut self, request: &[u8]) -> io::Result<Result<Vec<u8>, String>> {
        if self.client.is_none() {
            let stream = in_time(CONNECT_WAIT_MAX, Box::pin(self.connect())).await?;
            let mut client = RespClient::new(stream, ANSWER_BYTES_MAX, SILENCE_MAX);
            let Login { user, password, .. } = &self.login;
            let words = ["AUTH", user.as_deref().unwrap_or("default"), password.as_deref().unwrap_or("")];
            if (user.is_some() || password.is_some())
                && let refusal @ Err(_) = client.request(&words.map(str::as_bytes)).await?
            {
                return Ok(refusal);
            }
            self.client = Some(client);
        }
        self.client.as_mut().expect("it was just connected").request(&[b"STANDBY", b"CALL", request]).await
    }

    /// Opens the connection. TLS uses this node's certificate authorities and client certificate, whose files are read
    /// again for each connection.
    async fn connect(&self) -> io::Result<Stream> {
        let config = self.config.clone();
        let Address { host, port } = &self.address;
        let read_files = move || {
            Connector::new(
                config.tls_authorities().next(),
                IdentityFiles::of_client(&config).as_ref(),
                config.tls_verify_host,
            )
        };
        let connector = if self.login.has_tls {
            blocking(read_files).await?.map_err(io::Error::other)?
        } else {
            Connector::default()
        };
        let socket = TcpStream::connect((host.as_str(), *port)).await?;
        socket.set_nodelay(true)?;
        connector.secure_without_blocking(host, socket).await
    }
}

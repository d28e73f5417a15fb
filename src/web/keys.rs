//! GET, PUT and DELETE on `/api/v1/keys/KEY`.
//!
//! Each request is sent over a client connection as AUTH, SELECT and then GET, SET or DEL. Nothing here decides who may
//! touch a key or which node holds it. An HTTP connection keeps its client connection for its next request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::CONTENT_LENGTH;
use hyper::{Request, StatusCode};
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_server::{GatewayConnection, GatewayError, GatewayPeer, Shared};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::error::ApiError;
use super::key_client::{Answer, ClientState, KeyClient, PIECE_BYTES_MAX, SpareClient};
use super::key_request::{Action, Credentials, KeyRequest};
use super::origin;
use crate::web::http::{HTTP_CONNECTIONS_MAX, HttpResponse, http_response};

/// § Requests that wait for a leader must leave connections free for the health probes.
const REQUESTS_AT_ONCE: usize = HTTP_CONNECTIONS_MAX - 8;
/// A body of unknown length has to be buffered, because RESP sends the length first.
const CHUNKED_BYTES_MAX: usize = 1 << 20;
const BODY_SILENCE_MAX: Duration = Duration::from_secs(10);
/// § No browser renders this type, so a stored value cannot become a page.
const VALUE_TYPE: &str = "application/octet-stream";

pub struct Keys {
    places: Semaphore,
    runtimes: Vec<Handle>,
    next_runtime: AtomicUsize,
}

impl Keys {
    pub fn new(runtimes: Vec<Handle>) -> Self {
        Self { places: Semaphore::new(REQUESTS_AT_ONCE), runtimes, next_runtime: AtomicUsize::new(0) }
    }

    pub async fn respond(
        &self,
        request: Request<Incoming>,
        peer: GatewayPeer,
        shared: &Arc<Shared>,
    ) -> Result<HttpResponse, ApiError> {
        if !shared.config.http_keys.is_yes() {
            return Err(ApiError::Forbidden("start the node with --http-keys yes to serve keys over HTTP".to_owned()));
        }
        if *shared.stop_requested.borrow() {
            return Err(ApiError::Unavailable("the node is stopping".to_owned()));
        }
        let (head, body) = request.into_parts();
        origin::check(&head.headers, &shared.access())?;
        let request = KeyRequest::parse(&head)?;
        let _place = self.places.try_acquire().map_err(|_| {
            NodeMetrics::limit_reached("http_key_requests").increment(1);
            ApiError::Unavailable(format!("{REQUESTS_AT_ONCE} requests for keys are under way already"))
        })?;
        // § AUTH and SELECT are awaited. A command pipelined behind a failed one would run as the wrong user or in
        // database 0.
        let spare = head.extensions.get::<SpareClient>().cloned().unwrap_or_default();
        let state = ClientState { has_login: request.credentials.is_some(), has_selected: request.database.is_some() };
        let mut client = self.log_in(request.credentials.as_ref(), spare.take(state), peer, shared).await?;
        if let Some(database) = request.database {
            client.call(&[b"SELECT", database.as_bytes()]).await?;
        }
        let answer = match request.action {
            Action::Get => client.call(&[b"GET", &request.key]).await?,
            Action::Put => put(&mut client, &request, body, shared).await?,
            Action::Delete => {
                client.begin(2, &[b"DEL", &request.key]).await?;
                client.finish_write().await?
            }
        };
        let response = match answer {
            Answer::Done => Ok(http_response(StatusCode::NO_CONTENT, VALUE_TYPE, "")),
            Answer::Nothing if request.action == Action::Put => Err(ApiError::ConditionFailed),
            Answer::Nothing => Err(ApiError::NoSuchKey),
            Answer::Value(length @ ..=PIECE_BYTES_MAX) => {
                let mut response = http_response(StatusCode::OK, VALUE_TYPE, client.read_value(length).await?);
                response.headers_mut().insert(CONTENT_LENGTH, length.into());
                Ok(response)
            }
            Answer::Value(length) => {
                let mut response = http_response(StatusCode::OK, VALUE_TYPE, "").map(|_| client.into_body(length));
                response.headers_mut().insert(CONTENT_LENGTH, length.into());
                return Ok(response);
            }
        };
        spare.keep(client, state);
        response
    }

    /// A connection of the user with these credentials. Without any it is the default user's, if that has no password.
    /// § A `spare` connection passes the same checks as a new one, since the users may have changed meanwhile.
    pub async fn log_in(
        &self,
        credentials: Option<&Credentials>,
        spare: Option<KeyClient>,
        peer: GatewayPeer,
        shared: &Arc<Shared>,
    ) -> Result<KeyClient, ApiError> {
        // The server would refuse the command too, but only after the body has been read.
        if credentials.is_none() && shared.access().has_password() {
            return Err(ApiError::Unauthorized);
        }
        let mut client = match spare.filter(|_| GatewayConnection::admits(shared, peer)) {
            Some(client) => client,
            None => self.open(peer, shared)?,
        };
        if let Some(credentials) = credentials {
            client.call(&[b"AUTH", &credentials.user, &credentials.password]).await?;
        }
        Ok(client)
    }

    fn open(&self, peer: GatewayPeer, shared: &Arc<Shared>) -> Result<KeyClient, ApiError> {
        let runtime = &self.runtimes[self.next_runtime.fetch_add(1, Ordering::Relaxed) % self.runtimes.len()];
        GatewayConnection::open(shared.clone(), peer, runtime).map(KeyClient::new).map_err(|error| match error {
            GatewayError::Protected => ApiError::Forbidden(error.to_string()),
            GatewayError::MaxClients | GatewayError::Socket(_) => ApiError::Unavailable(error.to_string()),
        })
    }
}

/// § A body that breaks off leaves SET incomplete, so part of a value is never stored.
async fn put(
    client: &mut KeyClient,
    request: &KeyRequest<'_>,
    mut body: Incoming,
    shared: &Shared,
) -> Result<Answer, ApiError> {
    client.begin(3 + request.options.len(), &[b"SET", &request.key]).await?;
    if let Some(length) = body.size_hint().exact() {
        check_length(length, shared)?;
        client.send(format!("${length}\r\n").as_bytes()).await?;
        while let Some(piece) = next_piece(&mut body).await? {
            client.send(&piece).await?;
        }
        client.send(b"\r\n").await?;
    } else {
        let mut value = Vec::new();
        while let Some(piece) = next_piece(&mut body).await? {
            if value.len() + piece.len() > CHUNKED_BYTES_MAX {
                return Err(ApiError::LengthRequired(CHUNKED_BYTES_MAX));
            }
            value.extend_from_slice(&piece);
        }
        client.send_word(&value).await?;
    }
    for option in &request.options {
        client.send_word(option.as_bytes()).await?;
    }
    client.finish_write().await
}

/// The server enforces these limits by closing the connection. Checking first gives a clear error before the upload.
fn check_length(length: u64, shared: &Shared) -> Result<(), ApiError> {
    let tunables = shared.parameters.tunables();
    let bytes_max = tunables.proto_max_bulk_len.min(tunables.client_query_buffer_limit) as u64;
    if length > bytes_max { Err(ApiError::TooLarge(bytes_max)) } else { Ok(()) }
}

async fn next_piece(body: &mut Incoming) -> Result<Option<Bytes>, ApiError> {
    match tokio::time::timeout(BODY_SILENCE_MAX, body.frame()).await {
        Ok(None) => Ok(None),
        Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
        Ok(Some(Err(_))) | Err(_) => Err(ApiError::BadRequest("the body did not arrive whole".to_owned())),
    }
}

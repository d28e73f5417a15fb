//! Which path of the HTTP port leads where.

use std::sync::{Arc, OnceLock, Weak};

use hyper::body::Incoming;
use hyper::header::ACCEPT;
use hyper::{Method, Request, StatusCode};
use kvorum_server::{GatewayPeer, Shared};
use tokio::runtime::Handle;

use super::assets;
use super::error::ApiError;
use super::key_request::KEYS_PATH;
use super::keys::Keys;
use super::node_pages::node_readiness;
use super::reports::Reports;
use super::top_keys::{Table, TopKeys};
use crate::web::http::{HttpResponse, http_response};
use crate::web::http_pages::{Health, HttpPages};

pub struct Routes {
    pages: HttpPages,
    /// Set once the node serves clients.
    node: Arc<OnceLock<Weak<Shared>>>,
    reports: Reports,
    keys: Keys,
    top_keys: TopKeys,
}

impl Routes {
    /// Commands for keys run on `runtimes`.
    pub fn new(pages: HttpPages, node: Arc<OnceLock<Weak<Shared>>>, runtimes: Vec<Handle>) -> Self {
        Self { pages, node, reports: Reports::default(), keys: Keys::new(runtimes), top_keys: TopKeys::new() }
    }

    pub async fn respond(self: Arc<Self>, request: Request<Incoming>, peer: GatewayPeer) -> HttpResponse {
        match request.uri().path() {
            path if path.starts_with("/api/") => self.api(request, peer).await.unwrap_or_else(ApiError::into_response),
            _ if !is_read(&request) => self.pages.respond(&request).await,
            "/readyz" => probe_response(self.readiness().await),
            "/readyz/node" => probe_response(self.shared().and_then(|shared| node_readiness(&shared))),
            "/" if wants_text(&request) => self.pages.respond(&request).await,
            path => match assets::find(path) {
                Some(file) => file,
                None => self.pages.respond(&request).await,
            },
        }
    }

    async fn api(&self, request: Request<Incoming>, peer: GatewayPeer) -> Result<HttpResponse, ApiError> {
        let shared = self.shared().map_err(ApiError::Unavailable)?;
        if request.uri().path().starts_with(KEYS_PATH) {
            return self.keys.respond(request, peer, &shared).await;
        }
        if let Some(table) = Table::at(request.uri().path()) {
            let (head, _) = request.into_parts();
            return Ok(self.top_keys.respond(table, (&head, peer), &self.keys, &shared).await);
        }
        if !is_read(&request) {
            return Err(ApiError::Method("GET, HEAD"));
        }
        let report = self.reports.get(request.uri().path(), shared).await.ok_or(ApiError::NoSuchRoute)?;
        Ok(http_response(StatusCode::OK, "application/json", report))
    }

    async fn readiness(&self) -> Result<(), String> {
        let Health { ready, reason } = self.pages.health.borrow().clone();
        if !ready {
            return Err(reason);
        }
        self.shared()?.local.control.settings.check_source_loaded().await.map_err(String::from)
    }

    /// The error says what the node is waiting for.
    fn shared(&self) -> Result<Arc<Shared>, String> {
        self.node.get().and_then(Weak::upgrade).ok_or_else(|| self.pages.health.borrow().reason.clone())
    }
}

fn probe_response(outcome: Result<(), String>) -> HttpResponse {
    let (status, text) = match outcome {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    };
    http_response(status, "text/plain; charset=utf-8", text)
}

fn is_read(request: &Request<Incoming>) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD)
}

/// Programs such as curl get the status as a text table, which needs no script.
fn wants_text(request: &Request<Incoming>) -> bool {
    let accepted = request.headers().get(ACCEPT).and_then(|types| types.to_str().ok()).unwrap_or_default();
    !accepted.contains("text/html") || request.uri().query() == Some("text")
}

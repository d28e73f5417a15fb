//! The status page's tables of keys, prefixes and slow commands, which a POST asks for.
//!
//! § Unlike the other reports these hold key names. The visitor logs in as an ordinary client does, needs the commands
//! that give the same information, and sees only keys that its user may read. Slow commands are shown whole to a user
//! with `SLOWLOG GET`, as that command shows them. Nothing is cached between visitors.

use std::sync::Arc;

use hyper::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use kvorum_command::acl::{DEFAULT_USER, Permissions};
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_server::{
    Diagnostics, GatewayPeer, PREFIX_COMMANDS, Shared, check_reader, hottest_keys, key_prefixes, largest_keys,
    shown_text, slow_commands, spread_refusals,
};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::error::ApiError;
use super::key_request::Credentials;
use super::keys::Keys;
use super::origin::{self, OWN_PAGE};
use crate::web::http::{HttpResponse, http_response};

/// § Each takes seconds. With the requests for keys, they must leave connections free for the health probes.
const SURVEYS_AT_ONCE: usize = 6;

#[derive(Debug, Clone, Copy)]
pub enum Table {
    Hottest,
    Largest,
    Refused,
    Prefixes,
    Slow,
}

pub struct TopKeys {
    places: Semaphore,
}

impl Table {
    pub fn at(path: &str) -> Option<Self> {
        match path {
            "/api/v1/hottest-keys" => Some(Self::Hottest),
            "/api/v1/largest-keys" => Some(Self::Largest),
            "/api/v1/refused-keys" => Some(Self::Refused),
            "/api/v1/prefixes" => Some(Self::Prefixes),
            "/api/v1/slow-commands" => Some(Self::Slow),
            _ => None,
        }
    }

    fn needed_commands(self) -> &'static [&'static str] {
        match self {
            Self::Hottest => &["hotkeys|start", "hotkeys|get"],
            Self::Largest => &["scan", "memory|usage"],
            Self::Refused => &["scan"],
            Self::Prefixes => PREFIX_COMMANDS,
            Self::Slow => &["slowlog|get"],
        }
    }
}

impl TopKeys {
    pub fn new() -> Self {
        Self { places: Semaphore::new(SURVEYS_AT_ONCE) }
    }

    pub async fn respond(
        &self,
        table: Table,
        (head, peer): (&Parts, GatewayPeer),
        keys: &Keys,
        shared: &Arc<Shared>,
    ) -> HttpResponse {
        let mut response = match self.survey(table, (head, peer), keys, shared).await {
            Ok(report) => http_response(StatusCode::OK, "application/json", format!("{report}\n")),
            Err(error) => error.into_response(),
        };
        // The page has its own form. With this header the browser would open a dialog too, and keep the password.
        if head.headers.contains_key(OWN_PAGE) {
            response.headers_mut().remove(WWW_AUTHENTICATE);
        }
        response
    }

    async fn survey(
        &self,
        table: Table,
        (head, peer): (&Parts, GatewayPeer),
        keys: &Keys,
        shared: &Arc<Shared>,
    ) -> Result<Value, ApiError> {
        if head.method != Method::POST {
            return Err(ApiError::Method("POST"));
        }
        if head.uri.query().is_some() {
            return Err(ApiError::BadRequest("this path takes no parameters".to_owned()));
        }
        origin::check_own_page(&head.headers, &shared.access())?;
        // § Without a password, operators guard the client port with the network, and may open this port more widely.
        let is_same_host = peer.remote.ip().to_canonical().is_loopback() || peer.remote.ip() == peer.local.ip();
        if !(shared.access().has_password() || is_same_host || shared.config.http_keys.is_yes()) {
            let advice = "a node without a password shows keys to other hosts only with --http-keys yes";
            return Err(ApiError::Forbidden(advice.to_owned()));
        }
        let credentials =
            head.headers.get(AUTHORIZATION).map(|header| Credentials::parse(header).ok_or(ApiError::Unauthorized));
        let credentials = credentials.transpose()?;
        keys.log_in(credentials.as_ref(), None, peer, shared).await?;
        let user = credentials.as_ref().map_or(DEFAULT_USER, |credentials| &credentials.user);
        let permissions = shared.users.get(user).ok_or(ApiError::Unauthorized)?.permissions.clone();
        check_reader(table.needed_commands(), &permissions, &shared.local).map_err(ApiError::Forbidden)?;
        let _place = self.places.try_acquire().map_err(|_| {
            NodeMetrics::limit_reached("http_key_surveys").increment(1);
            ApiError::Unavailable(format!("{SURVEYS_AT_ONCE} tables of keys are being made already; try again"))
        })?;
        Ok(match table {
            Table::Hottest => hottest(&permissions, &shared.diagnostics()).await,
            Table::Largest => largest(&permissions, &shared.diagnostics()).await,
            Table::Refused => json!(spread_refusals(&permissions, &shared.diagnostics()).await),
            Table::Prefixes => json!(key_prefixes(&permissions, &shared.diagnostics()).await),
            Table::Slow => slow(&shared.diagnostics()).await,
        })
    }
}

async fn hottest(permissions: &Permissions, diagnostics: &Diagnostics<'_>) -> Value {
    let found = hottest_keys(permissions, diagnostics).await;
    let keys = found.keys.iter().map(|(name, load)| {
        json!({
            "key": shown_text(name.start()),
            "key_bytes_omitted": name.cut_bytes(),
            "requests_per_second": load.requests as f64 / 1000.0,
            "net_bytes_per_second": load.net_bytes / 1000,
        })
    });
    json!({ "keys": keys.collect::<Value>(), "nodes_not_covered": found.nodes_not_covered })
}

async fn largest(permissions: &Permissions, diagnostics: &Diagnostics<'_>) -> Value {
    let found = largest_keys(permissions, diagnostics).await;
    let keys = found.keys.iter().map(|key| {
        json!({
            "key": shown_text(key.name.start()),
            "key_bytes_omitted": key.name.cut_bytes(),
            "database": key.database,
            "type": key.value_type,
            "memory_bytes": key.bytes,
        })
    });
    json!({
        "keys": keys.collect::<Value>(),
        "keys_scanned": found.coverage.scanned_count,
        "keys_skipped": found.coverage.skipped_count,
        "groups_not_covered": found.coverage.missing_groups(diagnostics.local),
    })
}

async fn slow(diagnostics: &Diagnostics<'_>) -> Value {
    let found = slow_commands(diagnostics).await;
    let commands = found.entries.iter().map(|(node, entry)| {
        json!({
            "time_ms": entry.at.as_ms(),
            "duration_us": entry.usec,
            "arguments": entry.args.iter().map(|word| shown_text(word)).collect::<Value>(),
            "client_address": entry.addr.to_string(),
            "client_name": shown_text(&entry.name),
            "node": node,
        })
    });
    json!({ "commands": commands.collect::<Value>(), "nodes_not_covered": found.nodes_not_covered })
}

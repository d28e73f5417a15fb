//! POST on `/api/v1/hottest-keys`, `largest-keys` and `refused-keys`: the status page's tables of keys.
//!
//! § Unlike the other reports these hold key names. The visitor logs in as an ordinary client does, needs the commands
//! that give the same information, and sees only keys that its user may read. Nothing is cached between visitors.

use std::fmt::Write as _;
use std::sync::Arc;

use hyper::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use kvorum_command::acl::{DEFAULT_USER, Permissions};
use kvorum_protocol::OwnedArgs;
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_server::{Diagnostics, GatewayPeer, KeyName, Shared, hottest_keys, largest_keys, spread_refusals};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::error::ApiError;
use super::key_request::Credentials;
use super::keys::Keys;
use super::origin::{self, OWN_PAGE};
use crate::web::http::{HttpResponse, http_response};

/// § Each takes seconds. With the requests for keys, they must leave connections free for the health probes.
const SURVEYS_AT_ONCE: usize = 4;

#[derive(Debug, Clone, Copy)]
pub enum Table {
    Hottest,
    Largest,
    Refused,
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
            _ => None,
        }
    }

    fn needed_commands(self) -> &'static [&'static str] {
        match self {
            Self::Hottest => &["hotkeys|start", "hotkeys|get"],
            Self::Largest => &["scan", "memory|usage"],
            Self::Refused => &["scan"],
        }
    }

    fn check(self, permissions: &Permissions, shared: &Shared) -> Result<(), ApiError> {
        for name in self.needed_commands() {
            let Some(row) = shared.local.command_names.lookup_full(name.as_bytes()) else {
                return Err(ApiError::Forbidden(format!(
                    "rename-command has taken away {name}, which this table needs"
                )));
            };
            if !permissions.allows_command(row, &OwnedArgs::from_words(&name.split('|').collect::<Vec<_>>()).args()) {
                let rules = self.needed_commands().join(" +");
                return Err(ApiError::Forbidden(format!("this table needs a user with the ACL rules +{rules}")));
            }
        }
        Ok(())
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
        table.check(&permissions, shared)?;
        let _place = self.places.try_acquire().map_err(|_| {
            NodeMetrics::limit_reached("http_key_surveys").increment(1);
            ApiError::Unavailable(format!("{SURVEYS_AT_ONCE} tables of keys are being made already; try again"))
        })?;
        Ok(match table {
            Table::Hottest => hottest(&permissions, &shared.diagnostics()).await,
            Table::Largest => largest(&permissions, &shared.diagnostics()).await,
            Table::Refused => json!(spread_refusals(&permissions, &shared.diagnostics()).await),
        })
    }
}

async fn hottest(permissions: &Permissions, diagnostics: &Diagnostics<'_>) -> Value {
    let found = hottest_keys(permissions, diagnostics).await;
    let keys = found.keys.iter().map(|(name, load)| {
        json!({
            "key": text_of(name),
            "key_bytes_omitted": name.cut_bytes(),
            "requests_per_second": load.requests as f64 / 1000.0,
            "net_bytes_per_second": load.net_bytes / 1000,
        })
    });
    json!({ "keys": keys.collect::<Value>(), "nodes_not_covered": found.nodes_not_covered })
}

async fn largest(permissions: &Permissions, diagnostics: &Diagnostics<'_>) -> Value {
    let (found, missing) = largest_keys(permissions, diagnostics).await;
    let keys = found.keys.iter().map(|key| {
        json!({
            "key": text_of(&key.name),
            "key_bytes_omitted": key.name.cut_bytes(),
            "database": key.database,
            "type": key.value_type,
            "memory_bytes": key.bytes,
        })
    });
    json!({
        "keys": keys.collect::<Value>(),
        "keys_scanned": found.scanned_count,
        "keys_skipped": found.skipped_count,
        "groups_not_covered": missing.iter().map(|group| group.0).collect::<Value>(),
    })
}

/// § Backslashes, bytes that are not UTF-8, and characters that are invisible or turn text around are escaped, so a
/// name cannot pass for another one or disturb what is shown beside it.
fn text_of(name: &KeyName) -> String {
    let mut text = String::new();
    for chunk in name.start().utf8_chunks() {
        text += &chunk.valid().escape_debug().to_string().replace("\\\"", "\"").replace("\\'", "'");
        write!(text, "{}", chunk.invalid().escape_ascii()).expect("writing into a String cannot fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_shown_as_it_is_unless_it_could_mislead() {
        for (name, expected) in [
            ("<b>\"größe\" 'キー'".as_bytes(), "<b>\"größe\" 'キー'"),
            (b"a\xff\0\n\\xff\\\"", r#"a\xff\0\n\\xff\\""#),
            ("a\u{202e}b\u{200b}".as_bytes(), r"a\u{202e}b\u{200b}"),
        ] {
            assert_eq!(text_of(&KeyName::new(name)), expected);
        }
    }
}

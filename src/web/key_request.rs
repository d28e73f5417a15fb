//! Parses the head of a request for a key. An unknown parameter is an error: a misspelled TTL must not store a key for
//! ever.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use percent_encoding::percent_decode_str;

use super::error::ApiError;

pub const KEYS_PATH: &str = "/api/v1/keys/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Get,
    Put,
    Delete,
}

pub struct KeyRequest<'a> {
    pub action: Action,
    pub key: Vec<u8>,
    pub credentials: Option<Credentials>,
    pub database: Option<&'a str>,
    /// The words of SET that follow the value. SET itself checks the numbers.
    pub options: Vec<&'a str>,
}

pub struct Credentials {
    pub user: Vec<u8>,
    pub password: Vec<u8>,
}

impl<'a> KeyRequest<'a> {
    pub fn parse(head: &'a Parts) -> Result<Self, ApiError> {
        let action = match head.method {
            Method::GET | Method::HEAD => Action::Get,
            Method::PUT => Action::Put,
            Method::DELETE => Action::Delete,
            _ => return Err(ApiError::Method("GET, HEAD, PUT, DELETE")),
        };
        let key = decode_key(head.uri.path().strip_prefix(KEYS_PATH).unwrap_or_default())?;
        let mut database = None;
        let mut options = Vec::new();
        for parameter in head.uri.query().unwrap_or_default().split_terminator('&') {
            let takes_ttl = action == Action::Put && options.is_empty();
            match parameter.split_once('=') {
                Some(("db", number)) if database.is_none() => database = Some(number),
                Some(("ttl", seconds)) if takes_ttl => options.extend(["EX", seconds]),
                Some(("ttl_ms", ms)) if takes_ttl => options.extend(["PX", ms]),
                _ => {
                    return Err(bad("the parameters are db=N and, for PUT, either ttl=SECONDS or ttl_ms=MILLISECONDS"));
                }
            }
        }
        options.extend(condition(&head.headers, action)?);
        let credentials =
            head.headers.get(AUTHORIZATION).map(|header| Credentials::parse(header).ok_or(ApiError::Unauthorized));
        Ok(Self { action, key, credentials: credentials.transpose()?, database, options })
    }
}

impl Credentials {
    /// An empty user name means the default user, as in a `redis://` URL.
    pub fn parse(header: &HeaderValue) -> Option<Self> {
        let (_, encoded) =
            header.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
        let decoded = STANDARD.decode(encoded.trim()).ok()?;
        let mut parts = decoded.splitn(2, |byte| *byte == b':');
        let user = parts.next().filter(|user| !user.is_empty()).unwrap_or(b"default");
        Some(Self { user: user.to_vec(), password: parts.next()?.to_vec() })
    }
}

fn decode_key(encoded: &str) -> Result<Vec<u8>, ApiError> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if encoded.is_empty() {
        Err(bad("the path names no key"))
    } else if !encoded.split('%').skip(1).all(is_escape) {
        Err(bad("the key is not percent-encoded correctly; write % as %25"))
    } else {
        Ok(percent_decode_str(encoded).collect())
    }
}

fn condition(headers: &HeaderMap, action: Action) -> Result<Option<&'static str>, ApiError> {
    match (headers.get(IF_MATCH), headers.get(IF_NONE_MATCH)) {
        (None, None) => Ok(None),
        (Some(tag), None) if tag == "*" && action == Action::Put => Ok(Some("XX")),
        (None, Some(tag)) if tag == "*" && action == Action::Put => Ok(Some("NX")),
        _ => Err(bad("the only conditions are `If-Match: *` or `If-None-Match: *` on PUT")),
    }
}

fn bad(message: &str) -> ApiError {
    ApiError::BadRequest(message.to_owned())
}

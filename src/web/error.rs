//! The API's errors: a status, and a JSON body with a stable code and a message for people.

use hyper::StatusCode;
use hyper::header::{ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use serde_json::json;

use crate::web::http::{HttpResponse, http_response};

/// § Every variant but `OutcomeUnknown` promises that nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("{0}")]
    BadRequest(String),
    #[error("give a valid user and password with HTTP Basic authentication")]
    Unauthorized,
    #[error("{0}")]
    Forbidden(String),
    #[error("there is no such key")]
    NoSuchKey,
    #[error(
        "below /api/v1/ there are cluster, slots, traffic, events, hottest-keys, largest-keys, refused-keys and keys/KEY"
    )]
    NoSuchRoute,
    #[error("the methods for this path are {0}")]
    Method(&'static str),
    #[error("the key does not hold a string")]
    WrongType,
    #[error("a value of more than {0} bytes needs a Content-Length")]
    LengthRequired(usize),
    #[error("the condition in If-Match or If-None-Match does not hold")]
    ConditionFailed,
    #[error("the value exceeds {0} bytes (proto-max-bulk-len, client-query-buffer-limit)")]
    TooLarge(u64),
    #[error("{0}")]
    Unavailable(String),
    #[error("the write may or may not have happened")]
    OutcomeUnknown,
    #[error("{0}")]
    Full(String),
}

impl ApiError {
    /// The error for a RESP error reply, by the reply's code.
    pub fn of_reply(reply: String) -> Self {
        match reply.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => Self::Unauthorized,
            Some("NOPERM") => Self::Forbidden(reply),
            Some("WRONGTYPE") => Self::WrongType,
            Some("OOM" | "MISCONF") => Self::Full(reply),
            Some("ERR") if reply.starts_with("ERR unknown command") => {
                Self::Forbidden("rename-command has taken away a command that this request needs".to_owned())
            }
            Some("ERR") => Self::BadRequest(reply),
            _ => Self::Unavailable(reply),
        }
    }

    pub fn into_response(self) -> HttpResponse {
        let (status, code, header) = match self {
            Self::BadRequest(_) => (StatusCode::BAD_REQUEST, "bad_request", None),
            Self::Unauthorized => {
                (StatusCode::UNAUTHORIZED, "unauthorized", Some((WWW_AUTHENTICATE, "Basic realm=\"kvorum\"")))
            }
            Self::Forbidden(_) => (StatusCode::FORBIDDEN, "forbidden", None),
            Self::NoSuchKey => (StatusCode::NOT_FOUND, "no_such_key", None),
            Self::NoSuchRoute => (StatusCode::NOT_FOUND, "no_such_route", None),
            Self::Method(allowed) => (StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", Some((ALLOW, allowed))),
            Self::WrongType => (StatusCode::CONFLICT, "wrong_type", None),
            Self::LengthRequired(_) => (StatusCode::LENGTH_REQUIRED, "length_required", None),
            Self::ConditionFailed => (StatusCode::PRECONDITION_FAILED, "condition_failed", None),
            Self::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "too_large", None),
            Self::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable", Some((RETRY_AFTER, "1"))),
            Self::OutcomeUnknown => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", None),
            Self::Full(_) => (StatusCode::INSUFFICIENT_STORAGE, "full", None),
        };
        let body = json!({ "error": code, "message": self.to_string() });
        let mut response = http_response(status, "application/json", format!("{body}\n"));
        response.headers_mut().extend(header.map(|(name, value)| (name, HeaderValue::from_static(value))));
        response
    }
}

//! Keeps web pages away from the keys. A browser on the node's own machine passes protected mode, whatever page it
//! shows.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{HOST, HeaderValue, ORIGIN};
use hyper::http::uri::Authority;
use kvorum_server::Access;

use super::error::ApiError;

/// The status page sends this header. A page of another origin cannot, because no preflight request is granted.
pub const OWN_PAGE: &str = "x-requested-with";

/// § Refuses a request that a browser marks as made by a page. After DNS rebinding a GET may carry no such mark, but
/// its `Host` is the page's own name, so a node without a password accepts only names that a stranger cannot control.
/// Credentials do not lift that rule, since such a node accepts any password.
pub fn check(headers: &HeaderMap, access: &Access<'_>) -> Result<(), ApiError> {
    if headers.contains_key(ORIGIN) || headers.get("sec-fetch-site").is_some_and(|site| site != "none") {
        return Err(ApiError::Forbidden("keys are not served to web pages".to_owned()));
    }
    check_host(headers, access)
}

/// Like [`check`], but lets the status page pass.
pub fn check_own_page(headers: &HeaderMap, access: &Access<'_>) -> Result<(), ApiError> {
    if headers.contains_key(OWN_PAGE) { check_host(headers, access) } else { check(headers, access) }
}

fn check_host(headers: &HeaderMap, access: &Access<'_>) -> Result<(), ApiError> {
    if !access.has_password() && !headers.get_all(HOST).iter().all(|host| is_trusted(host, access)) {
        let advice = "without a password, address the node by IP address, as localhost or by its announced host";
        return Err(ApiError::Forbidden(advice.to_owned()));
    }
    Ok(())
}

fn is_trusted(header: &HeaderValue, access: &Access<'_>) -> bool {
    let Ok(authority) = Authority::try_from(header.as_bytes()) else { return false };
    let host = authority.host();
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || host.eq_ignore_ascii_case("localhost")
        || access.local.control.replicas.topology().nodes().values().any(|node| node.host.eq_ignore_ascii_case(host))
}

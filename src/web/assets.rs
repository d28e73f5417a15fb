//! The files of the status page.

use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};

use crate::web::http::{HttpResponse, http_response};

/// § The page loads nothing from elsewhere and runs no inline code. Trusted Types forbid its scripts to parse text as
/// HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, media type and content.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/page/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/page/charts.js", SCRIPT, include_str!("page/charts.js")),
    ("/page/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/page/format.js", SCRIPT, include_str!("page/format.js")),
    ("/page/keys.js", SCRIPT, include_str!("page/keys.js")),
    ("/page/main.js", SCRIPT, include_str!("page/main.js")),
    ("/page/slots.js", SCRIPT, include_str!("page/slots.js")),
    ("/page/tables.js", SCRIPT, include_str!("page/tables.js")),
];

pub fn find(path: &str) -> Option<HttpResponse> {
    let (_, media_type, content) = FILES.iter().find(|(known, ..)| *known == path)?;
    let mut response = http_response(StatusCode::OK, media_type, *content);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    Some(response)
}

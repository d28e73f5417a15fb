//! The properties that the fuzz target `http` checks.
//!
//! There is no node behind the routes, so a request for a key is parsed but not run, and `origin.rs` is not reached.

use std::cell::RefCell;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, IF_MATCH, IF_NONE_MATCH};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use kvorum_server::GatewayPeer;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tokio::sync::watch;

use super::http::{HttpResponse, http_response};
use super::http_pages::{Health, HttpPages};
use super::key_request::{Action, KEYS_PATH, KeyRequest};
use super::routes::Routes;

/// Serves a connection that sends `input` and then ends. Returns the status of each request that reached the routes.
pub(crate) fn check_requests(input: &[u8]) -> Vec<u16> {
    let health = watch::channel(Health { ready: false, reason: "starting".to_owned() }).1;
    let pages = HttpPages { health, metrics: Box::new(String::new), status: Box::new(|| None) };
    let routes = Arc::new(Routes::new(pages, Arc::default(), Vec::new()));
    let statuses = RefCell::new(Vec::new());
    let service = service_fn(|request| async {
        let response = check_request(request, routes.clone()).await;
        statuses.borrow_mut().push(response.status().as_u16());
        Ok::<_, Infallible>(response)
    });
    let mut http = http1::Builder::new();
    // The end of the input is readable at once, and must not cancel the requests before it.
    http.half_close(true).header_read_timeout(None);
    let connection = http.serve_connection(TokioIo::new(tokio::io::join(input, tokio::io::sink())), service);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it needs no driver");
    // An error means that hyper has refused the rest of the input.
    let _ = runtime.block_on(connection);
    statuses.take()
}

/// Every response restrains a browser, and every error of the API is JSON with a code and a message.
async fn check_request(request: Request<Incoming>, routes: Arc<Routes>) -> HttpResponse {
    let is_api = request.uri().path().starts_with("/api/");
    let response = if request.uri().path().starts_with(KEYS_PATH) {
        let (head, body) = request.into_parts();
        let _ = body.collect().await;
        check_key_request(&head)
    } else {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        routes.respond(request, GatewayPeer { remote: address, local: address }).await
    };
    let (head, body) = response.into_parts();
    assert_eq!(head.headers["x-content-type-options"], "nosniff");
    assert!(head.headers["content-security-policy"].as_bytes().starts_with(b"default-src 'none'"));
    let body = body.collect().await.expect("the body is in memory").to_bytes();
    if is_api && !head.status.is_success() {
        let error: serde_json::Value = serde_json::from_slice(&body).expect("an error is JSON");
        assert!(error["error"].is_string() && error["message"].is_string(), "{error}");
    }
    Response::from_parts(head, http_response(StatusCode::OK, "text/plain", body).into_body())
}

/// The request is refused, or it means the same after being written out and parsed again.
fn check_key_request(head: &Parts) -> HttpResponse {
    let request = match KeyRequest::parse(head) {
        Ok(request) => request,
        Err(error) => return error.into_response(),
    };
    assert!(!request.key.is_empty() && (request.action == Action::Put || request.options.is_empty()));
    let mut written = Request::builder().method(&head.method);
    let mut parameters: Vec<String> = request.database.iter().map(|number| format!("db={number}")).collect();
    let mut options = request.options.iter();
    while let Some(option) = options.next() {
        match *option {
            "EX" => parameters.push(format!("ttl={}", options.next().expect("EX has a value"))),
            "PX" => parameters.push(format!("ttl_ms={}", options.next().expect("PX has a value"))),
            "XX" => written = written.header(IF_MATCH, "*"),
            "NX" => written = written.header(IF_NONE_MATCH, "*"),
            other => panic!("the client has given SET the option {other}"),
        }
    }
    let login = |request: &KeyRequest<'_>| {
        request.credentials.as_ref().map(|credentials| [&credentials.user[..], &credentials.password].join(&b':'))
    };
    if let Some(login) = login(&request) {
        written = written.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(login)));
    }
    let uri = format!("{KEYS_PATH}{}?{}", percent_encode(&request.key, NON_ALPHANUMERIC), parameters.join("&"));
    // Encoding every byte can make a long key too long for a URI.
    if let Ok((written, ())) = written.uri(uri).body(()).map(Request::into_parts) {
        let again = KeyRequest::parse(&written).expect("the same request was valid");
        assert_eq!(
            (again.action, &again.key, again.database, &again.options, login(&again)),
            (request.action, &request.key, request.database, &request.options, login(&request))
        );
    }
    http_response(StatusCode::NO_CONTENT, "text/plain", "")
}

#[test]
#[ignore = "ci"]
fn ci_requests_with_any_one_byte_changed_are_answered_or_refused() {
    let keys: &[u8] = include_bytes!("../../tests/fuzz/corpus/http/keys");
    let pages: &[u8] = include_bytes!("../../tests/fuzz/corpus/http/pages");
    assert_eq!(check_requests(keys), [204, 204, 400, 204]);
    assert_eq!(check_requests(pages), [200, 200, 503, 405, 503, 404]);
    for input in [keys, pages] {
        for (at, byte) in (0..input.len()).flat_map(|at| b"%&= \n\xff".map(|byte| (at, byte))) {
            check_requests(&[&input[..at], &[byte], &input[at + 1..]].concat());
        }
    }
}

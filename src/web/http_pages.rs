//! The basic pages of the HTTP port: /metrics, /healthz, /readyz and the status as a text table.
//!
//! The status page for browsers and the API are in `web/`.

use std::fmt::Write as _;

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use kvorum_topology::ClusterStatus;
use tokio::sync::watch;

use super::http::{HttpResponse, http_response};
use crate::web::status_table::table;

/// Whether the node serves its share of the cluster, and if not, why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    pub ready: bool,
    pub reason: String,
}

/// What the pages show, computed when asked.
pub struct HttpPages {
    pub health: watch::Receiver<Health>,
    /// Prometheus text; refreshes sampled gauges first.
    pub metrics: Box<dyn Fn() -> String + Send + Sync>,
    /// `None` while the node belongs to no cluster yet.
    pub status: Box<dyn Fn() -> Option<BoxFuture<'static, ClusterStatus>> + Send + Sync>,
}

impl HttpPages {
    pub(crate) async fn respond(&self, request: &Request<Incoming>) -> HttpResponse {
        const TEXT: &str = "text/plain; charset=utf-8";
        if request.method() != Method::GET && request.method() != Method::HEAD {
            return http_response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD\n");
        }
        match request.uri().path() {
            "/metrics" => http_response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", (self.metrics)()),
            "/healthz" => http_response(StatusCode::OK, TEXT, "ok\n"),
            "/readyz" => {
                let health = self.health.borrow().clone();
                let code = if health.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
                http_response(
                    code,
                    TEXT,
                    if health.ready { "ready\n".to_string() } else { format!("{}\n", health.reason) },
                )
            }
            "/" => {
                let health = self.health.borrow().clone();
                let table = match (self.status)() {
                    Some(status) => table(&status.await),
                    None => String::new(),
                };
                http_response(StatusCode::OK, "text/html; charset=utf-8", status_page(&health, &table))
            }
            path => http_response(
                StatusCode::NOT_FOUND,
                TEXT,
                format!("no page {path}; there are /, /metrics, /healthz, /readyz\n"),
            ),
        }
    }
}

fn status_page(health: &Health, table: &str) -> String {
    let mut html = String::from(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta http-equiv=\"refresh\" content=\"5\">\
         <title>Kvorum</title>",
    );
    let state = if health.ready { "ready" } else { health.reason.as_str() };
    writeln!(
        html,
        "<h1>Kvorum {}</h1><p>This node: {}</p><pre>{}</pre><p><a href=\"/metrics\">metrics</a></p></html>",
        env!("CARGO_PKG_VERSION"),
        escaped(state),
        escaped(table)
    )
    .expect("writing into a String cannot fail");
    html
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use kvorum_config::tls::Tls;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::web::http::{HttpResponder, serve_requests};

    async fn get(port: u16, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        (text[9..12].parse().unwrap(), text.split_once("\r\n\r\n").unwrap().1.to_string())
    }

    #[tokio::test]
    async fn pages_answer_and_readyz_follows_health_until_the_stop() {
        let unready = Health { ready: false, reason: "group 2 has no leader".to_string() };
        let (health, health_seen) = watch::channel(unready);
        let (stop, stop_seen) = watch::channel(false);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let pages = HttpPages {
            health: health_seen,
            metrics: Box::new(|| "kvorum_keys 1\n".to_string()),
            status: Box::new(|| Some(Box::pin(std::future::ready(crate::web::status_table::example())))),
        };
        let pages = Arc::new(pages);
        let responder: HttpResponder = Arc::new(move |request, _| {
            let pages = pages.clone();
            Box::pin(async move { pages.respond(&request).await })
        });
        let server = kvorum_runtime::task::spawn(serve_requests(listener, Tls::default(), responder, stop_seen));

        assert_eq!(get(port, "/readyz").await, (503, "group 2 has no leader\n".to_string()));
        health.send(Health { ready: true, reason: String::new() }).unwrap();
        assert_eq!(get(port, "/readyz").await, (200, "ready\n".to_string()));
        assert_eq!(get(port, "/healthz").await, (200, "ok\n".to_string()));
        assert_eq!(get(port, "/metrics").await, (200, "kvorum_keys 1\n".to_string()));
        assert_eq!(get(port, "/nothing").await.0, 404);
        let (code, html) = get(port, "/").await;
        assert!(code == 200 && html.contains("10.0.0.1:7001"), "{html}");

        let _idle = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        stop.send(true).unwrap();
        tokio::time::timeout(Duration::from_secs(5), server).await.unwrap().unwrap();
        assert!(TcpStream::connect(("127.0.0.1", port)).await.is_err());
    }
}

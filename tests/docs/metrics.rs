//! Generates the reference of the metrics from a real node's `/metrics`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::pages::{assert_current, escaped, files, read};
use crate::harness::proxies::start_proxy;
use crate::harness::tls::Site;
use crate::harness::{Cluster, eventually};

const INTRODUCTION: &str = "\
# Metrics

Each node serves these at `/metrics` on its HTTP port, in Prometheus's text format.
[Monitoring](../operate/monitoring.md) covers scraping, the Grafana board and the alerts.

The label `group` is a Raft group with a replica on this node, and `peer` is another node's id. A series with `command`,
`error` or `limit` may be absent until it has counted something. A histogram has the series `_bucket`, `_sum` and `_count`.
";

/// The names in the source, so that a metric which this test's node never shows cannot be left out unnoticed.
fn declared_names() -> BTreeSet<String> {
    let source: String = files("crates/runtime/src/metrics").into_iter().map(read).collect();
    let is_name = |text: &&str| {
        let rest = text.strip_prefix("kvorum_").unwrap_or_default();
        !rest.is_empty() && rest.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
    };
    source.split('"').filter(is_name).map(str::to_owned).collect()
}

/// The metric's labels and its row of the table. `None` until the scrape has a sample of it.
fn describe(scrape: &str, name: &str) -> Option<(String, String)> {
    let after = |start: String| scrape.lines().find_map(|line| line.strip_prefix(&start));
    let help = after(format!("# HELP {name} "))?;
    let kind = after(format!("# TYPE {name} "))?;
    let series = if kind == "histogram" { format!("{name}_count") } else { name.to_owned() };
    let sample = after(format!("{series}{{")).or_else(|| after(format!("{series} ")))?;
    let labels = sample.split("\",").filter_map(|pair| pair.split_once('=')).map(|(label, _)| format!("`{label}`"));
    Some((labels.collect::<Vec<_>>().join(" and "), format!("| `{name}` | {kind} | {} |\n", escaped(help))))
}

#[test]
fn the_page_of_metrics_is_current() {
    let cluster = Cluster::start(2, &["--groups", "auto"]);
    let node = &cluster.nodes[0];
    assert!(node.ask(&["SELECT", "none"]).text().contains("ERR"));
    let proxy = start_proxy(&cluster, &[]);
    proxy.ask(&["GET", "forwarded"]);
    let proxy_scrape = proxy.ask_http("/metrics");
    let site = Site::generate();
    let with_tls = site.start(1, &[]);
    let tls_scrape = site.open(with_tls.nodes[0].port + 1000, None).unwrap().exchange(b"GET /metrics HTTP/1.0\r\n\r\n");
    let mut tables: BTreeMap<String, String> = BTreeMap::new();
    for name in declared_names() {
        let mut found = None;
        let has_sample = || {
            found = describe(&node.ask_http("/metrics"), &name)
                .or_else(|| describe(&tls_scrape, &name))
                .or_else(|| describe(&proxy_scrape, &name));
            found.is_some()
        };
        eventually(Duration::from_secs(30), || format!("/metrics shows {name}"), has_sample);
        let (labels, row) = found.unwrap();
        *tables.entry(labels).or_default() += &row;
    }
    let mut page = INTRODUCTION.to_owned();
    for (labels, rows) in tables {
        let title = if labels.is_empty() { "Without labels".to_owned() } else { format!("By {labels}") };
        page += &format!("\n## {title}\n\n| Metric | Type | Meaning |\n|---|---|---|\n{rows}");
    }
    for line in node.ask_http("/metrics").lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        assert!(
            page.contains(&format!("`{}`", line.split(' ').next().unwrap())),
            "not in crates/runtime/src/metrics: {line}"
        );
    }
    assert_current("docs/reference/metrics.md", &page);
}

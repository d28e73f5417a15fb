//! The TLS settings of a node, and the TLS flags of the operator commands.

use rcgen::{ExtendedKeyUsagePurpose, SanType};

use crate::harness::launch::{kvorum, outcome};
use crate::harness::tls::Site;
use crate::harness::{Cluster, LONG_WAIT, eventually, free_ports};

/// Runs `kvorum WORDS` in the site's directory.
fn run(site: &Site, words: &str) -> (Option<i32>, String) {
    outcome(kvorum(site.directory.path()).args(words.split_whitespace()))
}

#[test]
fn a_redis_conf_with_tls_means_what_it_means_to_redis() {
    let site = Site::generate();
    let mut cluster = Cluster::prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    let file = site.path("redis.conf");
    let rest =
        "tls-cert-file tls.crt\ntls-key-file tls.key\ntls-ca-cert-file ca.crt\ntls-cluster yes\ntls-protocols TLSv1.2";
    std::fs::write(&file, format!("port 0\ntls-port {}\ndir {}\n{rest}", node.port, site.path(""))).unwrap();
    node.flags = vec![file.clone()];
    node.start();
    site.wait_ready(node);
    let mut client = site.connect(node);
    let port = node.port.to_string();
    let key = site.path("tls.key");
    for (name, value) in [("port", "0"), ("tls-port", &port), ("tls-key-file", &key), ("tls-auth-clients", "yes")] {
        assert_eq!(client.call(&["CONFIG", "GET", name]), format!("{name} {value}"));
    }
    assert_eq!(client.0.get_ref().conn.protocol_version(), Some(rustls::ProtocolVersion::TLSv1_2));
    assert!(site.open(node.port, None).unwrap().try_call(&["PING"]).is_err());
    assert_eq!(
        outcome(kvorum(site.directory.path()).arg("health").env_remove("KVORUM_PORT").env("KVORUM_CONFIG", file)).0,
        Some(0)
    );
}

#[test]
fn settings_that_cannot_work_stop_the_start_with_the_reason() {
    let site = Site::generate();
    site.install("expired", &site.authority.issue_expired());
    let [port, other] = free_ports(2)[..] else { unreachable!() };
    let tls = "--tls yes --tls-cert-file tls.crt --tls-key-file tls.key";
    let joining = format!("{tls} --join 127.0.0.1:{other}");
    for (flags, reason) in [
        ("--tls yes".to_owned(), "give tls-cert-file and tls-key-file"),
        (format!("{tls} --tls-port {other}"), "a node has one client port"),
        (format!("{tls} --tls-auth-clients yes"), "give tls-ca-cert-file"),
        (format!("{tls} --tls-protocols TLSv1.1"), "give TLSv1.2, TLSv1.3 or both"),
        (format!("{tls} --tls-key-file gone.key"), "cannot read gone.key"),
        (format!("{tls} --tls-cert-file expired.crt --tls-key-file expired.key"), "certificate expired"),
        (format!("{joining} --tls-ca-cert-file ca.crt --announce-host 127.0.0.2"), "not valid for name"),
        (joining, "with which the nodes verify each other"),
    ] {
        let (code, errors) = run(&site, &format!("--port {port} {flags}"));
        assert!(code != Some(0) && errors.contains(reason), "{flags}: {errors}");
    }
}

#[test]
fn operator_commands_verify_the_node_and_present_a_certificate() {
    let site = Site::generate();
    let foreign = Site::generate();
    let named = SanType::IpAddress([127, 0, 0, 2].into());
    site.install("tls", &site.authority.issue_with(|parameters| parameters.subject_alt_names.push(named)));
    let cluster = site.start(1, &["--tls-auth-clients", "yes", "--bind", "127.0.0.1,127.0.0.2,127.0.0.3"]);
    let all = "--cacert ca.crt --cert tls.crt --key tls.key";
    for (host, flags, expected_code, reason) in [
        (1, all, 0, ""),
        (2, all, 0, ""),
        (3, all, 1, "not valid for name"),
        (3, &format!("{all} --no-verify-host"), 0, ""),
        (1, "", 1, "accepts only TLS"),
        (1, "--tls --cacert ca.crt", 1, ""),
        (1, &format!("--no-verify-host --cacert {}", foreign.path("ca.crt")), 1, "not signed by a trusted authority"),
        (1, "--cacert tls.key", 2, "not a certificate file"),
    ] {
        let (code, errors) =
            run(&site, &format!("cluster status --node 127.0.0.{host}:{} {flags}", cluster.nodes[0].port));
        assert!(code == Some(expected_code) && errors.contains(reason), "{host} {flags}: {errors}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_one_self_signed_certificate_is_enough() {
    let site = Site::generate();
    site.install("tls", &site.authority.own());
    let mut cluster = Cluster::prepare(2, &[]);
    cluster.nodes.iter_mut().for_each(|node| site.launch(node));
    let health = format!("health --node {} --cacert tls.crt", cluster.nodes[0].address());
    eventually(LONG_WAIT, || cluster.nodes[0].log(), || run(&site, &health).0 == Some(0));
}

#[test]
#[ignore = "ci"]
fn ci_nodes_can_have_separate_certificates_as_servers_and_as_clients() {
    let site = Site::generate();
    for (name, purpose) in [("tls", ExtendedKeyUsagePurpose::ServerAuth), ("out", ExtendedKeyUsagePurpose::ClientAuth)]
    {
        site.install(name, &site.authority.issue_with(|parameters| parameters.extended_key_usages = vec![purpose]));
    }
    let flags = ["--tls-client-cert-file", &site.path("out.crt"), "--tls-client-key-file", &site.path("out.key")];
    let cluster = site.start(2, &flags);
    site.wait_for(&cluster.nodes[0], &["CLUSTER", "SHARDS"], &format!("tls-port {}", cluster.nodes[1].port));
}

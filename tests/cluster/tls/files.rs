//! Certificate files as people have them for Redis, and the reports of their expiry.

use std::fs;
use std::process::Command;
use std::time::UNIX_EPOCH;

use crate::harness::launch::{kvorum, outcome};
use crate::harness::tls::{Authority, Site};
use crate::harness::{Cluster, LONG_WAIT, eventually, skip};

#[test]
#[ignore = "ci"]
fn ci_a_client_that_knows_only_the_root_gets_the_chain_however_the_files_are_arranged() {
    let site = Site::generate();
    let upper = site.authority.delegate(2200);
    let lower = upper.delegate(2100);
    let own = lower.issue();
    let stranger = Authority::generate();
    let chain = [own.der(), lower.own().der(), upper.own().der()];
    let [root, upper, lower] = [&site.authority, &upper, &lower].map(|authority| authority.own().certificate);
    let leaf = &own.certificate;
    let key = &own.key;
    fs::create_dir(site.path("all")).unwrap();
    fs::write(site.path("all/unhashed.crt"), stranger.own().certificate).unwrap();
    fs::write(site.path("dump.rdb"), b"REDIS0004\0\x03key\x03old\xff").unwrap();
    let from_windows = format!("\u{feff}{leaf}Bag Attributes\n{lower}{key}").replace('\n', " \r\n");
    for (combined, directive, authorities) in [
        (format!("{leaf}{key}"), "file all/0123abcd.0", format!("{root}{upper}{lower}")),
        (format!("{leaf}{key}"), "dir all", format!("{lower}{root}{upper}")),
        (format!("{key}{upper}{lower}{leaf}"), "file all/0123abcd.0", root.clone()),
        (from_windows, "file all/0123abcd.0", format!("{upper}{root}")),
    ] {
        let mut cluster = Cluster::prepare(1, &[]);
        let node = &mut cluster.nodes[0];
        let files = format!("tls-cert-file own.pem\ntls-key-file own.pem\ntls-ca-cert-{directive}");
        let settings = format!("port 0\ntls-port {}\ndir {}\n{files}", node.port, site.path(""));
        for (name, text) in [("own.pem", combined), ("all/0123abcd.0", authorities), ("redis.conf", settings)] {
            fs::write(site.path(name), text).unwrap();
        }
        node.flags = vec![site.path("redis.conf"), format!("--data-dir={}", node.directory.display())];
        node.start();
        site.wait_ready(node);
        let mut client = site.connect(node);
        assert_eq!(client.call(&["GET", "key"]), "old");
        assert_eq!(client.0.get_ref().conn.peer_certificates(), Some(&chain[..]));
        assert!(site.open(node.port, Some(&stranger.issue())).unwrap().try_call(&["PING"]).is_err());
    }
}

#[test]
fn info_and_metrics_show_when_the_certificates_in_use_expire() {
    let site = Site::generate();
    let cluster = site.start(1, &[]);
    let node = &cluster.nodes[0];
    let issuer = site.authority.delegate(2100);
    let mut renewed = issuer.issue_with(|parameters| parameters.not_after = rcgen::date_time_ymd(2049, 1, 1));
    renewed.certificate += &issuer.own().certificate;
    site.install("tls", &renewed);
    let metrics = || site.open(node.port + 1000, None).unwrap().exchange(b"GET /metrics HTTP/1.0\r\n\r\n");
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    for (name, at) in [("server", 2_493_072_000), ("client", 2_493_072_000), ("ca", 4_102_444_800_u64)] {
        let line = format!("kvorum_tls_expiry_timestamp_seconds{{certificate=\"{name}\"}} {at}\n");
        eventually(LONG_WAIT, metrics, || metrics().contains(&line));
        let before = now();
        let info = site.connect(node).call(&["INFO"]);
        let left = info.lines().find_map(|line| line.strip_prefix(&format!("tls_{name}_cert_expires_in_seconds:")));
        assert!((before..=now()).contains(&(at - left.unwrap().parse::<u64>().unwrap())), "{info}");
    }
}

#[test]
fn what_openssl_makes_is_served_or_refused_with_advice() {
    let site = Site::generate();
    let openssl = |words: &str| {
        let output = Command::new("openssl").args(words.split(' ')).current_dir(&site.directory).output();
        output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
    };
    site.install("ca", &site.authority.own());
    openssl("ecparam -genkey -name prime256v1 -out tls.key");
    openssl("req -new -key tls.key -subj /CN=localhost -out tls.csr");
    openssl("x509 -req -in tls.csr -CA ca.crt -CAkey ca.key -set_serial 1 -out tls.crt");
    if !openssl("x509 -in tls.crt -text").contains("Version: 1") {
        return skip("an `openssl` that makes certificates of version 1");
    }
    let mut cluster = Cluster::prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    site.launch(node);
    let connect = format!("s_client -connect {} -CAfile ca.crt -verify_return_error", node.address());
    eventually(LONG_WAIT, || node.log(), || node.log().contains("serving clients"));
    let said = openssl(&connect);
    assert!(said.contains("Verification: OK") && said.contains("New, TLSv1.3"), "{said}");
    openssl(&format!("{connect} -cert tls.crt -key tls.key -tls1_2"));
    eventually(
        LONG_WAIT,
        || node.log(),
        || node.log().contains("refused a client: the certificate must be X.509 version 3"),
    );

    openssl("ecparam -genkey -name secp521r1 -out wide.key");
    openssl("ec -in tls.key -aes128 -passout pass:secret -out locked.key");
    for (flag, advice) in [
        (format!("--join={}", node.address()), "reissue it with `openssl x509 -req -extfile"),
        ("--tls-key-file=wide.key".to_owned(), "make a new key"),
        ("--tls-key-file=locked.key".to_owned(), "decrypts"),
        ("--tls-ca-cert-file=.".to_owned(), "openssl rehash"),
    ] {
        let (code, errors) = outcome(kvorum(site.directory.path()).args(site.flags()).arg(flag));
        assert!(code == Some(1) && errors.contains(advice), "{errors}");
    }
}

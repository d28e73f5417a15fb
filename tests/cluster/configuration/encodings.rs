//! Config, password and PEM files as editors and shells save them.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::harness::launch::{check_refused, node, restart};
use crate::harness::membership::address;
use crate::harness::queries::{setting, wait_ready};
use crate::harness::requests::check;
use crate::harness::tls::Site;
use crate::harness::{Cluster, KVORUM, Node, WAIT};

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn check_password(node: &Node, password: &str) {
    wait_ready(node);
    assert_eq!(node.ask(&["AUTH", password]).text(), "OK", "{password:?}");
}

fn check_health(node: &Node, password_file: &Path) {
    let mut command = Command::new(KVORUM);
    let output = command.args(["health", "--node", &address(node), "--password-file"]).arg(password_file).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
}

#[test]
#[ignore = "ci"]
fn ci_a_config_file_is_read_and_rewritten_in_its_encoding() {
    let table: [fn(&str) -> Vec<u8>; 4] = [
        |value| utf16(&format!("# grün\r\ntimeout {value}\r\n")),
        |value| utf16(&format!("# grün\ntimeout = {value}\n")),
        |value| [utf16("# first\n"), utf16(&format!("# second\ntimeout {value}\n"))].concat(),
        |value| [b"\xef\xbb\xbf# gr\xfcn\r\xef\xbb\xbf# gr\xe4n\rtimeout ", value.as_bytes(), b"\r"].concat(),
    ];
    for file_with in table {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("settings");
        fs::write(&path, file_with("77")).unwrap();
        let mut node = node(directory.path(), &["DIR/settings", "--port", "PORT", "--dir", "DIR"]);
        node.start();
        wait_ready(&node);
        assert_eq!(setting(&node, "timeout"), "77");
        check(&mut node.connect(), &[("CONFIG SET timeout 88 ; CONFIG REWRITE", "OK ; OK")]);
        assert_eq!(fs::read(&path).unwrap(), file_with("88"));

        let damaged = b"requirepass gr\xfcn\n";
        fs::write(&path, damaged).unwrap();
        assert!(node.ask(&["CONFIG", "REWRITE"]).text().contains("line 1: requirepass: the value is not valid UTF-8"));
        assert_eq!(fs::read(&path).unwrap(), damaged);
    }
}

#[test]
fn password_and_pem_files_may_be_utf16() {
    let site = Site::generate();
    let own = site.authority.issue();
    let mut cluster = Cluster::prepare(1, &["--tls", "yes"]);
    let node = &mut cluster.nodes[0];
    for (flag, text) in [
        ("tls-cert-file", own.certificate),
        ("tls-key-file", own.key),
        ("tls-ca-cert-file", site.authority.own().certificate),
        ("requirepass-file", "grün\n".to_owned()),
    ] {
        fs::write(site.path(flag), utf16(&text.replace('\n', "\r\n"))).unwrap();
        node.flags.push(format!("--{flag}={}", site.path(flag)));
    }
    node.start();
    site.wait_for(node, &["AUTH", "grün"], "OK");
}

#[test]
#[ignore = "ci"]
fn ci_no_cluster_is_founded_with_stray_characters_in_a_password_file() {
    let mut clusters = Vec::new();
    for (node_count, flag, text, cause) in [
        (3, "--requirepass-file", "\u{feff}sesame\r\n", "has a byte order mark"),
        (1, "--requirepass-file", "sesame \r\n", "ends in a blank"),
        (1, "--requirepass-file", "\tsesame", "begins with a blank"),
        (1, "--requirepass-file", "s\0e\0", "has zero bytes"),
        (1, "--sentinel-password-file", "sesame\u{a0}", "ends in a blank"),
    ] {
        let mut cluster = Cluster::prepare(node_count, &[]);
        let path = cluster.directory().join("password");
        fs::write(&path, text).unwrap();
        for node in &mut cluster.nodes {
            node.flags.push(format!("{flag}={}", path.display()));
            node.start();
        }
        clusters.push((cluster, cause));
    }
    for (cluster, cause) in &mut clusters {
        for node in &mut cluster.nodes {
            assert_eq!(node.wait(WAIT), Some(1), "{}", node.log());
            let log = node.log();
            assert!(log.lines().last().is_some_and(|line| line.contains(*cause)) && !log.contains("sesame"), "{log}");
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_member_keeps_its_password_when_the_file_gains_stray_characters() {
    let mut cluster = Cluster::prepare(1, &[]);
    let path = cluster.directory().join("password");
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--requirepass-file={}", path.display()));
    for text in ["sesame\n", "\u{feff}sesame \r\n"] {
        fs::write(&path, text).unwrap();
        node.start();
        check_password(node, "sesame");
        check_health(node, &path);
        node.kill();
    }
    fs::write(&path, "another \n").unwrap();
    check_refused(node, "ends in a blank, and is not the password that this node has");
}

#[test]
#[ignore = "long"]
fn a_cluster_whose_password_has_stray_characters_restarts_and_replaces_its_nodes() {
    const PASSWORD: &str = "\u{feff}sesame ";
    // Release 0.7 founded a cluster with this password if the file had it.
    let mut cluster = Cluster::prepare(3, &["--requirepass", PASSWORD]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    let path = cluster.directory().join("password");
    fs::write(&path, format!("{PASSWORD}\r\n")).unwrap();
    let node = &mut cluster.nodes[2];
    node.remove_flag("--requirepass");
    node.flags.push(format!("--requirepass-file={}", path.display()));
    restart(node);
    check_password(node, PASSWORD);
    check_health(node, &path);
    assert!(node.log().contains("has a byte order mark, which counts as part of the password"), "{}", node.log());
    node.kill();
    node.wipe();
    node.start();
    check_password(node, PASSWORD);
}

//! Replacing certificates while a node runs.

use std::fs;
use std::os::unix::fs::symlink;

use crate::harness::tls::{Authority, Identity, Site};
use crate::harness::{LONG_WAIT, Node, eventually};

fn presents(site: &Site, node: &Node, identity: &Identity) -> bool {
    let mut client = site.connect(node);
    client.try_call(&["PING"]).is_ok() && client.0.get_ref().conn.peer_certificates() == Some(&[identity.der()])
}

#[test]
fn a_secret_that_is_swapped_as_kubernetes_does_it_is_reloaded() {
    let site = Site::generate();
    let publish = |version: &str| {
        let identity = site.authority.issue();
        fs::create_dir(site.path(version)).unwrap();
        site.install(&format!("{version}/tls"), &identity);
        symlink(version, site.path("..data_tmp")).unwrap();
        fs::rename(site.path("..data_tmp"), site.path("..data")).unwrap();
        identity
    };
    let first = publish("..1");
    for name in ["tls.crt", "tls.key"] {
        fs::remove_file(site.path(name)).unwrap();
        symlink(format!("..data/{name}"), site.path(name)).unwrap();
    }
    let cluster = site.start(1, &[]);
    let node = &cluster.nodes[0];
    let mut earlier = site.connect(node);
    assert!(earlier.call(&["PING"]) == "PONG" && presents(&site, node, &first));
    let second = publish("..2");
    eventually(LONG_WAIT, || node.log(), || presents(&site, node, &second));
    assert_eq!(earlier.call(&["PING"]), "PONG");
}

#[test]
fn a_bad_certificate_is_refused_with_the_reason_and_the_old_one_stays() {
    let site = Site::generate();
    let good = site.authority.issue();
    site.install("tls", &good);
    let cluster = site.start(1, &[]);
    let node = &cluster.nodes[0];
    let wait_for_log =
        |text: &str| eventually(LONG_WAIT, || format!("{text}\n{}", node.log()), || node.log().contains(text));
    node.signal("HUP");
    wait_for_log("reloaded the TLS certificates");
    for (bad, reason) in [
        (Identity { key: good.key.clone(), ..site.authority.issue() }, "does not belong to the certificate"),
        (Identity { certificate: good.certificate[..200].to_owned(), key: good.key.clone() }, "or is incomplete"),
        (Identity { key: String::new(), ..site.authority.issue() }, "holds no unencrypted private key"),
        (site.authority.issue_expired(), "certificate expired"),
        (Authority::generate().issue(), "not signed by a trusted authority"),
    ] {
        site.install("tls", &bad);
        node.signal("HUP");
        wait_for_log(reason);
        assert!(presents(&site, node, &good), "{reason}");
    }
    fs::remove_file(site.path("tls.key")).unwrap();
    wait_for_log("cannot read");
    assert!(presents(&site, node, &good));
}

#[test]
fn after_the_authority_is_replaced_its_certificates_are_refused() {
    let old = Site::generate();
    let new = Site::generate();
    let cluster = old.start(1, &["--tls-auth-clients", "yes"]);
    let node = &cluster.nodes[0];
    let renewed = new.authority.issue();
    let outdated = old.authority.issue();
    let admits_outdated = || new.open(node.port, Some(&outdated)).unwrap().try_call(&["PING"]).is_ok();
    old.trust(&[&old.authority, &new.authority]);
    old.install("tls", &renewed);
    eventually(LONG_WAIT, || node.log(), admits_outdated);
    old.trust(&[&new.authority]);
    eventually(LONG_WAIT, || node.log(), || !admits_outdated());
    assert!(presents(&new, node, &renewed));
}

#[test]
fn every_authority_in_a_joined_file_is_trusted_or_the_file_is_refused_by_name() {
    let site = Site::generate();
    let old = site.authority.own().certificate;
    let joined = |between: &str, added: &str| format!("{}{between}{added}", old.trim_end());
    let first = Authority::generate();
    fs::write(site.path("ca.crt"), joined("", &first.own().certificate)).unwrap();
    let cluster = site.start(1, &["--tls-auth-clients", "yes"]);
    let node = &cluster.nodes[0];
    let admits =
        |authority: &Authority| site.open(node.port, Some(&authority.issue())).unwrap().try_call(&["PING"]).is_ok();
    let reload = |text: String| {
        fs::write(site.path("ca.new"), text)
            .and_then(|()| fs::rename(site.path("ca.new"), site.path("ca.crt")))
            .unwrap();
        node.signal("HUP");
    };
    assert!(admits(&site.authority) && admits(&first));

    let added = Authority::generate().own().certificate;
    for (text, reason) in [
        (joined("\n# The old authority", &added), "ca.crt has other text before"),
        (joined("\n", &added.replace(" CERT", " TRUSTED CERT")), "ca.crt has a section of the kind TRUSTED"),
    ] {
        reload(text);
        eventually(LONG_WAIT, || node.log(), || node.log().contains(reason));
        assert!(admits(&first), "{reason}");
    }
    for between in ["", "\u{feff}", "\r", "\n  ", "Bag Attributes\n"] {
        let next = Authority::generate();
        reload(joined(between, &next.own().certificate));
        eventually(LONG_WAIT, || format!("{between:?}\n{}", node.log()), || admits(&next));
        assert!(admits(&site.authority), "{between:?}");
    }
}

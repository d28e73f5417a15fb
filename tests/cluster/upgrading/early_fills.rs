//! The rise to level 9 turns early fills off, because `--cache` of release 0.8 had turned them on unasked.

use crate::harness::builds::{level_at, wait_all_ready};
use crate::harness::membership::operate;
use crate::harness::queries::{setting, wait_for_reply};
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

/// A cache at level 8 with early fills, as release 0.8 founds it.
fn start_old_cache(count: usize) -> Cluster {
    let mut cluster = Cluster::prepare(count, &["--cache", "128mb", "--storage", "disk"]);
    for node in &mut cluster.nodes {
        node.set_environment("_KVORUM_LEVEL", "8");
        node.start();
    }
    wait_all_ready(&cluster);
    wait_for_reply(&cluster.nodes[0], "CONFIG SET early-fills yes", "OK");
    cluster
}

fn restart_all(cluster: &mut Cluster, prepare: impl Fn(usize, &mut Node)) {
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        node.kill();
        node.set_environment("_KVORUM_LEVEL", "");
        prepare(number, node);
        node.start();
    }
    wait_all_ready(cluster);
    for node in &cluster.nodes {
        eventually(LONG_WAIT, || node.log_tail(), || level_at(node) > 8);
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_rise_turns_early_fills_off_once() {
    let mut cluster = start_old_cache(1);
    restart_all(&mut cluster, |_, _| ());
    wait_for_reply(&cluster.nodes[0], "CONFIG GET early-fills", "early-fills no");
    let events = operate(&cluster.nodes[0], &["events"]).unwrap();
    assert!(events.contains("feature level 9, and early-fills is set to no"), "{events}");

    wait_for_reply(&cluster.nodes[0], "CONFIG SET early-fills yes", "OK");
    restart_all(&mut cluster, |_, _| ());
    assert_eq!(setting(&cluster.nodes[0], "early-fills"), "yes");
}

#[test]
#[ignore = "long"]
fn the_rise_keeps_early_fills_if_the_flag_variable_or_file_of_any_node_asks_for_them() {
    let ways: [fn(&mut Node); 3] = [
        |node| node.flags.extend(["--early-fills", "yes"].map(str::to_owned)),
        |node| node.set_environment("KVORUM_EARLY_FILLS", "yes"),
        |node| {
            let path = node.directory.with_extension("toml");
            std::fs::write(&path, "early-fills = \"yes\"\n").unwrap();
            node.flags.extend(["--config".to_owned(), path.display().to_string()]);
        },
    ];
    for (asking, ask) in ways.into_iter().enumerate() {
        let mut cluster = start_old_cache(3);
        restart_all(&mut cluster, |number, node| {
            if number == asking {
                ask(node);
            }
        });
        for node in &cluster.nodes {
            assert_eq!(setting(node, "early-fills"), "yes", "{asking}");
        }
        let events = operate(&cluster.nodes[0], &["events"]).unwrap();
        assert!(events.contains("feature level 9") && !events.contains("early-fills is set to no"), "{events}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_only_a_backup_from_level_9_on_turns_early_fills_on() {
    let old = start_old_cache(1);
    let new = Cluster::start(1, &["--cache", "128mb"]);
    let node = &new.nodes[0];
    let path = new.directory().join("dump.rdb");
    let backup = ["backup", path.to_str().unwrap(), "--with-settings"];
    let import = ["import", path.to_str().unwrap(), "--with-settings"];
    wait_for_reply(&old.nodes[0], "CONFIG SET maxmemory-policy allkeys-lru", "OK");
    succeed(&old, &backup);
    wait_for_reply(node, "CONFIG SET early-fills no", "OK");
    succeed(&new, &import);
    assert_eq!(["maxmemory-policy", "early-fills"].map(|name| setting(node, name)), ["allkeys-lru", "no"]);

    wait_for_reply(node, "CONFIG SET early-fills yes", "OK");
    succeed(&new, &backup);
    wait_for_reply(node, "CONFIG SET early-fills no", "OK");
    succeed(&new, &import);
    assert_eq!(setting(node, "early-fills"), "yes");
}

//! RANDOMKEY while nearly all keys have just expired.

use std::collections::BTreeSet;

use crate::harness::flags::PLAIN;
use crate::harness::requests::{check, connect, say};
use crate::harness::{Cluster, LIMIT, eventually};

const BRIEF_COUNT: usize = 40_000;
const LASTING_COUNT: usize = 20;

#[test]
#[ignore = "long"]
fn randomkey_finds_the_few_keys_that_outlive_many() {
    for (mode, groups) in [(PLAIN, "1"), (PLAIN, "2"), (&[][..], "2")] {
        let cluster = Cluster::start(1, &[mode, &["--groups", groups]].concat());
        let client = &mut connect(&cluster.nodes[0]);
        let pairs = |name: &str, count| (0..count).map(|number| format!(" {{t}}{name}{number} v")).collect::<String>();
        check(client, &[(&format!("MSET{}", pairs("lasting", LASTING_COUNT)), "OK")]);
        check(client, &[(&format!("MSETEX {BRIEF_COUNT}{} PX 1", pairs("brief", BRIEF_COUNT)), "1")]);
        eventually(LIMIT, || "the keys expire".to_owned(), || say(client, "EXISTS {t}brief0") == "0");

        let mut drawn = BTreeSet::new();
        let is_swept = || {
            drawn.insert(say(client, "RANDOMKEY"));
            say(client, "DBSIZE") == LASTING_COUNT.to_string()
        };
        eventually(LIMIT, || "the keys are deleted".to_owned(), is_swept);
        assert!(drawn.iter().all(|key| key.starts_with("{t}lasting")), "{drawn:?}");
        check(client, &[("FLUSHALL ; RANDOMKEY", "OK ; (nil)")]);
    }
}

//! One key of each type of feature level 4 among the other features. The transcripts cover the types' own replies.

use crate::harness::flags::PLAIN;
use crate::harness::membership::operate;
use crate::harness::moves::place;
use crate::harness::requests::say;
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, Connection, Reply, WAIT, eventually};

/// In the commands, `$` stands for the key, and `#` for the number of the write.
struct Kind {
    type_name: &'static str,
    /// Has `read`. Vector sets and the rate limiter have no category of their own.
    category: &'static str,
    create: &'static str,
    write: &'static str,
    read: &'static str,
    /// How the reply to `read` begins after two writes.
    expected: &'static str,
}

const fn kind([type_name, category, create, write, read, expected]: [&'static str; 6]) -> Kind {
    Kind { type_name, category, create, write, read, expected }
}

const KINDS: [Kind; 7] = [
    kind(["MBbloomCF", "cuckoo", "CF.RESERVE $ 100", "CF.ADD $ a", "CF.COUNT $ a", "2"]),
    kind(["CMSk-TYPE", "cms", "CMS.INITBYDIM $ 100 4", "CMS.INCRBY $ a #", "CMS.QUERY $ a b", "3 0"]),
    kind(["TopK-TYPE", "topk", "TOPK.RESERVE $ 3", "TOPK.INCRBY $ a #", "TOPK.LIST $ WITHCOUNT", "a 3"]),
    kind(["TDIS-TYPE", "tdigest", "TDIGEST.CREATE $", "TDIGEST.ADD $ #", "TDIGEST.QUANTILE $ 0 1", "1 2"]),
    kind(["TSDB-TYPE", "timeseries", "TS.CREATE $ LABELS a b", "TS.ADD $ # #.5", "TS.RANGE $ - +", "1 1.5 2 2.5"]),
    kind(["vectorset", "read", "VADD $ VALUES 2 1 0 a", "VADD $ VALUES 2 1 # e#", "VSIM $ ELE a", "a e1 e2"]),
    kind(["string", "write", "CL.THROTTLE $ 9 1 3600", "CL.THROTTLE $ 9 1 3600", "CL.THROTTLE $ 9 1 3600 0", "0 10 7"]),
];

impl Kind {
    /// All keys lie in one slot.
    fn key(&self) -> String {
        format!("{{t}}{}", self.type_name)
    }

    fn fill_in(&self, commands: &str) -> String {
        commands.replace('$', &self.key())
    }

    fn write(&self, number: usize) -> String {
        self.fill_in(self.write).replace('#', &number.to_string())
    }

    #[track_caller]
    fn check(&self, client: &mut Connection, key: &str) {
        let found = say(client, &format!("TYPE $ ; {}", self.read).replace('$', key));
        assert!(found.starts_with(&format!("{} ; {}", self.type_name, self.expected)), "{key}: {found}");
    }

    /// Makes the key in a transaction, which also has the first write. A script makes the second.
    fn make(&self, client: &mut Connection) {
        say(client, &format!("MULTI ; {} ; {} ; EXEC", self.fill_in(self.create), self.write(1)));
        say(client, &format!("EVAL return(redis.call(unpack(ARGV))) 1 {} {}", self.key(), self.write(2)));
        self.check(client, &self.key());
    }

    fn dump(&self, client: &mut Connection) -> Vec<u8> {
        let Reply::Bulk(payload) = client.call(&["DUMP", &self.key()]).expect("answers") else { panic!("no payload") };
        payload
    }
}

fn restore(client: &mut Connection, key: &str, payload: &[u8]) -> String {
    client.call(&[b"RESTORE", key.as_bytes(), b"0", payload]).expect("answers").text()
}

#[test]
fn each_type_works_with_transactions_scripts_generic_commands_and_its_acl_category() {
    let cluster = Cluster::start(1, PLAIN);
    let [client, user] = &mut [(); 2].map(|()| cluster.nodes[0].connect());
    for kind in &KINDS {
        kind.make(client);
        assert_eq!(say(client, &kind.fill_in("COPY $ copy ; RENAME copy renamed ; EXISTS copy")), "1 ; OK ; 0");
        let payload = kind.dump(client);
        assert_eq!(restore(client, "restored", &payload), "OK");
        // The copies do not change with the original.
        say(client, &kind.write(3));
        assert!(kind.dump(client) != payload, "{}", kind.type_name);
        ["renamed", "restored"].into_iter().for_each(|key| kind.check(client, key));
        assert!(say(client, "MEMORY USAGE restored").parse::<usize>().unwrap() > 16);

        for (rules, is_allowed) in [("+@all -@CATEGORY", false), ("-@all +@CATEGORY", true)] {
            let rules = rules.replace("CATEGORY", kind.category);
            assert_eq!(say(client, &format!("ACL SETUSER app on nopass ~* {rules}")), "OK");
            let reply = say(user, &format!("AUTH app any ; {}", kind.read.replace('$', "renamed")));
            assert!(
                reply.starts_with(&format!("OK ; {}", if is_allowed { kind.expected } else { "NOPERM" })),
                "{reply}"
            );
        }

        let expiring = "EXPIREAT restored 9000000000 ; EXPIRETIME restored ; PEXPIRE restored 1 ; DEL renamed";
        assert_eq!(say(client, expiring), "1 ; 9000000000 ; 1 ; 1");
        eventually(WAIT, || kind.key(), || say(client, "TYPE restored") == "none");
    }
}

#[test]
#[ignore = "ci"]
fn ci_each_type_survives_a_slot_move_a_restart_and_a_backup_that_is_imported() {
    let check_all = |cluster: &Cluster| {
        let client = &mut cluster.nodes[0].connect();
        KINDS.iter().for_each(|kind| kind.check(client, &kind.key()));
    };
    let mut cluster = Cluster::start(1, &["--groups", "2"]);
    KINDS.iter().for_each(|kind| kind.make(&mut cluster.nodes[0].connect()));
    let (slot, group) = place(&cluster, 0, "{t}").unwrap();
    let other = if group == "1" { "2" } else { "1" };
    operate(&cluster.nodes[0], &["move-slots", "--slots", &slot, "--to", other]).unwrap();
    eventually(WAIT, || cluster.nodes[0].log(), || place(&cluster, 0, "{t}").is_some_and(|(_, now)| now == other));
    check_all(&cluster);

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    check_all(&cluster);

    let target = Cluster::start(1, PLAIN);
    let path = cluster.directory().join("backup.rdb");
    succeed(&cluster, &["backup", path.to_str().unwrap()]);
    succeed(&target, &["import", path.to_str().unwrap()]);
    check_all(&target);
}

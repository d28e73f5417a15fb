//! Redis's append-only files, in `kvorum import` and at a node's first start.

use std::fs;

use crate::harness::copies::{assert_equal, say};
use crate::harness::random_commands::load::send_round;
use crate::harness::requests::commands;
use crate::harness::sample::fill;
use crate::harness::transfer::{fail, rdb, start_oracle, string_record, succeed};
use crate::harness::{Cluster, LONG_WAIT, eventually};

#[test]
#[ignore = "long"]
fn the_directory_of_a_real_server_is_loaded_at_the_first_start_and_by_an_import() {
    for (program, preamble) in [("valkey-server", "yes"), ("redis-server-7.4", "no")] {
        let mut cluster = Cluster::prepare(1, &[]);
        let directory = cluster.directory().display().to_string();
        let flags = ["--dir", &directory, "--appendonly", "yes", "--appendfilename", "a b.aof", "--appendfsync", "no"];
        let Some(source) = start_oracle(program, &[&flags[..], &["--enable-debug-command", "yes"]].concat()) else {
            continue;
        };
        let redis = &mut source.connect();
        fill(redis);
        say(redis, &format!("SAVE;CONFIG SET aof-use-rdb-preamble {preamble} aof-timestamp-enabled yes;BGREWRITEAOF"));
        (0..15).for_each(|round| send_round(redis, source.version(), round));
        eventually(LONG_WAIT, || "the rewrite".to_owned(), || say(redis, "INFO").contains("aof_rewrite_in_progress:0"));
        // Without a preamble, the file cannot express a pending entry that has been deleted.
        assert_eq!(say(redis, "DEBUG LOADAOF"), "OK");
        // A load makes Redis 7.4.7 forget an HPERSIST whose field has expired since. Reading the field makes Redis
        // delete it, and log that, before the node reads the file.
        let read_fields = "for _, key in ipairs(redis.call('KEYS', '*:fields')) do redis.call('HGET', key, 'f') end";
        for database in ["3", "0"] {
            redis.call(&["SELECT", database]).unwrap();
            redis.call(&["EVAL", read_fields, "0"]).unwrap();
        }
        cluster.nodes[0].flags.extend(flags.map(str::to_owned));
        cluster.nodes[0].start();
        cluster.wait_ready();
        assert!(assert_equal(&source, &cluster.nodes[0]) > 50);
        assert_eq!(say(&mut cluster.nodes[0].connect(), "FCALL answer 0;FLUSHALL"), "42;OK");
        succeed(&cluster, &["import", "appendonlydir"]);
        assert_equal(&source, &cluster.nodes[0]);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_cut_off_end_is_left_out_with_its_whole_transaction() {
    let cluster = Cluster::start(1, &["--groups", "2"]);
    let preamble = rdb(&[&b"\xfa\x0caof-preamble\xc0\x01"[..], &string_record("a", "1")].concat());
    let start = commands("PEXPIREAT a 9;INCR a;RENAME a b;PERSIST b");
    let end = commands("MULTI;INCR b;EXEC");
    for kept in [0, 1, 10, 15, 36, end.len() - 1, end.len()] {
        fs::write(cluster.directory().join("old"), [&preamble, &start, &end[..kept]].concat()).unwrap();
        let printed = succeed(&cluster, &["import", "old", "--replace"]);
        assert_eq!(printed.contains("cut off"), kept % end.len() > 0, "{kept}: {printed}");
        assert_eq!(cluster.nodes[0].ask(&["GET", "b"]).text(), if kept == end.len() { "3" } else { "2" });
    }
}

#[test]
fn the_writes_of_modules_have_the_effect_that_they_had_at_the_source() {
    let cluster = Cluster::start(1, &[]);
    let writes = commands(
        "JSON.SET a $ 1;PEXPIREAT a 9;JSON.SET a . 2;JSON.SET b $ {\"x\":1};JSON.DEL b $.x;JSON.SET c $ [1,2];JSON.DEL c $[0:];\
         JSON.SET d $ [true,\"s\",3];JSON.CLEAR d $[*];JSON.ARRTRIM d $ -1 1;\
         BF.RESERVE f 0.001 1 NONSCALING;BF.ADD f x;BF.ADD f y",
    );
    for (field, expected) in [
        (&b"\xfa\x09redis-ver\x058.0.0"[..], "(nil);(nil);(nil);[];1"),
        (b"\xfa\x09redis-ver\x057.4.2", "(nil);{};[];[];1"),
        (b"", "(nil);{};[];[];1"),
        (b"\xfa\x0avalkey-ver\x019", "2;{};[];[false,\"\"];1"),
    ] {
        fs::write(cluster.directory().join("a.aof"), [&rdb(field)[..], &writes].concat()).unwrap();
        succeed(&cluster, &["import", "a.aof", "--replace"]);
        assert_eq!(
            say(&mut cluster.nodes[0].connect(), "JSON.GET a;JSON.GET b;JSON.GET c;JSON.GET d;BF.CARD f"),
            expected
        );
    }
}

#[test]
#[ignore = "ci"]
fn ci_damage_elsewhere_imports_nothing() {
    let cluster = Cluster::start(1, &[]);
    let sound = commands("SET k v");
    let manifest = |name| format!("file {name} seq 1 type i\nfile a.aof seq 2 type i\n").into_bytes();
    for (name, file, expected) in [
        ("a.aof", [&sound[..], b"\0\0\0", &sound, b"\0"].concat(), "damaged after byte 27. Redis refuses"),
        ("a.aof", [&rdb(b"")[..], &sound, b"?"].concat(), "damaged after byte 45"),
        ("a.aof", commands("EVAL return 0"), "logged a script instead of its writes"),
        ("a.aof", commands("EVALSHA 0123 0"), "run BGREWRITEAOF"),
        ("a.aof", commands("SELECT 20;SET k v"), "import from that server with --skip-unsupported"),
        ("a.aof", commands("SET k v;ARSET t 1 1"), "cannot replay the command \"ARSET\""),
        ("a.aof", commands("SET k v;INCR k"), "INCR \"k\" failed"),
        ("a.aof", commands("BF.RESERVE f 1e-323 1;BF.MADD f a b c"), "BF.MADD \"f\" failed"),
        ("a.1.incr.aof", sound[..9].to_vec(), "name its directory"),
        ("a.manifest", manifest("a.1.incr.aof"), "a.1.incr.aof: the last command or transaction is cut off"),
        ("a.manifest", manifest("missing"), "missing: No such file"),
        ("a.manifest", manifest("../a.aof"), "not the manifest"),
    ] {
        fs::write(cluster.directory().join(name), file).unwrap();
        fail(&cluster, &["import", name], expected);
    }
    assert_eq!(cluster.nodes[0].ask(&["DBSIZE"]).text(), "0");
}

#[test]
#[ignore = "ci"]
fn ci_a_zeroed_tail_is_named_with_the_size_to_which_the_file_has_to_be_cut() {
    let cluster = Cluster::start(1, &[]);
    let last = commands("MULTI;SET k lost;EXEC");
    let path = cluster.directory().join("a.aof");
    for sound in [commands("SET k v"), rdb(&string_record("k", "v"))] {
        for kept in [0, 2, 15, 40, last.len() - 1] {
            fs::write(&path, [&sound, &last[..kept], &[0; 9000]].concat()).unwrap();
            fail(&cluster, &["import", "a.aof", "--replace"], &format!("`truncate -s {}`", sound.len()));
        }
        fs::File::options().write(true).open(&path).and_then(|file| file.set_len(sound.len() as u64)).unwrap();
        succeed(&cluster, &["import", "a.aof", "--replace"]);
        assert_eq!(say(&mut cluster.nodes[0].connect(), "GET k;FLUSHALL"), "v;OK");
    }
}

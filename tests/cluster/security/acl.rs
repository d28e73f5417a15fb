//! ACL rules and the ACL command, on one node.

use kvorum_command::{Flag, Row, Run, table};

use crate::harness::requests::{check, say};
use crate::harness::users::{NO_KEY, log_in};
use crate::harness::{Cluster, Connection, Node, encode};

const NO_CHANNEL: &str = "NOPERM No permissions to access a channel";

/// Gives the user `app` just these rules, and logs in.
fn user_with(node: &Node, rules: &str) -> Connection {
    check(&mut node.connect(), &[(&format!("ACL SETUSER app reset on >sesame {rules}"), "OK")]);
    log_in(node, "app")
}

/// The shortest request for the row. Every argument is 1, which also serves as a count of keys.
fn request_for(row: &Row) -> String {
    let words = row.name.split('|').chain(std::iter::repeat("1"));
    words.take(row.arity.unsigned_abs().into()).collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "ci"]
fn ci_every_command_is_refused_without_auth_and_without_its_permission() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let rows = table::rows_and_subcommands().filter(|row| !matches!(row.run, Run::Container));
    let (open, rows): (Vec<&Row>, Vec<&Row>) = rows.partition(|row| row.has(Flag::NoAuth));
    assert_eq!(open.iter().map(|row| row.name).collect::<Vec<_>>(), ["hello", "auth", "quit", "reset", "cluster|peer"]);

    let each_by_name: Vec<String> = rows.iter().map(|row| format!("-{}", row.name)).collect();
    for rules in ["-@all", "+@all -@fast -@slow", &format!("+@all {}", each_by_name.join(" "))] {
        let client = &mut user_with(node, &format!("~* &* {rules}"));
        for row in &rows {
            let refusal = format!("NOPERM User app has no permissions to run the '{}' command", row.name);
            check(client, &[(&request_for(row), &refusal)]);
        }
    }

    let client = &mut user_with(node, "+@all ~other &other");
    for row in rows.iter().filter(|row| !row.key_specs.is_empty() && row.name != "sunsubscribe") {
        let request = match row.name {
            "xread" => "xread streams k 0".to_owned(),
            "xreadgroup" => "xreadgroup group g c streams k 0".to_owned(),
            _ if row.has(Flag::NoMandatoryKeys) => request_for(row) + " k",
            _ => request_for(row),
        };
        check(client, &[(&request, if row.has(Flag::Pubsub) { NO_CHANNEL } else { NO_KEY })]);
    }

    check(client, &[("ACL SETUSER default off", "OK")]);
    let stranger = &mut node.connect();
    rows.iter().for_each(|row| check(stranger, &[(&request_for(row), "NOAUTH")]));
}

#[test]
fn keys_channels_and_selectors_limit_a_user() {
    let cluster = Cluster::start(1, &[]);
    let rules = "+@all -config +config|get -select +select|1 %R~r* %W~w* ~a* &news.* (+get +copy ~s*)";
    check(
        &mut user_with(&cluster.nodes[0], rules),
        &[
            ("GET r ; SET w 1 ; STRLEN w ; INCR a ; COPY r w ; GET s", "(nil) ; OK ; 1 ; 1 ; 0 ; (nil)"),
            ("SET r 1", NO_KEY),
            ("GET w", NO_KEY),
            ("SET w 2 GET", NO_KEY),
            ("MGET a b", NO_KEY),
            ("COPY s w", NO_KEY),
            ("SORT r STORE w STORE r", NO_KEY),
            ("SORT r BY a*", "ERR BY option of SORT denied due to insufficient ACL"),
            ("SORT_RO r GET a*", "ERR GET option of SORT denied due to insufficient ACL"),
            ("SORT r BY nosort GET # STORE w", "0"),
            ("CONFIG GET timeout ; CONFIG SET timeout 1", "timeout 0 ; NOPERM"),
            ("SELECT 1 ; SELECT 2", "OK ; NOPERM"),
            ("ACL DRYRUN app GET w", "User app has no permissions to access the 'w' key"),
            ("PUBLISH news.a hello", "0"),
            ("SUBSCRIBE news.a other", NO_CHANNEL),
            ("PSUBSCRIBE news.a*", NO_CHANNEL),
            ("PSUBSCRIBE news.*", "psubscribe"),
            ("RESET ; ACL WHOAMI", "RESET ; default"),
        ],
    );
    check(&mut user_with(&cluster.nodes[0], "+sort %R~* ~w"), &[("SORT r BY a* STORE w", "0")]);
}

#[test]
fn changing_the_cluster_needs_the_admin_category_and_reports_do_not() {
    let cluster = Cluster::start(1, &[]);
    for rules in ["+@all -@admin", "+@all -@dangerous", "+cluster|kvorum", "+@all -@admin +cluster|kvorum"] {
        let client = &mut user_with(&cluster.nodes[0], rules);
        check(client, &[("CLUSTER KVORUM STATUS", "{"), ("CLUSTER KVORUM info", "cluster_state:ok")]);
        for question in
            ["PAUSE", "SET-GROUPS 2", "RESET-GROUPS 1", "MOVE 1 1", "REMOVE x", "PROBE", "MEMBERS", "JOIN x"]
        {
            check(client, &[(&format!("CLUSTER KVORUM {question}"), "NOPERM")]);
        }
        check(client, &[("CLUSTER FORGET x", "NOPERM"), ("CLUSTER FAILOVER", "NOPERM")]);
    }
    let admin = &mut user_with(&cluster.nodes[0], "+@admin");
    check(admin, &[("CLUSTER KVORUM PAUSE ; CLUSTER KVORUM STATUS", "OK ; {")]);
}

#[test]
fn a_bad_rule_changes_nothing() {
    let cluster = Cluster::start(1, &[]);
    let admin = &mut cluster.nodes[0].connect();
    check(admin, &[("ACL SETUSER app %R~a %W~a +GET -module (+set ~b)", "OK")]);
    let too_long = format!("~{}", "k".repeat(70_000));
    for rule in ["+nothing", "+@nothing", "%~k", "~a\n+@all", "(+get", "(on)", "#12", "<none", "~* ~k", &too_long] {
        check(admin, &[(&format!("ACL SETUSER app on {rule}"), "ERR")]);
    }
    let listed = "user app off sanitize-payload ~a resetchannels -@all +get -module (~b resetchannels -@all +set) \
                  user default on nopass sanitize-payload ~* &* +@all";
    check(
        admin,
        &[
            ("ACL DELUSER app default", "ERR The 'default' user"),
            ("ACL LIST", listed),
            ("CLIENT KILL USER joe", "ERR No such user 'joe'"),
        ],
    );
}

#[test]
fn requirepass_guards_the_default_user_until_acl_gives_it_passwords() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let admin = &mut cluster.nodes[0].connect();
    check(admin, &[("CONFIG SET requirepass old ; ACL SETUSER default nopass -keys", "OK ; OK")]);
    check(&mut node.connect(), &[("PING", "NOAUTH"), ("AUTH x", "WRONGPASS"), ("AUTH old ; KEYS *", "OK ; NOPERM")]);
    check(admin, &[("ACL SETUSER default >one >two", "OK")]);
    check(&mut node.connect(), &[("AUTH old", "WRONGPASS"), ("AUTH one ; AUTH default two", "OK ; OK")]);
    check(admin, &[("ACL SETUSER default <one", "OK"), ("AUTH one", "WRONGPASS")]);
    check(admin, &[("ACL SETUSER default off", "OK"), ("AUTH two", "WRONGPASS")]);
}

#[test]
fn no_password_or_hash_shows_in_logs_reports_or_errors() {
    let cluster = Cluster::start(1, &["--slowlog-log-slower-than", "0", "--log-level", "debug"]);
    let node = &cluster.nodes[0];
    let monitor = &mut node.connect();
    check(monitor, &[("MONITOR", "OK")]);
    let client = &mut user_with(node, "+@all");
    let hash = node.ask(&["ACL", "GETUSER", "app"]).items()[3].text();
    let mut shown = say(
        client,
        "ACL SETUSER app <sesame2 ; ACL SETUSER app #sesame ; ACL SETUSER app (>sesame) ; ACL SETUSER app (>sesame ; \
         ACL SETUSER app >open sesame ; ACL DRYRUN app AUTH sesame ; AUTH nobody sesame ; HELLO 2 AUTH app sesame ; \
         MULTI ; ACL SETUSER app >sesame ; EXEC ; SLOWLOG GET -1 ; ACL LOG ; CLUSTER KVORUM EVENTS ; \
         CLUSTER KVORUM STATUS ; ECHO end",
    );
    while !shown.ends_with("\"end\"") {
        shown += &monitor.receive().unwrap().text();
    }
    shown += &node.log();
    assert!(shown.contains("ACL SETUSER (redacted)") && !shown.contains("sesame") && !shown.contains(&hash), "{shown}");
    let stored = String::from_utf8_lossy(&std::fs::read(node.directory.join("node.kvn")).unwrap()).into_owned();
    assert!(stored.contains(&hash) && !stored.contains("sesame"));
}

#[test]
fn each_request_in_a_run_of_like_requests_is_checked_by_itself() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.nodes[0].connect();
    for words in [&["ACL", "SETUSER", "reader", "on", ">sesame", "~own*", "+@all"][..], &["AUTH", "reader", "sesame"]] {
        assert_eq!(client.call(words).unwrap().text(), "OK");
    }
    let pipeline: [(&[&str], &str); 8] = [
        (&["SET", "own", "1"], "OK"),
        (&["set", "other", "1"], "NOPERM"),
        (&["GET", "own"], "1"),
        (&["GET", "other"], "NOPERM"),
        (&["GET", "own", "own"], "ERR wrong number of arguments"),
        (&["gEt", "own"], "1"),
        (&["OBJECT", "ENCODING", "own"], "int"),
        (&["object|encoding", "ENCODING", "own"], "ERR unknown command"),
    ];
    client.send_raw(&pipeline.iter().flat_map(|(words, _)| encode(words)).collect::<Vec<_>>()).unwrap();
    for (words, expected) in pipeline {
        let reply = client.receive().unwrap().text();
        assert!(reply.starts_with(expected), "{words:?}: {reply}");
    }
}

//! What a new user meets: `kvorum local` as the README runs it, plain mode on a sharded cluster, and the two kinds of
//! slot.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::harness::flags::{SPREAD, timers_unless_named};
use crate::harness::host::VIOLATION;
use crate::harness::http_client::get;
use crate::harness::membership::{address, group_count, operate};
use crate::harness::moves::place;
use crate::harness::requests::{connect, say};
use crate::harness::{
    Cluster, Connection, HTTP_OFFSET, KVORUM, LONG_WAIT, Node, eventually, free_ports, send_signal, skip,
};

/// Runs `kvorum WORDS` in `directory`, on `count` free ports, until it is ready. The result asks the first port.
fn start_local(directory: &Path, words: &str, count: usize) -> Node {
    let are_consecutive = |ports: &Vec<u16>| ports.windows(2).all(|pair| pair[0] + 1 == pair[1]);
    let port = std::iter::repeat_with(|| free_ports(count)).find(are_consecutive).expect("it goes on for ever")[0];
    let flags = format!("{words} --port {port}").split(' ').map(str::to_owned).collect();
    let mut local = Node::new(port, directory.join("terminal"), flags);
    local.program = ["env", "-C", &directory.display().to_string(), KVORUM].map(str::to_owned).to_vec();
    timers_unless_named(&[]).iter().for_each(|(name, value)| local.set_environment(name, value));
    local.start();
    eventually(LONG_WAIT, || local.log(), || local.log().contains("Ready after"));
    local
}

/// What the README has a reader type into one terminal, and what it says that the terminal shows.
struct Terminal {
    commands: Vec<String>,
    output: Vec<String>,
}

/// The README's two terminals: the first runs the cluster, and the second its clients.
fn readme_terminals() -> [Terminal; 2] {
    let readme = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/README.md")).expect("the README exists");
    let terminals = readme.split("```console\n").skip(1).map(|block| {
        let lines = || block.lines().take_while(|line| *line != "```");
        Terminal {
            commands: lines().filter_map(|line| line.strip_prefix("$ ")).map(str::to_owned).collect(),
            output: lines().filter(|line| !line.starts_with("$ ")).map(str::to_owned).collect(),
        }
    });
    terminals.collect::<Vec<_>>().try_into().unwrap_or_else(|_| panic!("the README has two console blocks"))
}

/// The rest of the banner's line that begins with `label`.
fn banner_line<'a>(banner: &'a str, label: &str) -> &'a str {
    let rest = banner.lines().find_map(|line| line.strip_prefix("  ")?.strip_prefix(label));
    rest.unwrap_or_else(|| panic!("no line {label}: {banner}")).trim_start()
}

/// The process id that the banner gives for a node.
fn process_of<'a>(banner: &'a str, name: &str) -> &'a str {
    let id = banner_line(banner, name).split(", ").find_map(|part| part.strip_prefix("process "));
    id.unwrap_or_else(|| panic!("no process of {name}: {banner}"))
}

/// Checks that the status and the page at a client port show that a node is down, and returns the status.
fn status_with_a_node_down(directory: &Path, port: u16) -> String {
    let asked = Node::new(port, directory.join("asked"), Vec::new());
    let status = || operate(&asked, &["status"]).unwrap_or_else(|error| error);
    eventually(LONG_WAIT, status, || status().contains("1 node(s) DOWN"));
    let page = || String::from_utf8_lossy(&get(&asked, "/").body).into_owned();
    eventually(LONG_WAIT, page, || page().contains("1 node(s) DOWN"));
    status()
}

#[test]
#[ignore = "ci"]
fn ci_a_local_cluster_with_a_proxy_starts_without_a_warning_or_advice_against_itself() {
    let directory = tempfile::tempdir().unwrap();
    let mut local = start_local(directory.path(), "local --proxy", 4);
    let banner = local.log();
    assert_eq!(local.stop(), Some(0));
    assert!(!banner.contains("sharded") && !banner.contains("less than was asked for"), "{banner}");
}

#[test]
#[ignore = "long"]
fn the_readmes_lines_count_exactly_through_a_kill_of_the_leader() {
    if Command::new("redis-cli").arg("--version").output().is_err() {
        return skip("`redis-cli`");
    }
    let [first, second] = readme_terminals();
    let directory = tempfile::tempdir().unwrap();
    let mut local =
        start_local(directory.path(), first.commands[0].strip_prefix("cargo run --release -- ").unwrap(), 4);

    // The banner differs from the README's only in its numbers.
    let banner = local.log();
    let without_digits = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
    for line in &first.output {
        assert!(without_digits(&banner).lines().any(|shown| shown == without_digits(line)), "{line}\n{banner}");
    }
    assert!(banner_line(&banner, "node-1").ends_with(", leader"), "{banner}");

    // Only the address differs, because other tests run beside this one.
    let script = second.commands.join("\n").replace("-p 7004", &format!("-h 127.0.0.1 -p {}", local.port + 3));
    let done = Command::new("sh").args(["-ec", &script]).current_dir(directory.path()).output().unwrap();
    assert!(done.status.success() && done.stderr.is_empty(), "{done:?}\n{}", local.log());
    // redis-cli quotes a string only for a terminal.
    let expected: Vec<_> = second.output.iter().map(|line| line.trim_matches('"')).collect();
    let shown = String::from_utf8(done.stdout).unwrap();
    assert_eq!(shown.lines().collect::<Vec<_>>(), expected, "{VIOLATION}another count\n{}", local.log());
    assert!(expected.iter().all(|count| script.contains(&format!(" -r {count} "))) && !expected.is_empty());
    eventually(LONG_WAIT, || local.log(), || local.log().contains("node-1 | stopped (signal: 9"));
    assert_eq!(local.stop(), Some(0));
}

#[test]
#[ignore = "long"]
fn the_printed_addresses_outlive_the_printed_process_of_the_first_node() {
    for (words, port_count, spare_offset) in [("local --plain", 4, 3), ("local", 3, 1)] {
        let directory = tempfile::tempdir().unwrap();
        let mut local = start_local(directory.path(), words, port_count);
        let banner = local.log();
        let port = local.port + spare_offset;
        let page = format!("http://127.0.0.1:{}", port + HTTP_OFFSET);
        if words.contains("--plain") {
            assert_eq!(banner_line(&banner, "look"), format!("kvorum cluster status --node 127.0.0.1:{port}"));
            assert_eq!(banner_line(&banner, "page"), page);
            let pid_file = fs::read_to_string(directory.path().join("kvorum-plain/node-1.pid")).unwrap();
            assert_eq!(pid_file.trim_end(), process_of(&banner, "node-1"));
        } else {
            assert_eq!(banner_line(&banner, "spare"), format!("port {port} and {page}, if you kill node-1"));
            assert!(banner.contains(", leader of group"), "{banner}");
        }
        assert!(send_signal("KILL", process_of(&banner, "node-1")));
        eventually(LONG_WAIT, || local.log(), || local.log().contains("node-1 | stopped (signal: 9"));
        assert!(!directory.path().join("kvorum-plain/node-1.pid").exists());
        let status = status_with_a_node_down(directory.path(), port);
        let rows = status.lines().skip_while(|row| !row.starts_with("NODE")).skip(1);
        assert!(rows.take(3).is_sorted(), "{status}");
        assert_eq!(status.contains("MOVED"), !words.contains("--plain"), "{status}");
        assert_eq!(local.stop(), Some(0));
    }
}

#[test]
#[ignore = "long"]
fn the_readmes_run_command_serves_a_plain_clients_first_write() {
    let [first, _] = readme_terminals();
    let words = first.commands[0].strip_prefix("cargo run --release -- ").unwrap();
    assert_eq!(words, "local --plain");
    let directory = tempfile::tempdir().unwrap();
    let mut local = start_local(directory.path(), words, 4);
    let banner = local.log();
    let port = banner.split_once("connect   redis://127.0.0.1:").unwrap().1.split(' ').next().unwrap();
    assert_eq!((port.parse(), banner.matches("redis-cli").count()), (Ok(local.port + 3), 1), "{banner}");
    let client = &mut Connection::open(local.port + 3).unwrap();
    client.set_timeout(LONG_WAIT);
    assert_eq!(say(client, "SET foo 1 ; MULTI ; INCR foo ; RENAME foo bar ; EXEC"), "OK ; OK ; QUEUED ; QUEUED ; 2 OK");
    assert_eq!(group_count(&local), 1);
    assert!(directory.path().join("kvorum-plain").exists() && !directory.path().join("kvorum-local").exists());
    assert_eq!(local.stop(), Some(0));
}

#[test]
fn the_banner_of_a_sharded_cluster_names_the_plain_one_and_the_status_page() {
    let directory = tempfile::tempdir().unwrap();
    let mut local = start_local(directory.path(), "local --nodes 1", 1);
    let banner = local.log();
    let port = local.port;
    for text in [&format!("redis-cli -c -p {port}"), &format!("http://127.0.0.1:{}", port + 1000), "local --plain"] {
        assert!(banner.contains(text), "{text}: {banner}");
    }
    assert_eq!(local.stop(), Some(0));
}

#[test]
#[ignore = "ci"]
fn ci_the_status_explains_slots_and_locate_finds_a_key() {
    let sharded =
        "\neach of the 1024 slots holds 16 of the 16384 key slots that MOVED names: see `kvorum cluster locate";
    let plain = "\n`kvorum cluster locate KEY` names the slot and the group of a key";
    for (flags, explanation, key, key_slot) in
        [(&[][..], sharded, "foo", "12182"), (SPREAD, plain, "cache:{foo}", "12182"), (SPREAD, plain, "foo", "0")]
    {
        let cluster = Cluster::start(1, &[&["--groups", "3"], flags].concat());
        let node = &cluster.nodes[0];
        assert_eq!(say(&mut connect(node), &format!("GET {key}")), "(nil)");
        // A node reports its mode to the cluster shortly after its start.
        let status = || operate(node, &["status"]).unwrap();
        eventually(LONG_WAIT, status, || status().contains(explanation));
        let (slot, group) = place(&cluster, 0, key).unwrap();
        let home = if key_slot == "0" { " (at home)" } else { "" };
        let leader = address(node);
        let expected = format!("key slot  {key_slot}{home}\nslot      {slot}\ngroup     {group}\nleader    {leader}\n");
        assert_eq!(operate(node, &["locate", key]), Ok(expected));
    }
}

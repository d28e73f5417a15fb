//! Real nodes as child processes, alone and in clusters.

use std::collections::HashMap;
use std::fs::File;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use super::cgroup::Cgroup;
use super::flags::timers_unless_named;
use super::host::{Stopwatch, VIOLATION};
use super::ports::{HTTP_OFFSET, LOOPBACK, free_ports};
use super::waiting::eventually;
use super::wire::{ClusterClient, Connection, Reply};

const READY_WAIT: Duration = Duration::from_secs(60);
const TAIL_LINES: usize = 25;

/// The binary under test.
pub const KVORUM: &str = env!("CARGO_BIN_EXE_kvorum");

/// One node: its ports, its directory and its process.
pub struct Node {
    pub host: Ipv4Addr,
    pub port: u16,
    pub directory: PathBuf,
    /// What is started, up to the flags.
    pub program: Vec<String>,
    pub flags: Vec<String>,
    /// The limits that every start of the node runs in.
    pub cgroup: Option<Cgroup>,
    environment: HashMap<String, String>,
    child: Option<Child>,
    /// How a process of this node has last ended without success, unless [`Self::kill`] ended it.
    failure: Option<ExitStatus>,
    /// Only [`Self::kill`] has found out about that end, so the test did not expect it.
    has_died_unnoticed: bool,
}

impl Node {
    /// On this machine's own address.
    pub fn new(port: u16, directory: PathBuf, flags: Vec<String>) -> Self {
        let program = vec![KVORUM.to_owned(), "server".to_owned()];
        let environment = HashMap::new();
        Self {
            host: LOOPBACK,
            port,
            directory,
            program,
            flags,
            cgroup: None,
            environment,
            child: None,
            failure: None,
            has_died_unnoticed: false,
        }
    }

    pub fn start(&mut self) {
        assert!(self.child.is_none(), "the node runs already");
        let log = File::options().create(true).append(true).open(self.log_path()).expect("a log file");
        let words = [&self.program[..], &self.flags].concat();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        if let Some(cgroup) = &self.cgroup {
            command = cgroup.command(&words);
        }
        // Variables that steer the tests, or the developer's own node, are not this node's settings.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KVORUM_")) {
            command.env_remove(name);
        }
        if self.program.iter().any(|word| word == "server") {
            command.envs(timers_unless_named(&self.flags));
        }
        let child = command
            .envs(&self.environment)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        if let Some(cgroup) = &self.cgroup {
            cgroup.note_start(child.id());
        }
        self.child = Some(child);
    }

    pub fn set_environment(&mut self, name: &str, value: &str) {
        self.environment.insert(name.to_owned(), value.to_owned());
    }

    pub fn replace_flag(&mut self, flag: &str, value: &str) {
        let position = self.flags.iter().position(|word| word == flag).expect("the flag is set");
        self.flags[position + 1] = value.to_owned();
    }

    pub fn remove_flag(&mut self, flag: &str) {
        let position = self.flags.iter().position(|word| word == flag).expect("the flag is set");
        self.flags.drain(position..position + 2);
    }

    pub fn log_path(&self) -> PathBuf {
        self.directory.with_extension("log")
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    /// Whether its process has ended by itself.
    pub fn has_ended(&mut self) -> bool {
        self.try_wait().is_some()
    }

    fn try_wait(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().expect("a child")?;
        Some(self.note_end(status))
    }

    fn note_end(&mut self, status: ExitStatus) -> ExitStatus {
        self.child = None;
        if !status.success() {
            self.failure = Some(status);
        }
        status
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    pub fn signal(&self, name: &str) {
        assert!(send_signal(name, &self.pid().to_string()));
    }

    /// Until every thread of a node that was sent SIGSTOP stands still.
    pub fn wait_stopped(&self) {
        let tasks = format!("/proc/{}/task", self.pid());
        eventually(
            Duration::from_secs(5),
            || "the process stands still".to_owned(),
            || {
                let threads = std::fs::read_dir(&tasks).expect("the process is there");
                threads.flatten().all(|thread| {
                    let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
                    stat.rsplit(')').next().is_some_and(|fields| fields.trim_start().starts_with('T'))
                })
            },
        );
    }

    /// kill -9.
    pub fn kill(&mut self) {
        assert!(self.child.is_some(), "the node runs");
        self.has_died_unnoticed |= self.try_wait().is_some_and(|status| !status.success());
        if let Some(mut child) = self.child.take() {
            // A paused process takes the kill as well.
            child.kill().expect("kills");
            child.wait().expect("ends");
        }
    }

    /// SIGTERM; the exit code.
    pub fn stop(&mut self) -> Option<i32> {
        self.signal("TERM");
        let status = self.child.as_mut().expect("the node runs").wait().expect("ends");
        self.note_end(status).code()
    }

    /// Waits for the process to end by itself; the exit code.
    pub fn wait(&mut self, limit: Duration) -> Option<i32> {
        let waited = Stopwatch::start();
        assert!(self.child.is_some(), "the node runs");
        loop {
            if let Some(status) = self.try_wait() {
                return status.code();
            }
            assert!(!waited.is_over(limit), "the node did not end:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Removes everything the node knew.
    pub fn wipe(&mut self) {
        assert!(self.child.is_none(), "the node still runs");
        std::fs::remove_dir_all(&self.directory).expect("wipes");
    }

    pub fn address(&self) -> SocketAddr {
        (self.host, self.port).into()
    }

    pub fn connect(&self) -> Connection {
        let mut connection = None;
        eventually(
            READY_WAIT,
            || format!("node {} accepts\n{}", self.port, self.log()),
            || {
                connection = Connection::open_at(self.address()).ok();
                connection.is_some()
            },
        );
        connection.expect("connected")
    }

    /// One call on a connection of its own; an error text if it could not be made.
    pub fn ask(&self, words: &[&str]) -> Reply {
        match Connection::open_at(self.address()).and_then(|mut connection| connection.call(words)) {
            Ok(reply) => reply,
            Err(error) => Reply::Error(error.to_string()),
        }
    }

    /// The whole answer of a page of the HTTP port; an error text if there is none.
    pub fn ask_http(&self, path: &str) -> String {
        let asked = || {
            let mut connection = Connection::open_at((self.host, self.port + HTTP_OFFSET).into())?;
            connection.send_raw(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
            let mut answer = String::new();
            connection.reader().read_to_string(&mut answer)?;
            Ok(answer)
        };
        asked().unwrap_or_else(|error: std::io::Error| error.to_string())
    }

    pub fn is_ready(&self) -> bool {
        let words: &[&str] = if self.is_plain() { &["CLUSTER", "KVORUM", "INFO"] } else { &["CLUSTER", "INFO"] };
        self.ask(words).text().contains("cluster_state:ok")
    }

    /// Whether its flags say `--cluster-enabled no`, or imply it.
    pub fn is_plain(&self) -> bool {
        self.flags.windows(2).any(|words| words == ["--cluster-enabled", "no"] || words[0] == "--cache")
    }
}

impl Drop for Node {
    /// § A node's death or failed assertion must not pass for a slow machine, after which `.ci/test` repeats a test.
    fn drop(&mut self) {
        if self.child.is_some() {
            self.kill();
        }
        let log = self.log();
        let port = self.port;
        let has_test_failed = std::thread::panicking();
        let panic = log.find("panicked at").map(|start| log[start..].lines().take(TAIL_LINES).collect::<Vec<_>>());
        let death = self.failure.filter(|_| has_test_failed || self.has_died_unnoticed);
        let ending = death.map(|status| format!("ended with {status}\n{}", self.log_tail()));
        if let Some(what) = panic.map(|lines| lines.join("\n")).or(ending) {
            assert!(has_test_failed, "{VIOLATION}node {port} has {what}");
            println!("{VIOLATION}node {port} has {what}");
        }
        if has_test_failed {
            // Only the log says why a node has closed its subscribers.
            for line in log.lines().filter(|line| line.contains("subscribers may have missed")).take(TAIL_LINES) {
                println!("node {port} has logged: {line}");
            }
        }
        if has_test_failed && (self.is_plain() || self.program.iter().any(|word| word == "proxy")) {
            // No election explains a MOVED then; see `.ci/noise.py`.
            println!("node {port} redirects no client");
        }
    }
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    /// Removed with the cluster.
    directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts `count` founding nodes and waits until each answers for all slots.
    pub fn start(count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::prepare(count, flags);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        cluster
    }

    /// Ports and directories, with nothing started.
    pub fn prepare(count: usize, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let ports = free_ports(count);
        let list = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
        let node = |port: u16| Self::node(directory.path(), port, count, &list, flags);
        let nodes = ports.iter().map(|port| node(*port)).collect();
        Self { nodes, directory }
    }

    fn node(directory: &Path, port: u16, count: usize, list: &str, flags: &[&str]) -> Node {
        let data = directory.join(format!("node-{port}"));
        let mut words =
            vec!["--port".to_owned(), port.to_string(), "--data-dir".to_owned(), data.display().to_string()];
        if count > 1 {
            words.extend(["--initial-cluster".to_owned(), list.to_owned()]);
        }
        words.extend(flags.iter().map(|flag| (*flag).to_owned()));
        Node::new(port, data, words)
    }

    /// A node that is not part of the cluster yet, with these flags beside its port and directory; not started.
    pub fn add(&mut self, flags: &[&str]) -> usize {
        let node = Self::node(self.directory.path(), free_ports(1)[0], 1, "", flags);
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// For what a test needs beside the nodes' own.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.port).collect()
    }

    pub fn client(&self) -> ClusterClient {
        ClusterClient::new(&self.ports())
    }

    pub fn wait_ready(&self) {
        for node in &self.nodes {
            // What it waits for is with the others.
            let logs = || self.nodes.iter().map(Node::log).collect::<Vec<_>>().join("\n----\n");
            eventually(READY_WAIT, || format!("node {} is ready\n{}", node.port, logs()), || node.is_ready());
        }
    }

    /// The node that leads the group of `key`.
    pub fn leader_of(&self, key: &str) -> usize {
        let mut leader = None;
        eventually(
            READY_WAIT,
            || format!("{key} has a leader"),
            || {
                leader = self.nodes.iter().position(|node| {
                    // A plain node answers for keys that it does not lead.
                    let is_named =
                        || node.ask(&["CLUSTER", "HASHSLOT", key]).text().ends_with(&node.address().to_string());
                    node.child.is_some()
                        && (!node.is_plain() || is_named())
                        && matches!(node.ask(&["GET", key]), Reply::Bulk(_) | Reply::Null)
                });
                leader.is_some()
            },
        );
        leader.expect("found")
    }
}

/// Says whether the signal was sent. A slim system has `kill` only as a part of its shell.
pub fn send_signal(name: &str, pid: &str) -> bool {
    Command::new("sh").args(["-c", r#"kill -s "$0" "$1""#, name, pid]).status().expect("sh runs").success()
}

#[test]
#[cfg(target_os = "linux")]
fn a_death_that_no_test_has_looked_for_fails_the_test() {
    let cluster = Cluster::start(1, &[]);
    cluster.nodes[0].signal("KILL");
    let state = format!("/proc/{}/status", cluster.nodes[0].pid());
    let is_dead = |text: String| text.contains("(zombie)") && text.contains("Threads:\t1\n");
    eventually(READY_WAIT, || "the node ends".to_owned(), || std::fs::read_to_string(&state).is_ok_and(is_dead));
    let failure = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(cluster))).expect_err("it is noticed");
    assert!(failure.downcast_ref::<String>().is_some_and(|text| text.starts_with(VIOLATION)));
}

//! `kvorum local`: a cluster on this machine, each node a child process running `kvorum server`.
//!
//! A node stops when its standard input ends, of which this process holds the other end: that is how a clean stop is
//! asked for, and it also works when this process is killed. One task per node owns the child; one per node reads its
//! log. All are joined before this returns.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use kvorum_config::daemon::{shutdown_signal, stopped};
use kvorum_config::tls::IdentityFiles;
use kvorum_config::{Config, ConfigError, HostPort, TlsAuthClients, flags_for_proxy};
use kvorum_control::files::{load_proxy_settings, load_settings};
use kvorum_runtime::platform;
use kvorum_runtime::task::{self, Spawn};
use kvorum_topology::ClusterStatus;
use kvorum_transfer::client::{Access, AccessError, AccessFlags, check_started};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::cli::LocalFlags;
use super::cluster_status::ask_status;
use super::local_directory::{self, DirectoryError, Wanted, node_directory_name};
use super::secret_flags::without_secrets;

const READY_TIME_MAX: Duration = Duration::from_secs(30);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the banner waits to name the leaders. Several elections fit into this time.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(10);
const HEALTH_TIME_MAX: Duration = Duration::from_secs(1);
/// A node's own limit for a clean stop is 10 s by default; beyond this it is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(12);
const LINE_BYTES_MAX: u64 = 64 << 10;
/// Lines of a dead node's log that are shown.
const TAIL_LINES: usize = 8;

#[derive(Debug, thiserror::Error)]
enum LocalError {
    #[error("port {0} is in use; choose another with --port")]
    PortInUse(u16),
    #[error("{}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("{0}")]
    Settings(#[from] ConfigError),
    #[error(transparent)]
    Used(#[from] DirectoryError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("cannot start a node: {0}")]
    Spawn(io::Error),
    #[error("cannot watch signals: {0}")]
    Signals(io::Error),
    #[error("node {number} stopped before the cluster was ready ({status}); the end of {}:\n{tail}", log.display())]
    Died { number: u16, status: String, log: PathBuf, tail: String },
    #[error("not ready after {} s: {reason}", READY_TIME_MAX.as_secs())]
    NotReady { reason: String },
    #[error("no node is left")]
    AllDead,
}

/// How one node is started and found.
#[derive(Debug, Clone)]
struct NodePlan {
    /// From 1.
    number: u16,
    address: HostPort,
    flags: Vec<String>,
    log: PathBuf,
    is_proxy: bool,
    /// `None` until the process is started.
    process_id: Option<u32>,
    /// Set unless the user has named the file.
    pid_file: Option<PathBuf>,
}

impl NodePlan {
    fn subcommand(&self) -> &'static str {
        if self.is_proxy { "proxy" } else { "server" }
    }

    /// What stands before the node's lines in the terminal.
    fn name(&self) -> String {
        if self.is_proxy { "proxy".to_owned() } else { format!("node-{}", self.number) }
    }
}

pub fn run_local(flags: &LocalFlags) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("the operating system gives a process an event queue");
    match runtime.block_on(run(flags)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(LocalError::Settings(ConfigError::Flags(error))) => error.exit(),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(flags: &LocalFlags) -> Result<(), LocalError> {
    let dir = flags.dir.clone();
    let mut plans = plan_nodes(flags, &dir);
    // Wrong flags are told once, here, and not by each node.
    let given = load_settings(&plans[0].flags)?.config;
    found_one_group_for_proxy(&mut plans, &given, &dir);
    spread_ports(&mut plans, &given);
    spread_files(&mut plans, &given);
    add_pid_files(&mut plans, &given);
    divide_memory(&mut plans, &given, platform::memory_bytes_max());
    let access = AccessFlags::default().resolve_with(&given)?;
    let removed = || local_directory::check(&dir, Wanted { nodes: flags.nodes, first_port: flags.port });
    let mut proxy = plans.pop_if(|plan| plan.is_proxy);
    for number in removed()? {
        say(&format!("node-{number} | was removed from the cluster, and is not started"));
        plans.retain(|plan| plan.number != number);
    }
    if plans.is_empty() {
        return Err(LocalError::AllDead);
    }
    proxy.iter_mut().for_each(|plan| plan.flags = flags_for_proxy(&plan.flags));
    plans.extend(proxy);
    check_ports(&plans)?;
    std::fs::create_dir_all(&dir).map_err(|source| LocalError::Directory { path: dir.clone(), source })?;

    let (stop, stop_seen) = watch::channel(false);
    let mut nodes = JoinSet::new();
    for plan in &mut plans {
        let (child, log) = spawn_node(plan)?;
        plan.process_id = child.id();
        nodes.start(run_node(plan.clone(), child, log, stop_seen.clone()));
    }
    announce(&plans, flags, &given);
    let outcome = tokio::select! {
        outcome = watch_nodes(&plans, &mut nodes, &access, || removed().unwrap_or_default()) => outcome,
        signal = shutdown_signal(false) => signal.map_err(LocalError::Signals).map(|_| say("\nStopping ...")),
    };
    // The receivers are gone when all nodes have ended.
    let _ = stop.send(true);
    while nodes.join_next().await.is_some() {}
    if outcome.is_ok() {
        say("Stopped.");
    }
    outcome
}

/// A proxy refuses the default groups of cluster mode. An existing cluster keeps its groups.
fn found_one_group_for_proxy(plans: &mut [NodePlan], given: &Config, dir: &Path) {
    let is_new = !dir.join(node_directory_name(1)).exists();
    if is_new && given.cluster_enabled && given.groups.is_none() && plans.iter().any(|plan| plan.is_proxy) {
        plans.iter_mut().for_each(|plan| plan.flags.push("--groups=1".to_owned()));
    }
}

/// Gives each process an equal share of the machine's memory, unless the limit is set.
fn divide_memory(plans: &mut [NodePlan], given: &Config, machine_bytes: Option<u64>) {
    let Some(bytes) = machine_bytes.filter(|_| given.memory_limit.0 == 0) else { return };
    let megabytes = ((bytes / plans.len() as u64) >> 20).max(64);
    plans.iter_mut().for_each(|plan| plan.flags.push(format!("--memory-limit={megabytes}mb")));
}

fn plan_nodes(flags: &LocalFlags, dir: &Path) -> Vec<NodePlan> {
    let address = |index: u16| HostPort { host: "127.0.0.1".to_string(), port: flags.port + index };
    let all = (0..flags.nodes).map(|index| address(index).to_string()).collect::<Vec<_>>().join(",");
    let plan = |index: u16| {
        let is_proxy = index == flags.nodes;
        let name = if is_proxy { "proxy".to_owned() } else { node_directory_name(index + 1) };
        let mut words = flags.server_flags.clone();
        words.extend(flags.cluster_enabled.map(|value| format!("--cluster-enabled={value}")));
        words.extend(flags.is_plain().then(|| "--cluster-enabled=no".to_owned()));
        words.extend(flags.cache.map(|size| format!("--cache={size}")));
        words.extend(flags.spread.iter().map(|prefixes| format!("--spread={prefixes}")));
        words.extend(flags.evict_only.iter().map(|entries| format!("--evict-only={entries}")));
        words.extend([
            format!("--port={}", flags.port + index),
            format!("--data-dir={}", dir.join(&name).display()),
            if is_proxy { format!("--join={all}") } else { format!("--initial-cluster={all}") },
            // Each node's standard error is copied to a log of its own.
            "--logfile=".to_string(),
            "--exit-with-parent".to_string(),
        ]);
        NodePlan {
            number: index + 1,
            address: address(index),
            flags: words,
            log: dir.join(format!("{name}.log")),
            is_proxy,
            process_id: None,
            pid_file: None,
        }
    };
    (0..flags.nodes + u16::from(flags.proxy || flags.is_plain())).map(plan).collect()
}

/// A peer, HTTP or Sentinel port that is given is the first node's; the others follow, as their client ports do.
fn spread_ports(plans: &mut [NodePlan], given: &Config) {
    for (name, port) in
        [("peer-port", given.peer_port), ("http-port", given.http_port), ("sentinel-port", given.sentinel_port())]
    {
        // 0 turns the HTTP server off.
        let Some(port) = port.filter(|port| *port != 0) else { continue };
        for (index, plan) in (0..).zip(plans.iter_mut()) {
            plan.flags.push(format!("--{name}={}", port.saturating_add(index)));
        }
    }
}

/// A Unix socket or pid file that is given is the first node's. The others append their number: `kvorum.sock.2`.
fn spread_files(plans: &mut [NodePlan], given: &Config) {
    for (name, path) in [("unixsocket", &given.unixsocket), ("pidfile", &given.pidfile)] {
        // Absolute, so that a `dir` is not put in front a second time.
        let Some(path) = path.as_ref().and_then(|path| std::path::absolute(path).ok()) else { continue };
        for plan in &mut plans[1..] {
            plan.flags.push(format!("--{name}={}.{}", path.display(), plan.number));
        }
    }
}

/// Unless a pid file is given, each server writes one beside its log, so that a script can kill a node.
fn add_pid_files(plans: &mut [NodePlan], given: &Config) {
    for plan in plans.iter_mut().filter(|plan| !plan.is_proxy && given.pidfile.is_none()) {
        let Ok(path) = std::path::absolute(plan.log.with_extension("pid")) else { continue };
        plan.flags.push(format!("--pidfile={}", path.display()));
        plan.pid_file = Some(path);
    }
}

/// A port in use is the commonest trouble; found here it is one clear line instead of a node's log.
fn check_ports(plans: &[NodePlan]) -> Result<(), LocalError> {
    for plan in plans {
        let load = if plan.is_proxy { load_proxy_settings } else { load_settings };
        let config = load(&plan.flags)?.config;
        let ports = [Some(config.port), Some(config.peer_port()), config.http_port(), config.sentinel_port()];
        for port in ports.into_iter().flatten() {
            TcpListener::bind(("127.0.0.1", port)).map_err(|_| LocalError::PortInUse(port))?;
        }
    }
    Ok(())
}

fn spawn_node(plan: &NodePlan) -> Result<(Child, File), LocalError> {
    let in_log = |source| LocalError::Directory { path: plan.log.clone(), source };
    let log = File::options().create(true).append(true).open(&plan.log).map_err(in_log)?;
    let program = kvorum_runtime::platform::own_program().map_err(LocalError::Spawn)?;
    let child = Command::from(program)
        .arg(plan.subcommand())
        .args(&plan.flags)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        // Ctrl-C in the terminal goes to this process alone, which then stops the nodes in order.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(LocalError::Spawn)?;
    Ok((child, log))
}

/// Owns one node until it ends, by itself or after `stop`.
async fn run_node(
    plan: NodePlan,
    mut child: Child,
    log: File,
    mut stop: watch::Receiver<bool>,
) -> (u16, io::Result<ExitStatus>) {
    let stdin = child.stdin.take().expect("standard input was piped");
    let stderr = child.stderr.take().expect("standard error was piped");
    let name = plan.name();
    let lines = task::spawn(copy_log(name.clone(), stderr, log));
    let status = tokio::select! {
        status = child.wait() => status,
        _ = stopped(&mut stop) => {
            drop(stdin);
            stop_node(&name, &mut child).await
        }
    };
    if let Some(path) = &plan.pid_file {
        // A killed node leaves its file behind, and another process may get its id. A stopped node has removed it.
        let _ = std::fs::remove_file(path);
    }
    if let Err(error) = lines.await {
        eprintln!("{name} | its log could not be read: {error}");
    }
    (plan.number, status)
}

async fn stop_node(name: &str, child: &mut Child) -> io::Result<ExitStatus> {
    match tokio::time::timeout(STOP_TIME_MAX, child.wait()).await {
        Ok(status) => status,
        Err(_) => {
            eprintln!("{name} | did not stop within {} s and was killed", STOP_TIME_MAX.as_secs());
            child.kill().await?;
            child.wait().await
        }
    }
}

/// Everything into the file; warnings, errors and what is no log line (a panic) to the terminal as well.
async fn copy_log(name: String, stderr: ChildStderr, mut log: File) {
    let mut reader = BufReader::new(stderr);
    let mut line = Vec::new();
    while let Ok(count) = (&mut reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await
        && count > 0
    {
        // A full disk must not stop the node for want of a reader.
        let _ = log.write_all(&line);
        let text = String::from_utf8_lossy(&line);
        if !is_routine(&text) {
            eprintln!("{name} | {}", text.trim_end());
        }
        line.clear();
    }
}

fn is_routine(line: &str) -> bool {
    let head: String = line.chars().take(80).collect();
    let text_level = [" INFO ", " DEBUG ", " TRACE "].iter().any(|level| head.contains(level));
    text_level || head.contains("\"level\":\"INFO\"") || head.contains("\"level\":\"DEBUG\"")
}

fn announce(plans: &[NodePlan], flags: &LocalFlags, given: &Config) {
    let (proxies, plans): (Vec<_>, Vec<_>) = plans.iter().partition(|plan| plan.is_proxy);
    let first = &plans[0].address;
    let ports = plans.iter().map(|plan| plan.address.port.to_string()).collect::<Vec<_>>().join(" ");
    let dir = flags.dir.display();
    say(&format!("Kvorum: {} nodes on 127.0.0.1, ports {ports}; data and logs in {dir}", plans.len()));
    let follow = if given.cluster_enabled { "-c " } else { "" };
    let tls = tls_flags(given);
    if let Some(NodePlan { address, .. }) = proxies.first().filter(|_| flags.is_plain()) {
        let scheme = if given.tls { "rediss" } else { "redis" };
        say(&format!("  connect   {scheme}://{address} with any client, or redis-cli -p {}{tls}", address.port));
    } else {
        say(&format!("  connect   redis-cli {follow}-p {}{tls}", first.port));
        proxies.iter().for_each(|proxy| say(&format!("  proxy     redis-cli -p {}{tls}", proxy.address.port)));
    }
    // A proxy outlives any node that the user kills.
    let asked = proxies.first().unwrap_or(&plans[0]);
    say(&format!("  look      kvorum cluster status --node {}{tls}", asked.address));
    if let Some(page) = page_of(asked, given) {
        say(&format!("  page      {page}"));
    }
    // Of fewer than three nodes, none may be killed.
    if let ([], [first, second, _, ..]) = (proxies.as_slice(), plans.as_slice()) {
        let page = page_of(second, given).map(|page| format!(" and {page}")).unwrap_or_default();
        say(&format!("  spare     port {}{page}, if you kill {}", second.address.port, first.name()));
    }
    if let Some(port) = given.sentinel_port() {
        let port_of = |plan: &&NodePlan| port.saturating_add(plan.number - 1).to_string();
        let ports: Vec<_> = plans.iter().map(port_of).collect();
        let proxy = proxies.first().map(|proxy| format!(" (proxy: {})", port_of(proxy))).unwrap_or_default();
        say(&format!("  Sentinel  ports {}{proxy}, master name {}", ports.join(" "), given.sentinel_name));
    }
    if given.cluster_enabled && proxies.is_empty() {
        say("This is a sharded cluster. For a client without cluster support, run `kvorum local --plain` instead.");
    }
    if cfg!(debug_assertions) {
        say("This is a debug build, up to ten times slower than one from `cargo run --release`.");
    }
}

/// The address of the node's status page. `None` if HTTP is off.
fn page_of(plan: &NodePlan, given: &Config) -> Option<String> {
    let scheme = if given.tls { "https" } else { "http" };
    Some(format!("{scheme}://127.0.0.1:{}", given.http_port()?.saturating_add(plan.number - 1)))
}

/// Names each server's process, and what it leads. The leaders are left out if the status is refused.
async fn announce_processes(plans: &[NodePlan], access: &Access) {
    let status = status_with_leaders(&plans[0].address, access).await;
    for plan in plans.iter().filter(|plan| !plan.is_proxy) {
        let process_id = plan.process_id.expect("a child has an id until it is awaited");
        let role = status.as_ref().map(|status| role_text(status, &plan.address)).unwrap_or_default();
        say(&format!("  {:<10}port {}, process {process_id}{role}", plan.name(), plan.address.port));
    }
}

/// Waits for the leaders, because new nodes are healthy before their first election ends. `None` if the node refuses.
async fn status_with_leaders(address: &HostPort, access: &Access) -> Option<ClusterStatus> {
    let deadline = Instant::now() + LEADER_WAIT_MAX;
    loop {
        let address = address.clone();
        let access = access.clone();
        let status = task::spawn_blocking(move || ask_status(&address, &access)).await.ok()?.ok()?;
        if status.groups.iter().all(|group| group.leader.is_some()) || Instant::now() > deadline {
            return Some(status);
        }
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
}

/// What the node at `address` leads, after a comma. Empty if it leads no data group.
fn role_text(status: &ClusterStatus, address: &HostPort) -> String {
    // A node may announce another host, but the ports differ in any case.
    let port = format!(":{}", address.port);
    let Some(node) = status.nodes.iter().find(|node| node.address.ends_with(&port)) else { return String::new() };
    let groups = || status.groups.iter().filter(|group| group.id != 0);
    let led = groups().filter(|group| group.leader.as_ref() == Some(&node.id));
    let led: Vec<_> = led.map(|group| group.id.to_string()).collect();
    match led.as_slice() {
        [] => String::new(),
        [_] if groups().count() == 1 => ", leader".to_owned(),
        [group] => format!(", leader of group {group}"),
        several => format!(", leader of groups {}", several.join(" ")),
    }
}

/// The flags with which redis-cli and the operator commands reach these nodes, each after a space.
fn tls_flags(given: &Config) -> String {
    let authorities = given.tls_ca_cert_file.as_ref().or(given.tls_cert_file.as_ref());
    let Some(authorities) = authorities.filter(|_| given.tls) else { return String::new() };
    let identity = IdentityFiles::of_client(given).filter(|_| given.tls_auth_clients == TlsAuthClients::Yes);
    let identity = identity.map(|own| format!(" --cert {} --key {}", own.certificate.display(), own.key.display()));
    format!(" --tls --cacert {}{}", authorities.display(), identity.unwrap_or_default())
}

/// Watches the node processes. Until the cluster is ready, the exit of any node is fatal. After that an exit is only
/// reported, since users kill nodes of a local cluster on purpose. `removed` gives the numbers of the nodes that are no
/// longer members.
async fn watch_nodes(
    plans: &[NodePlan],
    nodes: &mut JoinSet<(u16, io::Result<ExitStatus>)>,
    access: &Access,
    removed: impl Fn() -> Vec<u16>,
) -> Result<(), LocalError> {
    let plan_of = |number: u16| plans.iter().find(|plan| plan.number == number).expect("it was started by one");
    let started = Instant::now();
    tokio::select! {
        ready = wait_until_ready(plans, access) => ready?,
        Some(Ok((number, status))) = nodes.join_next() => {
            let log = plan_of(number).log.clone();
            return Err(LocalError::Died { number, status: outcome_text(status), tail: tail(&log), log });
        }
    }
    announce_processes(plans, access).await;
    say(&format!("Ready after {:.1} s. Ctrl-C stops all nodes.", started.elapsed().as_secs_f64()));
    while let Some(ended) = nodes.join_next().await {
        let Ok((number, status)) = ended else { continue };
        if removed().contains(&number) {
            say(&format!("node-{number} | has left the cluster"));
            continue;
        }
        let plan = plan_of(number);
        let name = plan.name();
        let flags: Vec<_> = plan.flags.iter().filter(|flag| *flag != "--exit-with-parent").cloned().collect();
        let flags = without_secrets(&flags, "<secret>");
        eprintln!("{name} | stopped ({}), the others go on; its log is {}", outcome_text(status), plan.log.display());
        eprintln!("{name} | start it again with: kvorum {} {}", plan.subcommand(), flags.join(" "));
        eprintln!("{name} | Ctrl-C here does not stop a node that you start yourself");
    }
    Err(LocalError::AllDead)
}

async fn wait_until_ready(plans: &[NodePlan], access: &Access) -> Result<(), LocalError> {
    let deadline = Instant::now() + READY_TIME_MAX;
    for plan in plans {
        while let Err(reason) = health_of(plan.address.clone(), access.clone()).await {
            if Instant::now() > deadline {
                return Err(LocalError::NotReady { reason: format!("node {}: {reason}", plan.number) });
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn health_of(address: HostPort, access: Access) -> Result<(), String> {
    let check = move || check_started(&address, &access, HEALTH_TIME_MAX);
    task::spawn_blocking(check).await.unwrap_or_else(|error| Err(error.to_string()))
}

fn outcome_text(status: io::Result<ExitStatus>) -> String {
    status.map_or_else(|error| error.to_string(), |status| status.to_string())
}

fn tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}

/// One line to standard output, at once, also into a pipe. Nobody may be reading any more: that is no reason to stop.
fn say(line: &str) {
    let _ = writeln!(io::stdout().lock(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(nodes: u16, more: &[&str]) -> LocalFlags {
        let server_flags = more.iter().map(|flag| (*flag).to_string()).collect();
        LocalFlags {
            nodes,
            port: 7001,
            dir: PathBuf::from("/d"),
            cache: None,
            plain: false,
            cluster_enabled: None,
            spread: Vec::new(),
            evict_only: Vec::new(),
            proxy: false,
            server_flags,
        }
    }

    #[test]
    fn the_machines_memory_is_divided_unless_a_limit_is_given() {
        for (more, bytes) in [(&[][..], 1 << 30), (&["--memory-limit=2gb"], 2 << 30)] {
            let mut plans = plan_nodes(&flags(3, more), Path::new("/d"));
            let given = load_settings(&plans[0].flags).unwrap().config;
            divide_memory(&mut plans, &given, Some(3 << 30));
            assert!(plans.iter().all(|plan| load_settings(&plan.flags).unwrap().config.memory_limit.0 == bytes));
        }
    }

    #[test]
    fn every_node_gets_its_port_and_directory_and_the_same_list() {
        let plans = plan_nodes(&flags(3, &["--appendfsync", "no", "--port=1"]), Path::new("/d"));
        let configs: Vec<_> = plans.iter().map(|plan| load_settings(&plan.flags).unwrap().config).collect();
        assert_eq!(configs.iter().map(|config| config.port).collect::<Vec<_>>(), [7001, 7002, 7003]);
        assert_eq!(configs[2].data_dir, Path::new("/d/node-3"));
        assert_eq!(configs[0].initial_cluster.len(), 3);
        assert!(configs.iter().all(|config| config.initial_cluster == configs[0].initial_cluster));
        assert!(configs.iter().all(|config| config.exit_with_parent && config.appendfsync.to_string() == "no"));
    }

    #[test]
    fn the_prefixes_go_to_the_nodes_and_not_to_the_proxy() {
        let spread = vec!["a:".to_owned(), "b:,c:".to_owned()];
        let evict_only = vec!["a:,keep=a:b".to_owned()];
        let given = LocalFlags { spread, evict_only, proxy: true, ..flags(1, &["--cluster-enabled=no"]) };
        let plans = plan_nodes(&given, Path::new("/d"));
        assert_eq!(load_settings(&plans[0].flags).unwrap().config.spread, ["a:", "b:", "c:"]);
        assert_eq!(load_settings(&plans[0].flags).unwrap().config.evict_only.join(","), "a:,keep=a:b");
        assert!(load_proxy_settings(&flags_for_proxy(&plans[1].flags)).unwrap().config.spread.is_empty());
    }

    #[test]
    fn ports_that_are_given_once_are_no_two_nodes() {
        let ports = |more: &[&str]| {
            let mut plans = plan_nodes(&flags(3, more), Path::new("/d"));
            let given = load_settings(&plans[0].flags).unwrap().config;
            spread_ports(&mut plans, &given);
            let configs = plans.iter().map(|plan| load_settings(&plan.flags).unwrap().config);
            configs.map(|config| (config.peer_port(), config.http_port())).collect::<Vec<_>>()
        };
        let given = ports(&["--http-port=9299", "--peer-port", "9000"]);
        assert_eq!(given, [(9000, Some(9299)), (9001, Some(9300)), (9002, Some(9301))]);
        assert_eq!(ports(&["--http-port=0"]), [(17001, None), (17002, None), (17003, None)]);
    }

    #[test]
    fn every_node_gets_a_sentinel_port_of_its_own() {
        let mut plans = plan_nodes(&flags(3, &["--cluster-enabled=no", "--sentinel-port=26379"]), Path::new("/d"));
        let given = load_settings(&plans[0].flags).unwrap().config;
        spread_ports(&mut plans, &given);
        assert!(plans.iter().map(|plan| load_settings(&plan.flags).unwrap().config.sentinel_port).eq(26379..=26381));
    }

    #[test]
    fn a_node_is_named_with_the_data_groups_that_it_leads() {
        let mut status = crate::web::example();
        status.nodes[1].address = "10.0.0.2:7002".to_owned();
        let role = |status: &ClusterStatus, port| role_text(status, &HostPort { host: "127.0.0.1".to_owned(), port });
        assert_eq!([role(&status, 7001), role(&status, 7002)], [", leader of group 1", ""]);
        status.groups[2].leader = status.groups[1].leader.clone();
        assert_eq!(role(&status, 7001), ", leader of groups 1 2");
        status.groups.truncate(2);
        assert_eq!(role(&status, 7001), ", leader");
    }

    #[test]
    fn only_what_needs_eyes_is_forwarded() {
        let table = [
            ("2026-01-01T00:00:00.000000Z  INFO kvorum: started\n", true),
            ("2026-01-01T00:00:00.000000Z  WARN kvorum: slow disk\n", false),
            ("2026-01-01T00:00:00.000000Z ERROR kvorum: no disk\n", false),
            ("{\"timestamp\":\"2026-01-01T00:00:00.000000Z\",\"level\":\"INFO\",\"fields\":{}}\n", true),
            ("thread 'main' panicked at src/main.rs:1:1:\n", false),
        ];
        for (line, routine) in table {
            assert_eq!(is_routine(line), routine, "{line}");
        }
    }

    #[test]
    fn a_port_in_use_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let mut plans = plan_nodes(&flags(1, &[]), Path::new("/d"));
        plans[0].flags.push(format!("--http-port={port}"));
        assert!(check_ports(&plans).unwrap_err().to_string().contains("in use"));
    }
}

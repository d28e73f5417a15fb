//! SENTINEL, INFO and ROLE, which are answered from the view without any waiting.

use kvorum_command::{SentinelError, WireError};
use kvorum_control::plane::SentinelMaster;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Boottime;

use crate::local_node::LocalNode;
use crate::sentinel::view::{Instance, View};

const HELP: &[&str] = &[
    "SENTINEL has these subcommands:",
    "GET-MASTER-ADDR-BY-NAME <name>: the host and port of the node to connect to.",
    "MASTER <name>, MASTERS: that node as a record, or as a list of one record.",
    "GET-PRIMARY-ADDR-BY-NAME <name>, PRIMARY <name>, PRIMARIES: other names for those three.",
    "SENTINELS <name>: the Sentinel ports of the other nodes.",
    "REPLICAS <name>, SLAVES <name>: the nodes of a standby with sentinel-list-replicas; otherwise none.",
    "CKQUORUM <name>: OK, because a server without a quorum does not answer.",
    "MYID: the id of this node.",
];

pub fn sentinel(args: &Args<'_>, view: &View, local: &LocalNode, reply: &mut Reply) {
    let name = &local.config.sentinel_name;
    let is_known = args.get(2) == Some(name.as_bytes());
    let master = view.named(name);
    match (args[1].to_ascii_lowercase().as_slice(), args.len()) {
        (b"get-master-addr-by-name" | b"get-primary-addr-by-name", 3) => match master.filter(|_| is_known) {
            Some(master) => {
                reply.array(2);
                reply.bulk(master.address.host.as_bytes());
                reply.bulk(master.address.port.to_string().as_bytes());
            }
            None => reply.null_array(),
        },
        (b"master" | b"primary" | b"replicas" | b"slaves" | b"sentinels" | b"ckquorum", 3) if !is_known => {
            reply.error(&SentinelError::UnknownName.to_string());
        }
        (b"master" | b"primary", 3) => match master {
            Some(master) => master_record(master, view, reply),
            None => reply.error(&SentinelError::UnknownName.to_string()),
        },
        (b"masters" | b"primaries", 2) => {
            reply.array(usize::from(master.is_some()));
            if let Some(master) = master {
                master_record(master, view, reply);
            }
        }
        (b"replicas" | b"slaves", 3) => {
            reply.array(view.replicas().len());
            for replica in view.replicas() {
                replica_record(replica, master.as_ref(), reply);
            }
        }
        (b"sentinels", 3) => {
            reply.array(view.sentinels.len());
            for other in &view.sentinels {
                let flags = if other.is_up { "sentinel" } else { "s_down,sentinel,disconnected" };
                record(&other.node.to_string(), other, &[("flags", flags)], reply);
            }
        }
        (b"ckquorum", 3) => {
            let count = 1 + view.sentinels.iter().filter(|other| other.is_up).count();
            reply.simple(&format!("OK {count} usable Sentinels"));
        }
        (b"myid", 2) => reply.bulk(local.control.replicas.node().to_string().as_bytes()),
        (b"help", 2) => {
            reply.array(HELP.len());
            HELP.iter().for_each(|line| reply.simple(line));
        }
        (b"failover" | b"monitor" | b"remove" | b"reset" | b"set" | b"config" | b"flushconfig", _) => {
            reply.error(&SentinelError::AddressesOnly.to_string());
        }
        _ => WireError::subcommand_or_arity("SENTINEL", &args[1]).reply(reply),
    }
}

pub fn role(local: &LocalNode, reply: &mut Reply) {
    reply.array(2);
    reply.bulk(b"sentinel");
    reply.array(1);
    reply.bulk(local.config.sentinel_name.as_bytes());
}

pub fn info(args: &Args<'_>, view: &View, local: &LocalNode, reply: &mut Reply) {
    let server = format!(
        "redis_version:{}\r\nredis_mode:sentinel\r\nrun_id:{}\r\ntcp_port:{}\r\nuptime_in_seconds:{}",
        local.redis_version(),
        local.run_id,
        local.config.sentinel_port,
        Boottime::now().saturating_since(local.started.0).as_secs()
    );
    let master = view.named(&local.config.sentinel_name);
    let mut sentinel = format!("sentinel_masters:{}\r\nsentinel_tilt:0", u8::from(master.is_some()));
    if let Some(SentinelMaster { name, address, .. }) = master {
        let counts = format!("slaves={},sentinels={}", view.replicas().len(), view.sentinels.len() + 1);
        sentinel += &format!("\r\nmaster0:name={name},status=ok,address={address},{counts}");
    }
    let is_named = |section: &str| args.behind(1).iter().any(|word| word.eq_ignore_ascii_case(section.as_bytes()));
    let wants_all = args.len() == 1 || ["default", "all", "everything"].into_iter().any(is_named);
    let sections = [("Server", server), ("Sentinel", sentinel)];
    let wanted = sections.iter().filter(|(title, _)| wants_all || is_named(title));
    let texts: Vec<_> = wanted.map(|(title, fields)| format!("# {title}\r\n{fields}\r\n")).collect();
    reply.verbatim("txt", texts.join("\r\n").as_bytes());
}

fn master_record(master: SentinelMaster, view: &View, reply: &mut Reply) {
    let SentinelMaster { name, node, address, epoch } = master;
    let sentinel_count = view.sentinels.len() + 1;
    let fields = [
        ("flags", "master"),
        ("role-reported", "master"),
        ("config-epoch", &epoch.to_string()),
        ("num-slaves", &view.replicas().len().to_string()),
        ("num-other-sentinels", &view.sentinels.len().to_string()),
        ("quorum", &(sentinel_count / 2 + 1).to_string()),
    ];
    record(&name, &Instance { node, address, is_up: true }, &fields, reply);
}

fn replica_record(replica: &Instance, master: Option<&SentinelMaster>, reply: &mut Reply) {
    let flags = if replica.is_up { "slave" } else { "s_down,slave,disconnected" };
    // Redisson compares these two fields with the named master. Redis's Sentinel says `?` and 0 if it knows no master.
    let (host, port) = master.map_or(("?", 0), |master| (master.address.host.as_str(), master.address.port));
    let fields =
        [("flags", flags), ("role-reported", "slave"), ("master-host", host), ("master-port", &port.to_string())];
    record(&replica.address.to_string(), replica, &fields, reply);
}

/// § `more` must begin with `flags`, because predis reads the first five fields by position.
fn record(name: &str, instance: &Instance, more: &[(&str, &str)], reply: &mut Reply) {
    let port = instance.address.port.to_string();
    let id = instance.node.to_string();
    let first = [("name", name), ("ip", &instance.address.host), ("port", &port), ("runid", &id)];
    reply.map(first.len() + more.len());
    for (field, value) in first.iter().chain(more) {
        reply.bulk(field.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

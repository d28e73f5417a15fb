//! Connects to the source as a replica, and asks for its stream with PSYNC.

use std::net::TcpStream;
use std::time::Duration;

use kvorum_config::tls::{Connector, IdentityFiles};
use kvorum_config::{HostPort, Secret};
use kvorum_group::ResumePoint;
use kvorum_protocol::Frame;
use kvorum_topology::LinkState;

use super::history::{SourceHistory, SourceShape};
use super::link::{Job, Link, LinkError, POLL};
use crate::client::{Access, ClientError, Connection, encoded};
use crate::layout::Layout;
use crate::replay::JsonDialect;
use crate::survey::{SourceKind, source_kind};

const REPLY_WAIT_MAX: Duration = Duration::from_secs(60);
const REPLICATION_ID_BYTES: usize = 40;

/// What the source sends first, and where its stream begins.
pub enum Start {
    Snapshot(ResumePoint),
    Stream(ResumePoint),
}

pub fn check_kind(connection: &mut Connection) -> Result<(), LinkError> {
    match source_kind(connection)? {
        SourceKind::Standalone => Ok(()),
        SourceKind::Cluster => Err(LinkError::Cluster),
        SourceKind::Kvorum => Err(LinkError::Kvorum),
        SourceKind::Detached => Err(LinkError::Detached),
        SourceKind::Sentinel(sentinel) => Err(sentinel.into()),
    }
}

/// Connects and resumes at the first of `points`, which is the lowest, or else begins a full resync. Reads on the
/// returned connection time out after [`POLL`].
///
/// § The source must be able to resume at each of the points, so each is tried with PSYNC, the highest first. After a
/// failover, a group that is ahead may have writes that the new primary never got. `held` is the newest point of the
/// cluster's keys, even if the link cannot resume there.
pub fn shake_hands(
    link: &Link,
    mut points: Vec<ResumePoint>,
    held: Option<&ResumePoint>,
) -> Result<(Connection, Start, JsonDialect), LinkError> {
    let mut history = None;
    loop {
        let (connection, start, dialect) = ask_for_stream(link, points.pop().as_ref(), held)?;
        match &start {
            Start::Stream(point)
                if *history.get_or_insert_with(|| point.replication_id.clone()) != point.replication_id =>
            {
                return Err(LinkError::OtherShard);
            }
            Start::Stream(_) if !points.is_empty() => (),
            Start::Stream(_) | Start::Snapshot(_) => return Ok((connection, start, dialect)),
        }
    }
}

/// Connects to the source, and checks that the link may follow that server.
fn connect(link: &Link) -> Result<(Connection, TcpStream, SourceShape), LinkError> {
    let address = HostPort { host: link.source.host.clone(), port: link.source.port };
    let login = access(link)?;
    let (mut connection, socket) = Connection::open_with_socket(&address, &login, REPLY_WAIT_MAX).map_err(advise)?;
    // § Keys that need a login at the source are not served without one here.
    let has_credentials = login.user.is_some() || login.password.is_some();
    if has_credentials && !link.shared.access().has_password() && Connection::needs_login(&address, &login)? {
        return Err(LinkError::Unguarded);
    }
    let shape = match &link.job {
        Job::Stream(stream, topology) if topology.followed().is_cluster => {
            // § Another server's snapshot must not replace this shard's keys.
            let layout = Layout::read(&mut connection).map_err(advise)?;
            let known = &topology.followed().nodes;
            let is_known = layout.nodes.iter().any(|node| known.iter().any(|(id, _)| *id == node.id));
            if !is_known || layout.own_key_slots != stream.key_slots {
                return Err(LinkError::OtherShard);
            }
            SourceShape::Clustered
        }
        Job::Whole | Job::Stream(..) | Job::Survey => {
            check_kind(&mut connection)?;
            SourceShape::Standalone
        }
    };
    Ok((connection, socket, shape))
}

fn ask_for_stream(
    link: &Link,
    point: Option<&ResumePoint>,
    held: Option<&ResumePoint>,
) -> Result<(Connection, Start, JsonDialect), LinkError> {
    let (mut connection, socket, shape) = connect(link)?;
    let address = connection.address.clone();
    let history = SourceHistory::ask(&mut connection)?;
    let dialect = json_dialect(&mut connection)?;
    let port = link.shared.config.announce().port.to_string();
    // Without `version`, which Redis does not know, Valkey 9 gives up at a hash field that expires.
    for [name, value] in [["listening-port", &port], ["capa", "eof"], ["capa", "psync2"], ["version", "9.0.0"]] {
        connection.try_call(&[b"REPLCONF", name.as_bytes(), value.as_bytes()])?;
    }
    let (id, next) = point.map_or(("?", -1), |point| (&point.replication_id, i128::from(point.offset) + 1));
    connection.send(&encoded(&[b"PSYNC", id.as_bytes(), next.to_string().as_bytes()]))?;
    let mut line = Vec::new();
    // The source sends empty lines while it waits to fork.
    while line.is_empty() && link.is_wanted() {
        line = connection.read_line()?;
        if !line.starts_with(b"-") {
            link.report(|status| (status.state, status.trouble) = (LinkState::Sync, None));
        }
    }
    let line = String::from_utf8_lossy(&line);
    if let Some(message) = line.strip_prefix('-') {
        // Other error codes, such as LOADING, are temporary.
        let refusal = connection.refused(message);
        let is_forbidden = matches!(message.split(' ').next(), Some("ERR" | "NOPERM"));
        return Err(if is_forbidden { LinkError::Psync(refusal) } else { advise(refusal) });
    }
    let start = parse_start(&line, point).ok_or_else(|| connection.malformed())?;
    if let (Start::Snapshot(snapshot), Some(held)) = (&start, held)
        && !history.continues(snapshot, held, link.source_run_id.lock().as_deref(), shape)
    {
        return Err(LinkError::OtherHistory);
    }
    *link.source_run_id.lock() = history.run_id().map(str::to_owned);
    match (&start, point) {
        (Start::Stream(point), _) => tracing::info!(%address, offset = point.offset, "resuming the stream of Redis"),
        (Start::Snapshot(_), None) => tracing::info!(%address, "receiving a snapshot from Redis"),
        (Start::Snapshot(_), Some(_)) => tracing::warn!(
            %address,
            "Redis cannot resume its stream and sends a new snapshot; raise its repl-backlog-size"
        ),
    }
    socket.set_read_timeout(Some(POLL))?;
    Ok((connection, start, dialect))
}

/// Finds out which JSON module the source runs. Uses HELLO, which lists the modules and which no ACL rule can forbid.
fn json_dialect(connection: &mut Connection) -> Result<JsonDialect, ClientError> {
    fn field<'a>(map: &'a Frame, name: &str) -> Option<&'a Frame> {
        let Frame::Array(words) = map else { return None };
        words.as_chunks::<2>().0.iter().find(|pair| pair[0] == Frame::Bulk(name.into())).map(|pair| &pair[1])
    }
    let hello = connection.try_call(&[b"HELLO", b"2"])?.unwrap_or(Frame::Null);
    let Some(Frame::Array(modules)) = field(&hello, "modules") else { return Ok(JsonDialect::default()) };
    let dialect_of = |module| match (field(module, "name")?, field(module, "ver")?) {
        (Frame::Bulk(name), Frame::Integer(version)) => JsonDialect::of_module(name, *version),
        _ => None,
    };
    Ok(modules.iter().find_map(dialect_of).unwrap_or_default())
}

fn parse_start(line: &str, point: Option<&ResumePoint>) -> Option<Start> {
    let is_id = |id: &str| id.len() == REPLICATION_ID_BYTES && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    Some(match line.split(' ').collect::<Vec<_>>()[..] {
        ["+FULLRESYNC", id, offset] if is_id(id) => {
            let offset = offset.parse::<i64>().ok()?.try_into().ok()?;
            Start::Snapshot(ResumePoint { replication_id: id.to_owned(), offset, database: 0 })
        }
        // The id is new after a failover of the source.
        ["+CONTINUE", id] if is_id(id) => Start::Stream(ResumePoint { replication_id: id.to_owned(), ..*point? }),
        ["+CONTINUE"] => Start::Stream(point?.clone()),
        _ => return None,
    })
}

/// The credentials and TLS settings for the source. As in Redis, TLS uses the node's own certificate authorities and
/// client certificate. § The cluster's password is never sent.
pub fn access(Link { shared, source, .. }: &Link) -> Result<Access, LinkError> {
    let config = &shared.config;
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let connector = || {
        Connector::new(
            config.tls_authorities().next(),
            IdentityFiles::of_client(config).as_ref(),
            config.tls_verify_host,
        )
    };
    let tls = source.has_tls.then(connector).transpose()?.unwrap_or_default();
    Ok(Access { user: given(&source.user), password: given(&source.password).map(Secret), tls, ..Access::default() })
}

fn advise(error: ClientError) -> LinkError {
    match &error {
        ClientError::Refused { message, .. } if matches!(message.split(' ').next(), Some("NOAUTH" | "WRONGPASS")) => {
            LinkError::Login(error)
        }
        _ => error.into(),
    }
}

//! ACL: the subcommands that change the cluster's users. Those that only read are in `acl_reports.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::acl::{DEFAULT_USER, FileError, RuleError, User, UserFile, check_level, check_name};
use kvorum_command::{AclCommand, AclError, WireError};
use kvorum_config::Secret;
use kvorum_control::files::{acl_hash, replace_contents};
use kvorum_control::plane::UserFailure;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{FileRecord, REPLACED_PASSWORDS, StoredUsers, UserEdits, UserRules};
use tokio::sync::SemaphorePermit;

use crate::access::Access;
use crate::commands::clients::acl_reports;
use crate::commands::context::CommandContext;
use crate::commands::peer_questions::{Question, ask};
use crate::session::{Flow, Session};
use crate::shared::Shared;

/// How long a change waits behind this node's other changes.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);
/// How many replaced values of `requirepass` the cluster remembers.
const REPLACED_COUNT_MAX: usize = 256;
const POLL: Duration = Duration::from_millis(10);

/// An error reply.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Acl(#[from] AclError),
    #[error("ERR {0}")]
    Rule(#[from] RuleError),
    #[error("ERR {0}; nothing was changed")]
    File(#[from] FileError),
    #[error("ERR cannot access the ACL file: {0}")]
    Disk(#[from] std::io::Error),
    #[error("ERR {0}")]
    Cluster(#[from] UserFailure),
    #[error(
        "ERR the other nodes would go back to their own requirepass; to have no password, run ACL SETUSER default nopass, \
         and then this command on every node"
    )]
    OthersKeepPassword,
}

/// A client that takes away its own access gets its reply before it is disconnected.
pub async fn run(command: AclCommand, args: &Args<'_>, context: &mut CommandContext<'_>) -> Flow {
    let shared = context.shared;
    let client = &context.session.client;
    client.switches.changes_users.store(true, Ordering::Relaxed);
    if let Err(failure) = answer(command, args, shared, context.session, context.reply).await {
        context.reply.error(&failure.to_string());
    }
    client.switches.changes_users.store(false, Ordering::Relaxed);
    if shared.access().has_lost_access(client) { Flow::Close } else { Flow::Continue }
}

async fn answer(
    command: AclCommand,
    args: &Args<'_>,
    shared: &Arc<Shared>,
    session: &Session,
    reply: &mut Reply,
) -> Result<(), Failure> {
    match command {
        AclCommand::Setuser => set_user(args, &shared.access()).await.map(|()| reply.ok())?,
        AclCommand::Deluser => reply.integer(delete_users(args, &shared.access()).await? as i64),
        AclCommand::Load => load(&shared.access()).await.map(|()| reply.ok())?,
        AclCommand::Save => save(shared).await.map(|()| reply.ok())?,
        AclCommand::Whoami => reply.bulk(&session.client.user()),
        AclCommand::Users => acl_reports::users(&shared.access(), reply),
        AclCommand::List => acl_reports::list(&shared.access(), reply),
        AclCommand::Getuser => acl_reports::get_user(&args[2], &shared.access(), reply),
        AclCommand::Dryrun => acl_reports::dry_run(args, session.database, &shared.access(), reply)?,
        AclCommand::Cat | AclCommand::Genpass | AclCommand::Log if args.len() > 3 => {
            return Err(WireError::subcommand_or_arity("ACL", &args[1]).into());
        }
        AclCommand::Cat => acl_reports::categories(args.get(2), reply)?,
        AclCommand::Genpass => acl_reports::generate_password(args.get(2), reply)?,
        AclCommand::Log => acl_reports::log(args.get(2), &shared.access(), reply)?,
    }
    Ok(())
}

async fn set_user(args: &Args<'_>, access: &Access<'_>) -> Result<(), Failure> {
    let name = &args[2];
    let rules = args.iter().skip(3).collect::<Vec<_>>();
    check_name(name)?;
    let channels = access.local.parameters.tunables().acl_pubsub_default;
    let plan = |stored: &StoredUsers| {
        let user = match stored.get(name) {
            Some(stored) => User::from_rules(&stored.rules)?,
            None if name == DEFAULT_USER => User::unrestricted(),
            None => User::new(channels),
        };
        // `<password` may name `requirepass`, which ACL LIST shows as the default user's password.
        let shown = acl_reports::shown(name, &user, access);
        let changed = user.with(&rules, channels).or_else(|_| shown.with(&rules, channels))?;
        Ok([(name.to_vec(), Some(changed.rules()))].into())
    };
    change(access, None, plan).await.map(drop)
}

/// § What CONFIG SET requirepass has to do so that the old password stops working. This node's setting is not enough if
/// the default user has ACL passwords, or if other nodes present themselves as the same server.
pub async fn replace_default_password(access: &Access<'_>, password: &str) -> Result<(), Failure> {
    access.local.control.settings.users().await;
    access.update_users();
    let topology = access.local.control.replicas.newest_topology();
    let has_acl_passwords = access.users.get(DEFAULT_USER).is_some_and(|account| !account.user.is_nopass);
    let is_one_of_many =
        !access.local.config.cluster_enabled && topology.nodes().len() > 1 || !topology.proxies().is_empty();
    let was_set_for_all = has_acl_passwords && topology.users().replaced_passwords().is_some();
    if password.is_empty() && was_set_for_all && !topology.is_one_process() {
        return Err(Failure::OthersKeepPassword);
    }
    let own = access.local.parameters.tunables().requirepass.as_ref().map(acl_hash);
    let is_needed = match password {
        // A tool that writes back the empty value which it has read must not open the cluster.
        "" => has_acl_passwords && own.is_some(),
        _ => has_acl_passwords || is_one_of_many,
    };
    let plan = |stored: &StoredUsers| {
        let user = stored.get(DEFAULT_USER).map_or(Ok(User::unrestricted()), |user| User::from_rules(&user.rules))?;
        let mut edits = UserEdits::new();
        // § Other nodes still have the old value, and so has this one after a restart. It must admit no node there.
        let earlier = stored.replaced_passwords().unwrap_or_default().iter().cloned();
        // The new password is not among them, also if it was replaced once.
        let mut seen = BTreeSet::from([acl_hash(&Secret(password.to_owned()))]);
        let replaced = own.iter().cloned().chain(user.hashes().map(Vec::from)).chain(earlier);
        let replaced = replaced.filter(|hash| seen.insert(hash.clone())).take(REPLACED_COUNT_MAX);
        edits.insert(REPLACED_PASSWORDS.to_vec(), Some(UserRules(replaced.collect())));
        edits.insert(DEFAULT_USER.to_vec(), Some(user.with_only_password(password.as_bytes()).rules()));
        Ok(edits)
    };
    if is_needed { change(access, None, plan).await.map(drop) } else { Ok(()) }
}

/// Returns how many of the users existed.
async fn delete_users(args: &Args<'_>, access: &Access<'_>) -> Result<usize, Failure> {
    if args.iter().skip(2).any(|name| name == DEFAULT_USER) {
        return Err(AclError::DefaultUser.into());
    }
    let deletions = |stored: &StoredUsers| -> UserEdits {
        args.iter().skip(2).filter(|name| stored.get(name).is_some()).map(|name| (name.to_vec(), None)).collect_tree()
    };
    let before = change(access, None, |stored| Ok(deletions(stored))).await?;
    Ok(deletions(&before).len())
}

async fn load(access: &Access<'_>) -> Result<(), Failure> {
    let path = access.local.config.aclfile.clone().ok_or(AclError::NoFile)?;
    let channels = access.local.parameters.tunables().acl_pubsub_default;
    let file = kvorum_raft::blocking(move || UserFile::read(&path, channels)).await??;
    let requirepass = || access.local.parameters.tunables().requirepass.clone().unwrap_or_default();
    change(access, Some(&file), |stored| Ok(file.load_edits(stored, &requirepass())?)).await.map(drop)
}

async fn save(shared: &Arc<Shared>) -> Result<(), Failure> {
    let path = shared.config.aclfile.clone().ok_or(AclError::NoFile)?;
    let writer = shared.clone();
    let write = move |file: UserFile| {
        let _one_at_a_time = writer.rewriting.lock();
        replace_contents(&path, &file.text())?;
        Ok(file.record())
    };
    save_with(&shared.access(), write).await
}

/// Has `write` store the current users, off the async workers, and logs the record that it returns.
pub async fn save_with(
    access: &Access<'_>,
    write: impl FnOnce(UserFile) -> Result<FileRecord, Failure> + Send + 'static,
) -> Result<(), Failure> {
    let _turn = take_turn(access).await?;
    let record = |file| access.local.control.settings.change_users(file, |_| Ok::<_, UserFailure>(UserEdits::new()));
    // § A file that is written but not recorded is loaded at the next start, and would undo later changes. An empty
    // change first proves that there is a quorum, and that this node's users are current.
    record(None).await?;
    access.update_users();
    // § Redis lets a `nopass` line override `requirepass`, so a changed default user is written with that password.
    let as_written = |name: &[u8], user: &User| match *user == User::unrestricted() {
        true => user.clone(),
        false => acl_reports::shown(name, user, access),
    };
    let accounts = access.users.all();
    let users: Vec<_> = accounts.iter().map(|(name, account)| (&name[..], as_written(name, &account.user))).collect();
    let file = UserFile::of_users(users.iter().map(|(name, user)| (*name, user)))?;
    let written = kvorum_raft::blocking(move || write(file)).await??;
    record(Some(written)).await?;
    Ok(())
}

/// On success the change is in force on every reachable node. Returns the users as they were before.
async fn change(
    access: &Access<'_>,
    file: Option<&UserFile>,
    plan: impl Fn(&StoredUsers) -> Result<UserEdits, Failure>,
) -> Result<Arc<StoredUsers>, Failure> {
    let _turn = take_turn(access).await?;
    let plan = move |stored: &StoredUsers| {
        Ok::<_, Failure>(check_level(plan(stored)?, access.local.control.replicas.newest_topology().level())?)
    };
    let before = access.local.control.settings.change_users(file.map(UserFile::record), plan).await?;
    access.update_users();
    let peers = access.local.control.peers.responsive_peers();
    join_all(peers.into_iter().map(|node| ask::<()>(access.local, node, &Question::UpdateUsers))).await;
    Ok(before)
}

/// § Also waits until the file that this node was started with is logged, so that it cannot undo a later change.
async fn take_turn<'a>(access: &Access<'a>) -> Result<SemaphorePermit<'a>, UserFailure> {
    access.local.control.peers.wait_for_level_rise(tokio::time::Instant::now() + TURN_WAIT_MAX).await;
    let turn = async {
        while access.users.has_unlogged_edits() {
            tokio::time::sleep(POLL).await;
        }
        access.users.changing.acquire().await.expect("the semaphore is never closed")
    };
    tokio::time::timeout(TURN_WAIT_MAX, turn).await.map_err(|_| UserFailure::Busy)
}

//! ACL: the subcommands that change no user.

use kvorum_command::acl::{DEFAULT_USER, Selector, User, category_named, user_line};
use kvorum_command::{AclError, Category, WireError, integer_argument, table};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::random;

use crate::access::Access;

const PASSWORD_BITS_DEFAULT: i64 = 256;
const PASSWORD_BITS_MAX: usize = 4096;
const LOG_COUNT_DEFAULT: i64 = 10;

pub fn users(access: &Access<'_>, reply: &mut Reply) {
    bulks(access.users.all().keys(), reply);
}

pub fn list(access: &Access<'_>, reply: &mut Reply) {
    let accounts = access.users.all();
    bulks(accounts.iter().map(|(name, account)| user_line(name, &shown(name, &account.user, access).rules())), reply);
}

pub fn get_user(name: &[u8], access: &Access<'_>, reply: &mut Reply) {
    let Some(account) = access.users.get(name) else { return reply.null() };
    let user = shown(name, &account.user, access);
    let flags = user.flags();
    let selectors = user.selectors();
    // A user without rules for databases is shown as Redis shows it.
    let has_databases = selectors.iter().any(|selector| selector.database_rule().is_some());
    let field_count = 3 + usize::from(has_databases);
    reply.map(3 + field_count);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"passwords");
    bulks(user.hashes(), reply);
    selector_fields(&selectors[0], field_count, reply);
    reply.bulk(b"selectors");
    reply.array(selectors.len() - 1);
    for selector in &selectors[1..] {
        reply.map(field_count);
        selector_fields(selector, field_count, reply);
    }
}

/// As in Valkey, the request is checked in the database that the asking client has selected.
pub fn dry_run(args: &Args<'_>, database: u8, access: &Access<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let account = access.users.get(&args[2]).ok_or_else(|| AclError::UnknownUser(WireError::echo(&args[2])))?;
    let request = args.behind(3);
    let row = match table::resolve(&request) {
        Ok(row) => row,
        Err(error @ WireError::WrongArity(_)) => return Err(error),
        Err(_) => return Err(AclError::UnknownCommand(WireError::echo(&request[0])).into()),
    };
    match account.permissions.check_in(database, row, &request) {
        Ok(()) => reply.ok(),
        Err(AclError::Denied(denial)) => reply.bulk(&denial.explanation()),
        Err(error) => reply.bulk(error.to_string().as_bytes()),
    }
    Ok(())
}

/// All categories, or the commands of the named one.
pub fn categories(name: Option<&[u8]>, reply: &mut Reply) -> Result<(), AclError> {
    let names: Vec<&str> = match name {
        None => Category::ALL.iter().map(|category| &category.text()[1..]).collect(),
        Some(name) => {
            let category = category_named(name).ok_or_else(|| AclError::UnknownCategory(WireError::echo(name)))?;
            table::rows_and_subcommands().filter(|row| row.categories.contains(&category)).map(|row| row.name).collect()
        }
    };
    bulks(names.iter(), reply);
    Ok(())
}

pub fn generate_password(bits: Option<&[u8]>, reply: &mut Reply) -> Result<(), WireError> {
    let bits = usize::try_from(bits.map_or(Ok(PASSWORD_BITS_DEFAULT), integer_argument)?);
    let Ok(bits @ 1..=PASSWORD_BITS_MAX) = bits else { return Err(AclError::PasswordBits.into()) };
    reply.bulk(&const_hex::encode(random::draw::<{ PASSWORD_BITS_MAX / 8 }>()).as_bytes()[..bits.div_ceil(4)]);
    Ok(())
}

pub fn log(argument: Option<&[u8]>, access: &Access<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if argument.is_some_and(|word| word.eq_ignore_ascii_case(b"reset")) {
        access.acl_log.reset();
        reply.ok();
        return Ok(());
    }
    let count = argument.map_or(Ok(LOG_COUNT_DEFAULT), integer_argument)?;
    let entries = access.acl_log.newest(usize::try_from(count).unwrap_or(0));
    let now = Timestamp::wall_now();
    reply.array(entries.len());
    for entry in entries {
        reply.map(10);
        integer_field("count", entry.count.cast_signed(), reply);
        text_field("reason", entry.denial.reason.text().as_bytes(), reply);
        text_field("context", entry.context.text().as_bytes(), reply);
        text_field("object", &entry.denial.object, reply);
        text_field("username", &entry.denial.user, reply);
        reply.bulk(b"age-seconds");
        reply.double((now.as_ms() - entry.updated.as_ms()) as f64 / 1000.0);
        text_field("client-info", &entry.client, reply);
        integer_field("entry-id", entry.id.cast_signed(), reply);
        integer_field("timestamp-created", entry.created.as_ms(), reply);
        integer_field("timestamp-last-updated", entry.updated.as_ms(), reply);
    }
    Ok(())
}

/// The user as it works on this node, where `requirepass` takes the place of the default user's `nopass`.
pub fn shown(name: &[u8], user: &User, access: &Access<'_>) -> User {
    let mut user = user.clone();
    if name == DEFAULT_USER
        && user.is_nopass
        && let Some(password) = &access.local.parameters.tunables().requirepass
    {
        user.add_password(password.0.as_bytes());
    }
    user
}

fn selector_fields(selector: &Selector, field_count: usize, reply: &mut Reply) {
    let databases = selector.database_rule().unwrap_or_else(|| b"alldbs".to_vec());
    let fields = [
        ("commands", selector.command_rules()),
        ("keys", selector.key_rules()),
        ("channels", selector.channel_rules()),
        ("databases", if databases == b"resetdbs" { Vec::new() } else { vec![databases] }),
    ];
    fields[..field_count].iter().for_each(|(name, rules)| text_field(name, &rules.join(&b' '), reply));
}

fn text_field(name: &str, value: &[u8], reply: &mut Reply) {
    reply.bulk(name.as_bytes());
    reply.bulk(value);
}

fn integer_field(name: &str, value: i64, reply: &mut Reply) {
    reply.bulk(name.as_bytes());
    reply.integer(value);
}

fn bulks(items: impl ExactSizeIterator<Item = impl AsRef<[u8]>>, reply: &mut Reply) {
    reply.array(items.len());
    items.for_each(|item| reply.bulk(item.as_ref()));
}

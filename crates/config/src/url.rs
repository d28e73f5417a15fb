//! The address of a running server: `redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`.

use percent_encoding::percent_decode_str;

use crate::{HostPort, Secret};

pub const SOURCE_ADDRESS_COUNT_MAX: usize = 16;
const CLUSTER_URL_BYTES_MAX: usize = 8 << 10;

#[derive(Debug)]
pub struct SourceUrl {
    pub has_tls: bool,
    pub user: Option<String>,
    pub password: Option<Secret>,
    pub address: HostPort,
    /// The database that the address names. An import copies only that one.
    pub named_database: Option<u64>,
    /// The same, unless it is 0. Applications' addresses end in `/0` by habit, so a migration does not refuse that.
    pub database: Option<u64>,
}

impl SourceUrl {
    /// Parses an address that may list several hosts, separated by commas, and returns all of them too.
    pub fn parse_cluster(text: &str) -> Option<(Self, Vec<HostPort>)> {
        let (scheme, rest) = text.split_once("://").filter(|_| text.len() <= CLUSTER_URL_BYTES_MAX)?;
        let (login, hosts) = rest.rsplit_once('@').unwrap_or(("", rest));
        // § The hosts appear in INFO, where a line break would forge a field.
        let parse = |host: &str| {
            Self::parse(&format!("{scheme}://{login}@{host}"))
                .filter(|url| url.database.is_none() && host.bytes().all(|byte| byte.is_ascii_graphic()))
        };
        let addresses: Vec<_> = hosts.split(',').map(|host| Some(parse(host)?.address)).collect::<Option<_>>()?;
        (addresses.len() <= SOURCE_ADDRESS_COUNT_MAX).then_some((parse(hosts.split(',').next()?)?, addresses))
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (has_tls, rest) = match text.split_once("://")? {
            ("redis" | "valkey", rest) => (false, rest),
            ("rediss" | "valkeys", rest) => (true, rest),
            (_, _) => return None,
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        // As for redis-cli, a single word is the password.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let decoded = |text: &str| percent_decode_str(text).decode_utf8().ok().map(String::from);
        let (host, database) = rest.split_once('/').unwrap_or((rest, ""));
        let named_database = if database.is_empty() { None } else { Some(database.parse().ok()?) };
        Some(Self {
            has_tls,
            user: Some(decoded(user)?).filter(|user| !user.is_empty()),
            password: Some(decoded(password)?).filter(|password| !password.is_empty()).map(Secret),
            address: host.parse().or_else(|_| format!("{host}:6379").parse()).ok()?,
            named_database,
            database: named_database.filter(|database| *database != 0),
        })
    }
}

impl super::Config {
    /// `None` unless `standby-address` is set.
    pub fn standby_addresses(&self) -> Option<Vec<HostPort>> {
        let hosts = Some(&self.standby_address).filter(|hosts| !hosts.is_empty() && !hosts.contains(['@', '/']))?;
        SourceUrl::parse_cluster(&format!("redis://{hosts}")).map(|(_, addresses)| addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_0_limits_an_import_and_does_not_stop_a_migration() {
        for (end, expected) in [("", (None, None)), ("/0", (Some(0), None)), (":7000/3", (Some(3), Some(3)))] {
            let url = SourceUrl::parse(&format!("redis://host{end}")).unwrap();
            assert_eq!((url.named_database, url.database), expected, "{end}");
        }
    }
}

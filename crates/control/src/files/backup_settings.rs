//! The ACL users and cluster-wide settings that a backup carries on request. They are the text of one field of the RDB
//! file, which Redis ignores.
//!
//! ```text
//! level NUMBER LF            the cluster's feature level, from level 9 on
//! setting NAME VALUE LF
//! user NAME RULE ... LF      with password hashes; the default user only if it has been changed
//! ```
//! Words are percent-encoded, because names and rules may hold any bytes.
//!
//! § A field without a level does not turn early fills on, because `--cache` of release 0.8 did so unasked.

use std::collections::BTreeMap;

use kvorum_command::acl::{User, check_name};
use kvorum_config::{Config, ConfigTable, EARLY_FILLS};
use kvorum_runtime::feature::Feature;
use kvorum_topology::{ConfigValues, Topology, USERS_BYTES_MAX, UserRules};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};

pub const SETTINGS_FIELD: &[u8] = b"kvorum-settings";
/// Enough for the largest set of users with every byte encoded.
const FIELD_BYTES_MAX: usize = 4 * USERS_BYTES_MAX;
pub(super) const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

#[derive(Debug, Default)]
pub struct CarriedSettings {
    pub users: BTreeMap<Vec<u8>, User>,
    pub values: ConfigValues,
    level: Option<u16>,
}

/// Why the field cannot be decoded. The messages never quote the field, because it holds password hashes.
#[derive(Debug, thiserror::Error)]
pub enum CarriedError {
    #[error("they take more than {} MiB", FIELD_BYTES_MAX >> 20)]
    TooLarge,
    #[error("entry {0} is neither a valid user nor a cluster-wide setting of this release")]
    Entry(usize),
}

/// The name and the value of the field, for `file_head`. It must come after `own_fields`.
pub fn settings_field(topology: &Topology) -> (&'static [u8], String) {
    let word = |bytes: &[u8]| percent_encode(bytes, ENCODED).to_string();
    let mut text = String::new();
    if topology.level() >= Feature::AskedEarlyFills.level() {
        text += &format!("level {}\n", topology.level());
    }
    for (name, value) in topology.config().into_iter().flat_map(|config| config.values()) {
        text += &format!("setting {name} {}\n", word(value.as_bytes()));
    }
    for (name, user) in topology.users().iter() {
        let rules: Vec<String> = user.rules.0.iter().map(|rule| word(rule)).collect();
        text += &format!("user {} {}\n", word(name), rules.join(" "));
    }
    (SETTINGS_FIELD, text)
}

impl CarriedSettings {
    /// Reads the field's value, and checks every rule and setting as a node would.
    pub fn decode(text: &[u8]) -> Result<Self, CarriedError> {
        if text.len() > FIELD_BYTES_MAX {
            return Err(CarriedError::TooLarge);
        }
        let mut carried = Self::default();
        let table = ConfigTable::new(&Config::default());
        for (index, line) in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).enumerate() {
            carried.add(line, &table).ok_or(CarriedError::Entry(index + 1))?;
        }
        if carried.level.is_none() {
            carried.values.retain(|name, value| name != EARLY_FILLS || value == "no");
        }
        Ok(carried)
    }

    fn add(&mut self, line: &[u8], table: &ConfigTable) -> Option<()> {
        let mut words = line.split(|byte| *byte == b' ').map(|word| percent_decode(word).collect::<Vec<u8>>());
        let kind = words.next()?;
        let name = words.next()?;
        match &kind[..] {
            b"level" => {
                self.level = Some(str::from_utf8(&name).ok()?.parse().ok()?);
                words.next().is_none().then_some(())
            }
            b"user" => {
                check_name(&name).ok()?;
                self.users.insert(name, User::from_rules(&UserRules(words.collect())).ok()?);
                Some(())
            }
            b"setting" => {
                // § A file may set only cluster-wide settings, and no other parameters, such as `requirepass` or
                // `dbfilename`.
                let name = String::from_utf8(name).ok().filter(|name| table.cluster_values().contains_key(name))?;
                self.values.insert(name, String::from_utf8(words.next()?).ok()?);
                (words.next().is_none() && table.adopt(&self.values).is_empty()).then_some(())
            }
            _ => None,
        }
    }
}

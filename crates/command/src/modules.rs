//! The modules of Redis whose commands are built in. Clients look for these names before they use the commands.

use kvorum_protocol::Reply;

use crate::spec::{Group, Row};

/// Each module's name, and the groups of its commands.
pub const MODULES: [(&str, &[Group]); 5] = [
    ("ReJSON", &[Group::Json]),
    ("bf", &[Group::Bloom, Group::Cuckoo, Group::CountMin, Group::TopK, Group::TDigest]),
    ("search", &[Group::Search]),
    ("timeseries", &[Group::TimeSeries]),
    ("vectorset", &[Group::VectorSet]),
];
/// The release that the commands follow: 8.8.0.
pub const MODULE_VERSION: i64 = 80800;

/// The reply to MODULE LIST, which is also a part of HELLO's.
pub fn modules_reply(reply: &mut Reply) {
    reply.array(MODULES.len());
    for (name, _) in MODULES {
        reply.map(4);
        ["name", name, "ver"].iter().for_each(|word| reply.bulk(word.as_bytes()));
        reply.integer(MODULE_VERSION);
        ["path", "", "args"].iter().for_each(|word| reply.bulk(word.as_bytes()));
        reply.array(0);
    }
}

pub fn is_in_module(row: &Row, module: &[u8]) -> bool {
    MODULES
        .iter()
        .any(|(name, groups)| groups.contains(&row.docs.group) && name.as_bytes().eq_ignore_ascii_case(module))
}

//! Commands that a node answers itself. Only their lines are here; their functions are in `server/commands/`.

mod acl;
mod client;
mod cluster;
mod connection;
mod keyspace;
mod monitoring;
mod pubsub;
mod scripting;
mod search;
mod server;
mod transaction;

use crate::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[
        keyspace::commands,
        connection::commands,
        transaction::commands,
        client::commands,
        acl::commands,
        server::commands,
        monitoring::commands,
        pubsub::commands,
        scripting::commands,
        search::commands,
        cluster::commands,
    ],
};

//! The *floor*: three processes that answer a SET once two of them have synced it, and do nothing else.
//!
//! It shows what durability costs on a machine, so that the rest of Kvorum's cost can be seen. It has no elections,
//! recovery, snapshots, expiry or limits, listens only on loopback, and ends at the first error.

mod entry;
mod follower;
mod leader;
mod log;
mod socket;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::ExitCode;

use crate::log::Log;

const USAGE: &str = "usage: kvorum-floor NEW_FILE PORT [FOLLOWER_PORT FOLLOWER_PORT]
With three ports it is the leader, and serves SET on the first. With one it is a follower.";
const LOG_BYTES: u64 = 256 << 20;

fn run(words: &[String]) -> Result<(), Box<dyn Error>> {
    if words == ["--version"] {
        println!("kvorum-floor {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    }
    let (file, ports) = words.split_first().ok_or(USAGE)?;
    let ports: Vec<u16> = ports.iter().map(|port| port.parse()).collect::<Result<_, _>>().map_err(|_| USAGE)?;
    let listen = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let log = || Log::create(Path::new(file), LOG_BYTES);
    match ports[..] {
        [own] => Ok(follower::run(log()?, &listen(own)?)?),
        [own, near, late] => {
            let log = log()?;
            let followers = [socket::connect(near)?, socket::connect(late)?];
            Ok(leader::run(log, &listen(own)?, followers)?)
        }
        _ => Err(USAGE.into()),
    }
}

fn main() -> ExitCode {
    match run(&std::env::args().skip(1).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

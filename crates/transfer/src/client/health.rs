//! `kvorum health`.

use std::time::Duration;

use kvorum_command::WireError;
use kvorum_config::HostPort;

use super::access::Access;
use super::connection::{ClientError, Connection};

/// Fails unless the node answers PING, says that all key slots are served, and is not waiting for the snapshot of a
/// Redis that the cluster follows.
pub fn check_health(address: &HostPort, access: &Access, timeout: Duration) -> Result<(), String> {
    let mut client = Connection::open(address, access, timeout).map_err(|error| error.to_string())?;
    check_slots(&mut client)?;
    match client.request(&["INFO", "persistence"]) {
        Ok(info) if info.lines().any(|line| line == "loading:1") => {
            Err("the cluster is loading its data, or waits for the source that it follows".to_owned())
        }
        // INFO may be renamed, or denied to this user.
        Ok(_) | Err(ClientError::Refused { .. }) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// Like [`check_health`], but passes while a followed Redis is awaited, which can take any time.
pub fn check_started(address: &HostPort, access: &Access, timeout: Duration) -> Result<(), String> {
    check_slots(&mut Connection::open(address, access, timeout).map_err(|error| error.to_string())?)
}

fn check_slots(client: &mut Connection) -> Result<(), String> {
    client.request(&["PING"]).map_err(|error| error.to_string())?;
    // A node with `--cluster-enabled no` answers only the second.
    let info = match client.request(&["CLUSTER", "INFO"]) {
        Err(ClientError::Refused { message, .. }) if message == WireError::ClusterDisabled.to_string() => {
            client.request(&["CLUSTER", "KVORUM", "INFO"])
        }
        answer => answer,
    };
    let info = info.map_err(|error| error.to_string())?;
    match info.lines().find_map(|line| line.strip_prefix("cluster_state:")) {
        Some("ok") => Ok(()),
        Some(state) => Err(format!("cluster_state is {state}")),
        None => Err("CLUSTER INFO has no cluster_state".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// A node that answers each request it reads with the next of these replies.
    fn node_that_answers(replies: &[&str]) -> HostPort {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let replies: Vec<String> = replies.iter().map(|reply| (*reply).to_string()).collect();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for reply in replies {
                assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
                stream.write_all(reply.as_bytes()).unwrap();
            }
        });
        HostPort { host: "127.0.0.1".to_string(), port }
    }

    fn check(replies: &[&str], password: Option<&str>) -> Result<(), String> {
        let password = password.map(|password| kvorum_config::Secret(password.to_owned()));
        check_health(&node_that_answers(replies), &Access { password, ..Access::default() }, Duration::from_secs(5))
    }

    #[test]
    fn a_node_whose_cluster_is_ok_is_healthy() {
        let info = "cluster_state:ok\r\ncluster_size:1\r\n";
        let info = format!("${}\r\n{info}\r\n", info.len());
        assert_eq!(check(&["+PONG\r\n", &info, "$9\r\nloading:0\r\n"], None), Ok(()));
        assert_eq!(check(&["+OK\r\n", "+PONG\r\n", &info, "-NOPERM no\r\n"], Some("secret")), Ok(()));
        assert!(check(&["+PONG\r\n", &info, "$9\r\nloading:1\r\n"], None).unwrap_err().contains("loading"));
    }

    #[test]
    fn each_failure_says_what_is_wrong() {
        let error = check(&["+PONG\r\n", "$18\r\ncluster_state:fail\r\n"], None).unwrap_err();
        assert_eq!(error, "cluster_state is fail");
        let error = check(&["-NOAUTH Authentication required.\r\n"], None).unwrap_err();
        assert!(error.ends_with("answered: NOAUTH Authentication required."), "{error}");
        assert!(check(&["?\r\n"], None).unwrap_err().ends_with("not a Redis reply"));
        assert!(!check(&["-ERR unknown command 'AUTH' 'secret'\r\n"], Some("secret")).unwrap_err().contains("secret"));
        assert!(check(&[], None).unwrap_err().contains("127.0.0.1"));
    }
}

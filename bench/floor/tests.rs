//! The floor is a fair yardstick only if it does the work.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use crate::log::Log;
use crate::socket::connect;
use crate::{follower, leader};

#[test]
fn a_set_is_answered_only_when_it_is_in_two_files() {
    for value_bytes in [5, 300_000] {
        let name = |role| std::env::temp_dir().join(format!("kvorum-floor-{}-{role}", std::process::id()));
        let paths = ["leader", "follower"].map(name);
        let [own_log, other_log] = paths.each_ref().map(|path| Log::create(path, 1 << 20).unwrap());
        let listeners = [(); 3].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let [mut client, near, far] = listeners.each_ref().map(|at| connect(at.local_addr().unwrap().port()).unwrap());
        let [own, mute, other] = listeners;
        std::thread::spawn(move || leader::run(own_log, &own, [near, far]));
        std::thread::spawn(move || std::io::copy(&mut mute.accept()?.0, &mut std::io::sink()));

        let request = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${value_bytes}\r\n{}\r\n", "v".repeat(value_bytes));
        let mut reply = [0; 5];
        client.stream.write_all(request.as_bytes()).unwrap();
        client.stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        assert!(client.stream.read_exact(&mut reply).is_err(), "one copy is not enough");

        std::thread::spawn(move || follower::run(other_log, &other));
        client.stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        client.stream.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"+OK\r\n");
        for path in paths {
            assert!(String::from_utf8_lossy(&std::fs::read(&path).unwrap()).contains(&request));
            std::fs::remove_file(path).unwrap();
        }
    }
}

//! A node's data is readable by its owner alone, and its password can come from a file.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::harness::fixtures::unpack;
use crate::harness::launch::{kvorum, outcome};
use crate::harness::{Cluster, WAIT, eventually};

fn tree(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path).into_iter().flatten().flatten().flat_map(|entry| tree(&entry.path()));
    std::iter::once(path.to_owned()).chain(below).collect()
}

fn open_to_others(directory: &Path) -> Vec<PathBuf> {
    let is_open = |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0);
    tree(directory).into_iter().filter(is_open).collect()
}

#[test]
fn new_data_is_private_whatever_the_umask() {
    let mut cluster = Cluster::prepare(1, &["--log-bytes-max", "1mb", "--log-segment-bytes", "1mb"]);
    cluster.nodes[0].program.splice(..0, ["sh", "-c", "umask 0; exec \"$0\" \"$@\""].map(str::to_owned));
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    for key in ["a", "b", "c"] {
        assert_eq!(node.ask(&["SET", key, &"x".repeat(1 << 20)]).text(), "OK");
    }
    let is_snapshot = |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.len() > 1 << 20);
    eventually(WAIT, || node.log(), || tree(&node.directory.join("groups")).iter().any(is_snapshot));
    assert_eq!(open_to_others(&node.directory), [] as [PathBuf; 0]);
}

#[test]
fn the_data_of_release_0_1_becomes_private_and_other_files_do_not() {
    for is_shared in [false, true] {
        let (mut cluster, _) = unpack("single.tar.xz", 1);
        let directory = cluster.nodes[0].directory.clone();
        let mut expected = Vec::new();
        if is_shared {
            fs::write(directory.join("notes.txt"), "").unwrap();
            expected = vec![directory.clone(), directory.join("notes.txt")];
        }
        tree(&directory).iter().for_each(|path| fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap());
        cluster.nodes[0].start();
        cluster.wait_ready();
        assert_eq!(open_to_others(&directory), expected);
    }
}

#[test]
fn the_node_and_the_operator_commands_read_the_password_from_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password").display().to_string();
    fs::write(&file, "# open sesame\r\n").unwrap();
    let mut cluster = Cluster::prepare(1, &["--requirepass-file", &file]);
    let node = &mut cluster.nodes[0];
    node.start();
    let health = |flags: &[&str], variable: &str| {
        let mut command = kvorum(directory.path());
        command.args(["health", "--node", &node.address().to_string()]).args(flags);
        outcome(command.env("KVORUM_REQUIREPASS_FILE", variable))
    };
    eventually(WAIT, || node.log(), || health(&[], &file).0 == Some(0));
    assert_eq!(node.ask(&["AUTH", "# open sesame"]).text(), "OK");
    assert!(health(&[], "").1.contains("NOAUTH"));
    assert_eq!(health(&["--user", "default", "--password-file", &file], "missing").0, Some(0));
    assert!(health(&["--user", "nobody"], &file).1.contains("WRONGPASS"));
    assert!(!node.log().contains("sesame"));
}

#[test]
fn an_unusable_password_file_stops_the_start_and_is_not_quoted() {
    let directory = tempfile::tempdir().unwrap();
    let long = b"sesame".repeat(3000);
    let cases: [(&[u8], &str); 4] =
        [(b"\n", "on one line"), (b"sesame\nmore", "on one line"), (b"sesame \xff", "UTF-8"), (&long, "at most 16 KB")];
    for (content, expected) in cases {
        let file = directory.path().join("password");
        fs::write(&file, content).unwrap();
        let (code, errors) = outcome(kvorum(directory.path()).arg("--requirepass-file").arg(file));
        assert!(code == Some(2) && errors.contains(expected) && !errors.contains("sesame"), "{errors}");
    }
}

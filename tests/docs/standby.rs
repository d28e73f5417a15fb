//! Runs the commands of the standby's page, on free ports. In the page's output, `...` stands for any text.

use std::path::Path;
use std::process::Command;

use super::pages::read;
use crate::harness::launch::outcome;
use crate::harness::{KVORUM, Node, free_ports, skip};

#[test]
#[ignore = "ci"]
fn ci_the_page_runs_as_written() {
    if Command::new("redis-cli").arg("--version").output().is_err() {
        return skip("`redis-cli`");
    }
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let page = read("docs/operate/standby.md").replace("7002", "<west>").replace("7001", &ports[0].to_string());
    let page = page.replace("<west>", &ports[1].to_string());
    let home = directory.path().display();
    let programs = Path::new(KVORUM).parent().unwrap().display();
    let setup = format!("cd '{home}'; PATH='{programs}':$PATH; unset ${{!KVORUM_@}} REDISCLI_AUTH; exec >&2");
    let mut nodes: Vec<Node> = Vec::new();
    for step in page.split("```").skip(1).step_by(2).flat_map(|block| block.split("\n$ ").skip(1)) {
        let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
        if let Some(server) = command.strip_suffix(" &") {
            let mut node = Node::new(ports[nodes.len()], directory.path().join("shell"), Vec::new());
            node.program = vec!["bash".to_owned(), "-c".to_owned(), format!("{setup}; exec {server}")];
            node.start();
            nodes.push(node);
            continue;
        }
        let (code, output) = outcome(Command::new("bash").arg("-c").arg(format!("{setup}; {command}")));
        // redis-cli quotes a string only on a terminal.
        let is_shown = expected.split("...").all(|part| output.contains(part.trim().trim_matches('"')));
        assert!(code == Some(0) && is_shown && !output.contains("secret"), "{command}: {code:?}\n{output}");
    }
    assert!(nodes[1].ask(&["INFO", "replication"]).text().contains("standby_lag_ms:"));
}

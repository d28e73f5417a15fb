//! File access for CONFIG REWRITE. `ConfigTable` produces the new text, and this module replaces the file atomically.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use kvorum_config::{ConfigTable, with_users};
use kvorum_topology::ConfigValues;

use super::settings::read_config_file;

/// Writes changed settings into the file that the node was started with. Blocks on the disk: call it off the async
/// workers. After a crash the file is the old one or the new one, whole.
///
/// Returns the cluster-wide settings that it wrote. `users` replace the `user` lines.
pub fn rewrite_settings(table: &ConfigTable, path: &Path, users: Option<&[u8]>) -> io::Result<ConfigValues> {
    let file = read_config_file(path)?;
    let (mut text, cluster_wide) = table.rewrite(&file.text).map_err(io::Error::other)?;
    if let Some(users) = users {
        let users = str::from_utf8(users).map_err(|_| io::Error::other("an ACL user is not UTF-8; use an aclfile"))?;
        text = with_users(&text, users).map_err(io::Error::other)?;
    }
    replace_contents(path, &file.encode(&text))?;
    Ok(cluster_wide)
}

/// Replaces an operator's file in one step, and keeps its permissions. Blocks.
pub fn replace_contents(path: &Path, contents: &[u8]) -> io::Result<()> {
    // Replace the target of a symbolic link, not the link itself.
    let path = &path.canonicalize()?;
    let directory = path.parent().unwrap_or(path);
    let fresh = path.with_added_extension("new");
    let mut file = File::create(&fresh)?;
    file.set_permissions(fs::metadata(path)?.permissions())?;
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&fresh, path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use kvorum_config::Config;

    use super::*;

    #[test]
    fn the_file_holds_what_was_set_and_nothing_is_left_beside_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kvorum.toml");
        fs::write(&path, "# ours\n#timeout = 0\n").unwrap();
        let table = ConfigTable::new(&Config::default());
        table.set(&[("timeout", "30")]).unwrap();
        rewrite_settings(&table, &path, None).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "# ours\ntimeout = 30\n");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}

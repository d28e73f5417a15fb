//! A copy of a series (`series.rs`) on other storage, made by running rclone. rclone reads its credentials from its
//! variables or its config file, so they never pass through this code.

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::{Command, Stdio};

use super::error::TransferError;
use super::series::is_backup_name;

/// A directory of a configured remote, such as `store:bucket/cluster`.
pub(crate) struct Remote {
    /// Ends with `:` or `/`, so that a file's name can follow.
    prefix: String,
}

impl Remote {
    /// Refuses what rclone would take for a local path, and connection strings, which can hold secrets.
    pub(crate) fn parse(text: &str) -> Result<Self, TransferError> {
        let name = text.split_once(':').map_or("", |(name, _)| name);
        if name.is_empty() || name.starts_with('-') || name.contains([',', '/', '\\']) || text.contains("://") {
            return Err(TransferError::NoRemote);
        }
        Ok(Self { prefix: if text.ends_with([':', '/']) { text.to_owned() } else { format!("{text}/") } })
    }

    /// Stores the file as `name`, and returns its remote path. § A partial file never has that name: storage that may
    /// show a file while it is written gets it under a temporary name, until rclone has compared it with the original.
    pub(crate) fn upload(&self, file: &Path, name: &str) -> Result<String, TransferError> {
        // rclone would take a relative path with a colon for a remote.
        let file = std::path::absolute(file).map_err(TransferError::of_file(file))?;
        let path = format!("{}{name}", self.prefix);
        let description = rclone("backend", &["features", &self.prefix])?;
        // By default rclone first creates an S3 bucket, even one that exists, and fails if the key has no right to.
        let flags: &[&str] = if self.can_be_listed() { &["--s3-no-check-bucket"] } else { &[] };
        let transfer = |action, paths: [&str; 2]| rclone(action, &[flags, &paths].concat());
        if is_object_store(&description) {
            transfer("copyto", [&file.to_string_lossy(), &path])?;
        } else {
            let partial = format!("{path}.partial");
            transfer("copyto", [&file.to_string_lossy(), &partial])?;
            transfer("moveto", [&partial, &path])?;
        }
        // With a variable such as RCLONE_DRY_RUN, rclone succeeds and stores nothing.
        if self.list()?.lines().any(|found| found == name) { Ok(path) } else { Err(TransferError::NotUploaded(path)) }
    }

    /// Deletes the oldest backups and what interrupted uploads have left, and returns their paths.
    pub(crate) fn trim(&self, new: &str, keep_count: NonZeroUsize) -> Result<Vec<String>, TransferError> {
        let listing = self.list()?;
        let paths = expired(&listing, new, keep_count).into_iter().map(|name| format!("{}{name}", self.prefix));
        paths.map(|path| rclone("deletefile", &[&path]).map(|_| path)).collect()
    }

    /// On S3, true if the bucket exists. A failure is not shown: the upload then creates the bucket or fails too.
    fn can_be_listed(&self) -> bool {
        let listing = Command::new("rclone").args(["lsf", "--files-only", &self.prefix]).output();
        listing.is_ok_and(|listing| listing.status.success())
    }

    fn list(&self) -> Result<String, TransferError> {
        rclone("lsf", &["--files-only", &self.prefix])
    }
}

/// Whether the output of `rclone backend features` describes a store like S3. Such a store shows an object only once it
/// is whole, and a rename there is a copy and a delete.
///
/// § Buckets alone do not tell, because rclone counts SMB's shares as buckets. Neither does `PartialUploads`, which
/// older releases of rclone lack.
fn is_object_store(description: &str) -> bool {
    let description: serde_json::Value = serde_json::from_str(description).unwrap_or_default();
    let feature = |name: &str| description.get("Features")?.get(name)?.as_bool();
    feature("BucketBased") == Some(true) && feature("Move") == Some(false) && feature("PartialUploads") != Some(true)
}

/// The names to delete. § `new` stays even if the clock was turned back, and partial files never count as backups.
fn expired<'a>(listing: &'a str, new: &str, keep_count: NonZeroUsize) -> Vec<&'a str> {
    let mut old: Vec<_> = listing.lines().filter(|name| *name != new && is_backup_name(name)).collect();
    old.sort_unstable();
    old.truncate((old.len() + 1).saturating_sub(keep_count.get()));
    old.extend(listing.lines().filter(|name| *name < new && name.strip_suffix(".partial").is_some_and(is_backup_name)));
    old
}

/// Returns rclone's output. Its messages go to standard error.
fn rclone(action: &'static str, arguments: &[&str]) -> Result<String, TransferError> {
    let output = Command::new("rclone").arg(action).args(arguments).stderr(Stdio::inherit()).output();
    let output = output.map_err(TransferError::NoRclone)?;
    if !output.status.success() {
        return Err(TransferError::Rclone { action, status: output.status });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_configured_remote_is_accepted() {
        for (text, prefix) in [("store:", "store:"), ("store:a/b", "store:a/b/"), ("store:a/", "store:a/")] {
            assert_eq!(Remote::parse(text).unwrap().prefix, prefix);
        }
        for text in ["", "bucket", "/mnt/a:b", "s3://bucket", ":s3:bucket", "store,secret_access_key=x:a", "-v:a"] {
            assert!(Remote::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_storage_with_buckets_and_without_a_rename_is_an_object_store() {
        for (features, expected) in [
            (r#""BucketBased": true, "Move": false"#, true),
            (r#""BucketBased": true, "Move": false, "PartialUploads": false"#, true),
            (r#""BucketBased": true, "Move": false, "PartialUploads": true"#, false),
            (r#""BucketBased": true, "Move": true"#, false),
            (r#""BucketBased": false, "Move": false"#, false),
            (r#""BucketBased": true"#, false),
            ("not JSON", false),
        ] {
            assert_eq!(is_object_store(&format!(r#"{{"Features": {{{features}}}}}"#)), expected, "{features}");
        }
    }

    #[test]
    fn retention_spares_the_new_backup_later_uploads_and_foreign_files() {
        let [a, b, c] = [1, 2, 3].map(|day| format!("kvorum-2026010{day}T000000Z.rdb"));
        let listing = format!("{c}\n{a}\n{b}\n{b}.partial\n{a}.kept\ndump.rdb\ndump.rdb.partial\n");
        let check = |new: &str, keep_count, expected: &str| {
            assert_eq!(expired(&listing, new, NonZeroUsize::new(keep_count).unwrap()).join(" "), expected);
        };
        check(&c, 3, &format!("{b}.partial"));
        check(&c, 2, &format!("{a} {b}.partial"));
        check(&a, 1, &format!("{b} {c}"));
        check(&a, 9, "");
    }
}

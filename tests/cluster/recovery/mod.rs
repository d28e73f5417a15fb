//! Full disks, lost files, old copies and lost quorums.

mod deleted_files;
mod full_disk;
mod large_data;
mod low_disk;
mod older_copies;
mod reset_groups;
mod retention;
mod rollback;

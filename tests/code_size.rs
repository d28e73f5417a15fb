//! Counts the binary's copies of the generic code that takes longest to compile.
//!
//! The limits leave room for a few more copies. Before raising one, see whether `src/collections.rs` or `src/task/`
//! avoids the new copies.

/// A part of the mangled name of a function that each copy has, the most copies, and what makes one.
const LIMITS: [(&str, usize, &str); 3] = [
    ("14driftsort_main", 95, "each stable sort, and each `collect` into a B-tree"),
    ("16insert_recursing", 190, "each pair of key and value types of a B-tree"),
    ("4task3raw4poll", 45, "each type that is spawned"),
];

#[test]
fn expensive_generic_code_has_few_copies() {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_kvorum")).unwrap();
    let names = binary.split(|byte| *byte == 0).filter(|name| name.starts_with(b"_ZN") || name.starts_with(b"_R"));
    let names: std::collections::HashSet<&str> = names.filter_map(|name| str::from_utf8(name).ok()).collect();
    if names.is_empty() {
        return println!("SKIPPED: the binary has no symbols");
    }
    for (part, count_max, cause) in LIMITS {
        let count = names.iter().filter(|name| name.contains(part)).count();
        assert!(count <= count_max, "{count} copies of {part}, at most {count_max}; one for {cause}");
        // A release build may inline every copy.
        assert!(count > 0 || !cfg!(debug_assertions), "no function's name has {part} any more");
    }
}

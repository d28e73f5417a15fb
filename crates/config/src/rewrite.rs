//! CONFIG REWRITE: changed settings into the text of a TOML file that a person wrote.

use toml_edit::{DocumentMut, Item, TomlError, Value};

/// Returns `text` with each `(key, value)` set. The value replaces the key's current line, or else its commented
/// default, or else is appended. Everything else is unchanged.
pub(super) fn rewritten<'a>(
    text: &str,
    mut changes: impl Iterator<Item = (&'a str, Value)>,
) -> Result<String, TomlError> {
    changes.try_fold(text.to_string(), |text, (key, value)| with_setting(&text, key, value))
}

fn with_setting(text: &str, key: &str, mut value: Value) -> Result<String, TomlError> {
    let mut document: DocumentMut = text.parse()?;
    if let Some(Item::Value(present)) = document.get_mut(key) {
        // The comment behind it stays, too.
        *value.decor_mut() = present.decor().clone();
        *present = value;
        return Ok(document.to_string());
    }
    let line = format!("{key} = {value}");
    let lines: Vec<&str> = text.lines().collect();
    let documented = (0..lines.len()).filter(|index| is_commented(lines[*index], key));
    let mut uncommented = documented.map(|index| {
        let all = lines.iter().enumerate().map(|(at, old)| if at == index { line.as_str() } else { old });
        all.flat_map(|line| [line, "\n"]).collect::<String>()
    });
    // What looks like a comment may be part of a longer text.
    let is_set = |text: &String| text.parse::<DocumentMut>().is_ok_and(|document| document.contains_key(key));
    let appended = || lines.iter().copied().chain([line.as_str()]).flat_map(|line| [line, "\n"]).collect();
    Ok(uncommented.find(is_set).unwrap_or_else(appended))
}

fn is_commented(line: &str, key: &str) -> bool {
    let rest = line.strip_prefix('#').and_then(|line| line.strip_prefix(key));
    rest.is_some_and(|rest| rest.trim_start().starts_with('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after<const N: usize>(before: &str, changes: [(&str, Value); N]) -> String {
        rewritten(before, changes.into_iter()).unwrap()
    }

    #[test]
    fn a_key_is_replaced_in_its_line_uncommented_or_appended() {
        let before = "# my file\nport = 7001 # ours\n#timeout = 0\n# timeout is in seconds\n";
        let changes = [("port", 7002.into()), ("timeout", 5.into()), ("requirepass", "a\"b".into())];
        let expected = "# my file\nport = 7002 # ours\ntimeout = 5\n# timeout is in seconds\nrequirepass = 'a\"b'\n";
        assert_eq!(after(before, changes), expected);
    }

    #[test]
    fn a_key_is_found_however_it_is_written() {
        for (before, expected) in [
            ("   timeout=3", "   timeout=9\n"),
            ("\"timeout\" = 3 # s\n", "\"timeout\" = 9 # s\n"),
            ("timeout = '''\n3\n'''\nport = 1\n", "timeout = 9\nport = 1\n"),
            // No comment, but a part of a value.
            ("requirepass = '''\n#timeout = 1\n'''", "requirepass = '''\n#timeout = 1\n'''\ntimeout = 9\n"),
            ("bind = [\n#timeout = 1\n'::1']\n", "bind = [\n#timeout = 1\n'::1']\ntimeout = 9\n"),
        ] {
            assert_eq!(after(before, [("timeout", 9.into())]), expected);
        }
    }

    #[test]
    fn a_value_of_several_lines_is_replaced_whole() {
        let first = after("port = 1\n#requirepass = ''\n", [("requirepass", "a\nb".into())]);
        assert_eq!(first.parse::<DocumentMut>().unwrap()["requirepass"].as_str(), Some("a\nb"));
        assert_eq!(after(&first, [("requirepass", "c".into())]), "port = 1\nrequirepass = \"c\"\n");
    }

    #[test]
    fn a_text_that_is_no_toml_is_refused() {
        assert!(rewritten("port = [\n", [("timeout", 9.into())].into_iter()).is_err());
    }
}

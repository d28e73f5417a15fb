//! The two syntaxes of config files: how they are told apart, and the lines and words of redis.conf.

use std::fmt::Write;
use std::path::Path;

use super::text_file::{BYTE_ORDER_MARK, TextFile};

const LINE_ENDS: [char; 2] = ['\r', '\n'];

/// The syntax of a config file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Syntax {
    /// `port = 7000`
    #[default]
    Toml,
    /// `port 7000`, as in redis.conf.
    Redis,
}

/// One line of a redis.conf.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line<'a> {
    pub text: &'a str,
    /// LF, CRLF or CR; empty if the file ends without one.
    pub end: &'a str,
}

impl Syntax {
    /// A file named `*.toml` is TOML. Otherwise its first setting decides, and a file without settings gives `None`.
    pub fn of(path: &Path, text: &str) -> Option<Self> {
        if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml")) {
            return Some(Self::Toml);
        }
        let first = lines(text).find_map(Line::directive)?;
        let after_name = first.trim_start_matches(|letter: char| !letter.is_whitespace() && letter != '=');
        let is_toml = first.starts_with('[') || after_name.trim_start().starts_with('=');
        Some(if is_toml { Self::Toml } else { Self::Redis })
    }
}

impl<'a> Line<'a> {
    /// The trimmed text, unless the line is blank or a comment.
    pub fn directive(self) -> Option<&'a str> {
        // Files that were concatenated have a byte order mark in the middle too.
        let text = self.text.trim_start_matches(BYTE_ORDER_MARK).trim_matches(is_blank);
        (!text.is_empty() && !text.starts_with('#')).then_some(text)
    }
}

/// § Refuses a config file unless all its values are text. The comments of a redis.conf may be in any encoding, as for
/// Redis. The error never shows a value.
pub fn check_config_text(path: &Path, file: &TextFile) -> Result<(), String> {
    // A comment would hide the zeros that a crash has left in place of the rest of the file.
    if file.text.contains('\0') {
        return Err("the file has zero bytes; it is damaged, or UTF-16 without a byte order mark".to_owned());
    }
    let is_toml = Syntax::of(path, &file.text) == Some(Syntax::Toml);
    for (index, line) in lines(&file.text).enumerate() {
        // In TOML, what looks like a comment may be part of a value.
        let text = if is_toml { line.text.trim_ascii() } else { line.directive().unwrap_or_default() };
        if let Some((before, _)) = text.split_once(char::REPLACEMENT_CHARACTER).filter(|_| file.is_lossy) {
            return Err(match before.split_once(|letter| is_blank(letter) || letter == '=') {
                Some((name, _)) => format!("line {}: {name}: the value is not valid UTF-8", index + 1),
                None => format!("line {} is not valid UTF-8", index + 1),
            });
        }
    }
    Ok(())
}

/// § A lone CR ends a line too. Otherwise a file with such line ends would be one comment, and its password lost.
pub(super) fn lines(mut rest: &str) -> impl Iterator<Item = Line<'_>> {
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let (text, after) = rest.split_at(rest.find(LINE_ENDS).unwrap_or(rest.len()));
        let end;
        (end, rest) = after.split_at(if after.starts_with("\r\n") { 2 } else { after.len().min(1) });
        Some(Line { text, end })
    })
}

/// Splits a line into words. Double quotes allow the escapes `\n`, `\r`, `\t`, `\b`, `\a`, `\xHH` and a backslash
/// before any other character; single quotes allow only `\'`. The error never shows the line, which may hold a
/// password.
pub(super) fn words(line: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line.trim_start_matches(is_blank);
    while !rest.is_empty() {
        let bare_len = rest.find(|letter| is_blank(letter) || matches!(letter, '"' | '\'')).unwrap_or(rest.len());
        let (bare, after) = rest.split_at(bare_len);
        let mut word = bare.as_bytes().to_vec();
        rest = match after.as_bytes() {
            [quote @ (b'"' | b'\''), quoted @ ..] => {
                let left = unquote(*quote, quoted, &mut word).ok_or("a quote is not closed")?;
                &after[after.len() - left.len()..]
            }
            _ => after,
        };
        if rest.starts_with(|letter| !is_blank(letter)) {
            return Err("a closing quote must be followed by a space");
        }
        words.push(String::from_utf8(word).map_err(|_| "the value is not valid UTF-8")?);
        rest = rest.trim_start_matches(is_blank);
    }
    Ok(words)
}

/// A word as it must be written for [`words`] and Redis to read it back.
pub(super) fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:%".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let mut text = String::from('"');
    for letter in word.chars() {
        match letter {
            '"' | '\\' => text.extend(['\\', letter]),
            _ if letter.is_ascii_control() => write!(text, "\\x{:02x}", u32::from(letter)).expect("a String grows"),
            _ => text.push(letter),
        }
    }
    text + "\""
}

fn is_blank(letter: char) -> bool {
    letter.is_ascii_whitespace()
}

/// Appends the quoted text to `word`, and returns what follows the closing quote.
fn unquote<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, after) = match (quote, rest) {
            (_, []) => return None,
            (_, [first, after @ ..]) if *first == quote => return Some(after),
            (b'\'', [b'\\', b'\'', after @ ..]) => (b'\'', after),
            (b'"', [b'\\', b'x', high, low, after @ ..])
                if let Ok([byte]) = const_hex::decode_to_array([*high, *low]) =>
            {
                (byte, after)
            }
            (b'"', [b'\\', letter, after @ ..]) => (escaped(*letter), after),
            (_, [byte, after @ ..]) => (*byte, after),
        };
        word.push(byte);
        rest = after;
    }
}

fn escaped(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_and_unquoted() {
        let table: [(&str, &[&str]); 7] = [
            (" a\tb  c ", &["a", "b", "c"]),
            (r#"save "" ''"#, &["save", "", ""]),
            (r#""a b\"\\\n\x41\xc3\xbc\xZ\q\ü""#, &["a b\"\\\nAüxZqü"]),
            (r#"'a\'b\n"'"#, &["a'b\\n\""]),
            (r#"a"b c" d"#, &["ab c", "d"]),
            (r"a\n #b", &["a\\n", "#b"]),
            ("", &[]),
        ];
        for (line, expected) in table {
            assert_eq!(words(line).unwrap(), expected, "{line}");
        }
        for line in [r#""a"#, "it's", r#""a"b"#, r#""a\""#, r#""\xff""#, "'a''b'"] {
            assert!(words(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_quoted_word_reads_back_from_one_line() {
        for word in ["", "plain", "a b", "a\r\n\0b", "\"'\\", "\\x41", "grün\u{a0}", "#", "=x"] {
            let text = format!("name {}", quoted(word));
            assert_eq!(lines(&text).map(|line| words(line.text).unwrap()).collect::<Vec<_>>(), [["name", word]]);
        }
    }

    #[test]
    fn the_name_or_the_first_setting_decides_on_the_syntax() {
        for (name, text, expected) in [
            ("a.toml", "port 1", Some(Syntax::Toml)),
            ("a.conf", "# port 1\nport = 1", Some(Syntax::Toml)),
            ("a", "\u{feff}\"port\"=1", Some(Syntax::Toml)),
            ("a", "[table]", Some(Syntax::Toml)),
            ("a", "#port = 1\r\n\r\n  requirepass a=b", Some(Syntax::Redis)),
            ("a", "# comment\rport 1", Some(Syntax::Redis)),
            ("a.conf", "\u{feff}# nothing\n", None),
        ] {
            assert_eq!(Syntax::of(Path::new(name), text), expected, "{name} {text:?}");
        }
    }
}

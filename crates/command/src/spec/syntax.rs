//! Parses the argument syntax of a `docs.txt` line into the tree that `COMMAND DOCS` prints and redis-cli makes its
//! hints from.
//!
//! | written | means |
//! |---|---|
//! | `key`, `source:key` | a key |
//! | `name`, `name:int`, `name:float`, `name:time`, `name:pattern` | a value: a string, or of that type |
//! | `NX` | a keyword |
//! | `EX seconds:int` | a value that follows a keyword |
//! | `[a b]`, `(a b)` | an optional group, a required group |
//! | `a \| b` | alternatives, inside a group |
//! | `a...`, `(a b)...` | one or more; a keyword inside the group is repeated too |

use std::iter::Peekable;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgumentType {
    String,
    Integer,
    Double,
    Key,
    Pattern,
    UnixTime,
    PureToken,
    OneOf,
    Block,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgumentFlag {
    Optional,
    Multiple,
    MultipleToken,
}

/// One argument in `COMMAND DOCS`; `OneOf` and `Block` hold others.
#[derive(Debug, Clone, Copy)]
pub struct Argument {
    pub name: &'static str,
    pub kind: ArgumentType,
    pub key_spec: Option<u8>,
    pub token: Option<&'static str>,
    pub since: Option<&'static str>,
    pub deprecated_since: Option<&'static str>,
    pub flags: &'static [ArgumentFlag],
    pub arguments: &'static [Argument],
}

impl ArgumentType {
    pub fn text(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Integer => "integer",
            Self::Double => "double",
            Self::Key => "key",
            Self::Pattern => "pattern",
            Self::UnixTime => "unix-time",
            Self::PureToken => "pure-token",
            Self::OneOf => "oneof",
            Self::Block => "block",
        }
    }
}

impl ArgumentFlag {
    pub fn text(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Multiple => "multiple",
            Self::MultipleToken => "multiple_token",
        }
    }
}

const TYPE_SUFFIXES: &[(&str, ArgumentType)] = &[
    (":key", ArgumentType::Key),
    (":int", ArgumentType::Integer),
    (":float", ArgumentType::Double),
    (":time", ArgumentType::UnixTime),
    (":pattern", ArgumentType::Pattern),
];

/// The syntax as people read it, without the type suffixes.
pub fn display(syntax: &str) -> String {
    TYPE_SUFFIXES.iter().fold(syntax.to_owned(), |text, (suffix, _)| text.replace(suffix, ""))
}

/// The arguments of `syntax`. The nth key belongs to the nth key specification, or to the last if there are fewer.
/// Panics on malformed syntax.
pub fn parse(syntax: &str, key_spec_count: usize) -> &'static [Argument] {
    let spaced = ["[", "]", "(", ")", "|", "..."]
        .iter()
        .fold(syntax.to_owned(), |text, mark| text.replace(mark, &format!(" {mark} ")));
    let spaced: &'static str = spaced.leak();
    let mut parser = Parser { words: spaced.split_whitespace().peekable(), keys_seen: 0, key_spec_count };
    let arguments = parser.sequence();
    assert!(parser.words.next().is_none(), "unbalanced syntax: {syntax}");
    arguments.leak()
}

struct Parser {
    words: Peekable<std::str::SplitWhitespace<'static>>,
    keys_seen: usize,
    key_spec_count: usize,
}

impl Parser {
    /// The arguments up to the end of the group or of the alternative.
    fn sequence(&mut self) -> Vec<Argument> {
        let mut arguments: Vec<Argument> = Vec::new();
        while let Some(word) = self.words.next_if(|word| !["]", ")", "|"].contains(word)) {
            let mut argument = match word {
                "[" => self.group("]").with(ArgumentFlag::Optional),
                "(" => self.group(")"),
                _ => self.single(word),
            };
            if self.words.next_if_eq(&"...").is_some() {
                argument = argument.with(ArgumentFlag::Multiple);
                if argument.token.is_some() {
                    argument = argument.with(ArgumentFlag::MultipleToken);
                }
            }
            let takes_keyword = argument.token.is_none() && !argument.flags.contains(&ArgumentFlag::Optional);
            let is_keyword = |last: &mut Argument| last.kind == ArgumentType::PureToken && last.flags.is_empty();
            if let Some(keyword) = arguments.pop_if(|last| takes_keyword && is_keyword(last)) {
                argument.token = keyword.token;
            }
            arguments.push(argument);
        }
        arguments
    }

    fn group(&mut self, close: &str) -> Argument {
        let mut alternatives = vec![Argument::joining(ArgumentType::Block, self.sequence())];
        while self.words.next_if_eq(&"|").is_some() {
            alternatives.push(Argument::joining(ArgumentType::Block, self.sequence()));
        }
        assert_eq!(self.words.next(), Some(close), "a group is closed as it was opened");
        Argument::joining(ArgumentType::OneOf, alternatives)
    }

    fn single(&mut self, word: &'static str) -> Argument {
        if !word.contains(|letter: char| letter.is_ascii_lowercase()) {
            return Argument {
                token: Some(word),
                ..Argument::new(word.to_lowercase().leak(), ArgumentType::PureToken)
            };
        }
        let typed = TYPE_SUFFIXES.iter().find_map(|(suffix, kind)| Some((word.strip_suffix(suffix)?, *kind)));
        let (name, kind) =
            typed.unwrap_or((word, if word == "key" { ArgumentType::Key } else { ArgumentType::String }));
        if kind != ArgumentType::Key {
            return Argument::new(name, kind);
        }
        // To a command without key specifications, such as CLUSTER KEYSLOT, a key is just a string.
        let Some(last_spec) = self.key_spec_count.checked_sub(1) else {
            return Argument::new(name, ArgumentType::String);
        };
        let key_spec = u8::try_from(self.keys_seen.min(last_spec)).ok();
        self.keys_seen += 1;
        Argument { key_spec, ..Argument::new(name, kind) }
    }
}

impl Argument {
    fn new(name: &'static str, kind: ArgumentType) -> Self {
        Self {
            name,
            kind,
            key_spec: None,
            token: None,
            since: None,
            deprecated_since: None,
            flags: &[],
            arguments: &[],
        }
    }

    /// A block or a choice of `parts`, named after them; a single part stands for itself.
    fn joining(kind: ArgumentType, parts: Vec<Self>) -> Self {
        if let [only] = parts[..] {
            return only;
        }
        let names: Vec<&str> = parts.iter().map(|part| part.name).collect();
        let name = names.join(if kind == ArgumentType::OneOf { "-or-" } else { "-" }).leak();
        Self { arguments: parts.leak(), ..Self::new(name, kind) }
    }

    fn with(self, flag: ArgumentFlag) -> Self {
        Self { flags: [self.flags, &[flag]].concat().leak(), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One word per argument: its keyword, type, key specification, flags and parts.
    fn outline(arguments: &[Argument]) -> String {
        let word = |argument: &Argument| {
            let mut word = argument.token.map(|token| format!("{token}=")).unwrap_or_default() + argument.kind.text();
            word.extend(argument.key_spec.map(|index| index.to_string()));
            word.extend(argument.flags.iter().map(|flag| format!("+{}", flag.text())));
            if argument.arguments.is_empty() { word } else { format!("{word}({})", outline(argument.arguments)) }
        };
        arguments.iter().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_form_of_the_syntax_becomes_its_argument() {
        for (syntax, key_spec_count, expected) in [
            ("", 0, ""),
            ("key", 0, "string"),
            ("to:key key key...", 2, "key0 key1 key1+multiple"),
            ("(key value)...", 1, "block+multiple(key0 string)"),
            ("[NX | EX at:time]", 0, "oneof+optional(NX=pure-token EX=unix-time)"),
            ("[GET] n:int", 0, "GET=pure-token+optional integer"),
            ("[AUTH (user password)]", 0, "AUTH=block+optional(string string)"),
            ("[ID id:int...]", 0, "ID=integer+multiple+optional"),
            ("[PREFIX prefix]...", 0, "PREFIX=string+optional+multiple+multiple_token"),
            ("ON [n:float]", 0, "ON=pure-token double+optional"),
        ] {
            assert_eq!(outline(parse(syntax, key_spec_count)), expected, "{syntax}");
        }
        assert_eq!(display("to:key [EX seconds:int] ip:port"), "to [EX seconds] ip:port");
    }
}

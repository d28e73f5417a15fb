//! CONFIG REWRITE for a file in the syntax of redis.conf. Comments, order and line ends stay, and included files are
//! not changed.

use super::directives::{Rule, is_stock_user, rule_of};
use super::load::check_redis_text;
use super::parameters::{OUTPUT_LIMIT, OUTPUT_LIMITS, Parameter};
use super::syntax::{self, Line};

/// The text with each parameter set to its value.
pub(super) fn rewritten<'a>(text: &str, changes: impl Iterator<Item = (&'a Parameter, &'a str)>) -> String {
    // The class `normal` of the output limits holds the same value.
    let changes = changes.filter(|(parameter, _)| parameter.name != OUTPUT_LIMIT);
    changes.fold(text.to_owned(), |text, (parameter, value)| with_value(&text, parameter, value))
}

/// The text with the lines of `users`, in the format of an ACL file, at its end in place of its own `user` lines.
pub fn with_users(text: &str, users: &str) -> Result<String, String> {
    let end = syntax::lines(text).next().map(|line| line.end).filter(|end| !end.is_empty()).unwrap_or("\n");
    let mut result = String::new();
    for line in syntax::lines(text).filter(|line| name_in(*line).as_deref() != Some("user")) {
        result.extend([line.text, if line.end.is_empty() { end } else { line.end }]);
    }
    let written = |word: &str| if word.contains(['"', '\'']) { syntax::quoted(word) } else { word.to_owned() };
    result.extend(users.lines().map(|line| line.split(' ').map(written).collect::<Vec<_>>().join(" ") + end));
    check_redis_text(&result).map(|()| result)
}

/// § The new value must be the last one that a start reads. It replaces the parameter's last line, unless an `include`
/// follows; then it goes to the end. Earlier lines are removed, so that no old password stays behind.
fn with_value(text: &str, parameter: &Parameter, value: &str) -> String {
    let lines: Vec<Line<'_>> = syntax::lines(text).collect();
    let names: Vec<Option<String>> = lines.iter().map(|line| name_in(*line)).collect();
    let is_replaced = |index: usize| {
        names[index].as_deref().is_some_and(|name| sets(name, parameter))
            || (parameter.name == "requirepass" && has_stock_user(lines[index]))
    };
    let last = (0..lines.len()).rfind(|index| is_replaced(*index) || names[*index].as_deref() == Some("include"));
    let place = last.filter(|index| is_replaced(*index));
    let end = lines.first().map(|line| line.end).filter(|end| !end.is_empty()).unwrap_or("\n");
    let new: String =
        values_by_line(parameter, value).iter().map(|words| format!("{} {words}{end}", parameter.name)).collect();
    let mut result = String::new();
    for (index, line) in lines.iter().enumerate() {
        if place == Some(index) {
            result.push_str(&new);
        } else if !is_replaced(index) {
            result.extend([line.text, if line.end.is_empty() { end } else { line.end }]);
        }
    }
    if place.is_none() {
        result.push_str(&new);
    }
    result
}

fn name_in(line: Line<'_>) -> Option<String> {
    Some(syntax::words(line.directive()?).ok()?.first()?.to_ascii_lowercase())
}

/// This line says `nopass`, which would override the password if Redis read the file again.
fn has_stock_user(line: Line<'_>) -> bool {
    let words = line.directive().and_then(|text| syntax::words(text).ok()).unwrap_or_default();
    words.split_first().is_some_and(|(name, values)| name.eq_ignore_ascii_case("user") && is_stock_user(values))
}

/// True if the directive is one of the parameter's names.
fn sets(directive: &str, parameter: &Parameter) -> bool {
    directive == parameter.name
        || parameter.alias == Some(directive)
        || rule_of(directive) == Some(Rule::Renamed(parameter.name))
        || (directive, parameter.name) == (OUTPUT_LIMIT, OUTPUT_LIMITS)
}

fn values_by_line(parameter: &Parameter, value: &str) -> Vec<String> {
    let words: Vec<&str> = value.split_whitespace().collect();
    match rule_of(parameter.name) {
        Some(Rule::OutputLimits) => words.chunks(4).map(|class| class.join(" ")).collect(),
        Some(Rule::List) if !words.is_empty() => vec![words.join(" ")],
        Some(_) | None => vec![syntax::quoted(value)],
    }
}

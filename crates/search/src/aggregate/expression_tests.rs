//! Tables of expressions and their values or errors.

use super::expression::Expression;
use super::limits::{EXPRESSION_BYTES, EXPRESSION_DEPTH, Meter};
use super::value::{Value, number_text, parse_number};
use crate::{Budget, SearchError};

fn shown(value: &Value) -> String {
    match value.printed() {
        Some(text) => String::from_utf8_lossy(&text).into_owned(),
        None => format!("[{}]", value.items().iter().map(shown).collect::<Vec<_>>().join("|")),
    }
}

fn evaluate(text: &str, is_over: &dyn Fn() -> bool) -> Result<Value, SearchError> {
    let row = [
        ("n", Value::Number(6.0)),
        ("a-b", Value::Text("Straße".into())),
        ("zip", Value::Numeral(10115.0, "10115".into())),
        ("gone", Value::Missing),
        ("long", Value::Text(vec![b'a'; 1 << 20].into())),
    ];
    let mut resolve =
        |name: &[u8]| row.iter().position(|cell| cell.0.as_bytes() == name).ok_or(SearchError::NoSuchField);
    let expression = Expression::parse(text.as_bytes(), &mut resolve)?;
    expression.evaluate(&row.map(|cell| cell.1), &mut Meter::new(&Budget { is_over, memory: &crate::Unlimited }))
}

fn check(table: &[(&str, &str)]) {
    for (text, expected) in table {
        let outcome = evaluate(text, &|| false).map_or_else(|error| error.to_string(), |value| shown(&value));
        assert_eq!(outcome, *expected, "{text}");
    }
}

#[test]
fn operators_have_their_precedence_and_associativity() {
    check(&[
        ("1 + 2 * 3", "7"),
        ("(1 + 2) * 3", "9"),
        ("10-4-3", "3"),
        ("2 * 3 + 4 * 5 - 1", "25"),
        ("@n--1", "7"),
        ("2^3^2", "512"),
        ("-2^2", "4"),
        ("7.5 % 2", "1.5"),
        ("1e-2+1E2", "100.01"),
        ("1 / 0", "nan"),
        ("-inf < +inf", "1"),
        ("1 || 0 && 0", "1"),
        ("1 < 2 == 2 >= 2", "1"),
        ("!0 + 1", "2"),
        ("!!'a'", "1"),
    ]);
}

#[test]
fn strings_are_converted_only_next_to_numbers() {
    check(&[
        ("'10' < '9'", "1"),
        ("'10' < 9", "0"),
        ("'2' * '3' + ''", "6"),
        ("'a' == 1", "0"),
        ("'a' != 1", "1"),
        ("'a' < 1", "Could not convert `a` to a number"),
        ("'a' + 1", "Could not convert `a` to a number"),
        ("NULL == null && NULL < -inf && NULL != 0", "1"),
        ("@zip == '10115' && @zip > 9999 && strlen(@zip) == 5", "1"),
        (r#"'it\'s' == "it's""#, "1"),
    ]);
}

#[test]
fn a_missing_property_is_an_error_unless_it_is_guarded() {
    check(&[
        ("@gone + 1", "Property `gone` has no value in some row; test for it with exists()"),
        ("exists(@gone) && @gone > 1", "0"),
        ("!exists(@gone) || @gone > 1", "1"),
        ("case(exists(@gone), @gone, @n)", "6"),
        ("exists(@n) + exists(NULL)", "1"),
    ]);
}

#[test]
fn functions_of_numbers_strings_and_places() {
    check(&[
        ("abs(-2) + ceil(0.1) + floor(-0.1) + SQRT(16) + log2(8)", "9"),
        ("exp(1)", "2.71828182846"),
        ("log(0)", "-inf"),
        ("abs('a')", "nan"),
        (r"upper(@a\-b)", "STRASSE"),
        ("lower('ÄB')", "äb"),
        ("lower(1)", "(null)"),
        (r"strlen(@a\-b)", "7"),
        ("strlen(1)", "Invalid argument 1 of function 'strlen': expected a string"),
        ("startswith('abc', 'ab') + startswith('abc', 'b')", "1"),
        ("contains('aaab', 'aa')", "2"),
        ("contains('ab', '')", "3"),
        ("substr('abcdef', 1, 2)", "bc"),
        ("substr('abcdef', -3, -1)", "de"),
        ("substr('abcdef', -7, 2)", ""),
        ("substr('abcdef', 1e30, -1e30)", ""),
        ("format('%s%% of %s, %s', 1/8, 'x', NULL)", "0.125% of x, (null)"),
        ("format('%s')", "Invalid argument 2 of function 'format': expected a string or a number"),
        ("format('%d', 1)", "Invalid argument 1 of function 'format': expected only %s and %% in the format"),
        ("split(' a, b c,,')", "[a|b c]"),
        ("split('-a-;b/c', ';/', '-')", "[a|b|c]"),
        ("to_number('1e3')", "1000"),
        ("strlen(to_str(12.5))", "4"),
        ("geodistance('0,0', '0,1')", "111226.3"),
        ("geodistance(0, 0, '180,0') == geodistance(90, 0, -90, 0)", "1"),
        ("geodistance('nowhere', 1, 2)", "nan"),
    ]);
}

#[test]
fn functions_of_time() {
    // 1709210096 is Thursday, 2024-02-29T12:34:56Z.
    check(&[
        ("timefmt(1709210096)", "2024-02-29T12:34:56Z"),
        ("timefmt(minute(1709210096), '%T')", "12:34:00"),
        ("timefmt(hour(1709210096), '%T')", "12:00:00"),
        ("timefmt(day(1709210096))", "2024-02-29T00:00:00Z"),
        ("timefmt(month(1709210096))", "2024-02-01T00:00:00Z"),
        ("dayofweek(1709210096)", "4"),
        ("dayofmonth(1709210096)", "29"),
        ("dayofyear(1709210096)", "59"),
        ("monthofyear(1709210096)", "1"),
        ("year(1709210096)", "2024"),
        ("year(-1)", "(null)"),
        ("year(1e300)", "(null)"),
        ("timefmt(0, '%Q')", "(null)"),
        ("parsetime('2024-02-29T12:34:56Z', '%FT%TZ')", "1709210096"),
        ("parsetime('2024-02-29 13:34:56 +0100', '%F %T %z')", "1709210096"),
        ("timefmt(parsetime('3/24', '%m/%y'))", "2024-03-01T00:00:00Z"),
        ("timefmt(parsetime('2024 15', '%Y %H'))", "2024-01-01T15:00:00Z"),
        ("parsetime('2023-02-29', '%F')", "(null)"),
    ]);
}

#[test]
fn malformed_expressions_are_refused() {
    check(&[
        ("", "Syntax error at offset 0 near "),
        ("1 +", "Syntax error at offset 3 near "),
        ("1 2", "Syntax error at offset 2 near 2"),
        ("(1", "Syntax error at offset 2 near "),
        ("'a", "Syntax error at offset 2 near "),
        ("1 = 1", "Syntax error at offset 2 near = 1"),
        ("n + 1", "Syntax error at offset 0 near n + 1"),
        ("1x", "Syntax error at offset 0 near 1x"),
        ("abs(1,)", "Syntax error at offset 6 near )"),
        ("abs(1, 2)", "Wrong number of arguments for function 'abs'"),
        ("matched_terms()", "Unknown function name 'matched_terms'"),
    ]);
}

#[test]
fn depth_length_memory_and_time_are_bounded() {
    let depth = EXPRESSION_DEPTH.max;
    let too_deep = "Limit exceeded: at most 64 levels in an expression";
    let doubled = (0..9).fold("@long".to_owned(), |inner, _| format!("format('%s%s', {inner}, {inner})"));
    check(&[
        (&format!("{}1{}", "abs(".repeat(depth), ")".repeat(depth)), "1"),
        (&"(".repeat(depth + 1), too_deep),
        (&"!".repeat(depth + 1), too_deep),
        (&"1^".repeat(depth + 1), too_deep),
        (&format!("0{}", "+1".repeat(30_000)), "30000"),
        (&" ".repeat(EXPRESSION_BYTES.max + 1), "Limit exceeded: at most 65536 bytes of expressions"),
        (&doubled, "Limit exceeded: at most 268435456 bytes in an aggregation"),
    ]);
    assert_eq!(evaluate("contains(@long, substr(@long, 0, 500000))", &|| true), Err(SearchError::Timeout));
}

#[test]
fn numbers_are_printed_with_twelve_digits() {
    for (number, text) in [
        (-0.0, "0"),
        (1e18, "1000000000000000000"),
        (1e19, "1e+19"),
        (0.1 + 0.2, "0.3"),
        (-1.0 / 3.0, "-0.333333333333"),
        (0.0001, "0.0001"),
        (0.000_012_5, "1.25e-05"),
        (99_999_999_999.99, "100000000000"),
        (999_999_999_999.9, "1e+12"),
        (f64::NEG_INFINITY, "-inf"),
    ] {
        assert_eq!(number_text(number), text);
    }
}

#[test]
fn numbers_are_read_as_the_standard_library_reads_them() {
    let mut chance = kvorum_runtime::random::simulated::Chance(84);
    for _ in 0..50_000 {
        let text: String =
            (0..chance.below(19)).map(|_| char::from(b"01234567890123456789..-e"[chance.below(24) as usize])).collect();
        assert_eq!(parse_number(text.as_bytes()).map(f64::to_bits), text.parse().ok().map(f64::to_bits), "{text}");
    }
}

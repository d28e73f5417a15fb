//! No call takes stack, memory or time without bound.

use super::harness::{LIMITS, check, run};
use crate::{Limits, Scripts, Stop};

/// Runs the cases on an eighth of a thread's usual stack, since a script's own calls may have used the rest.
fn check_all(cases: &[(&str, &str)]) {
    let small_stack = std::thread::Builder::new().stack_size(256 << 10);
    std::thread::scope(|scope| small_stack.spawn_scoped(scope, || check(cases)).unwrap().join().unwrap());
}

#[test]
fn nesting_is_allowed_up_to_the_limit_and_refused_beyond() {
    check_all(&[
        (
            "local cycle = {} cycle.next = cycle return cjson.encode(cycle)",
            "error: at the call: Cannot serialise, excessive nesting (1001)",
        ),
        ("#deep().encode(nest(3000, {'k'}, 1))", "18001"),
        ("deep().encode(nest(3001, {'k'}, 1))", "error: at the call: Cannot serialise, excessive nesting (3001)"),
        (r#"type(deep().decode(('{"k":'):rep(3000) .. 1 .. ('}'):rep(3000)))"#, "'table'"),
        (
            "deep().decode(('['):rep(1e6))",
            "error: at the call: Found too many nested data structures (3001) at character 3001",
        ),
        (r"type(cmsgpack.unpack(('\129\161k'):rep(1000) .. '\1'))", "'table'"),
        (
            r"cmsgpack.unpack(('\145'):rep(1001) .. '\1')",
            "error: at the call: stack overflow (input is nested deeper than the limit of 1000)",
        ),
        ("#cmsgpack.pack(nest(1e4, {1}, 1))", "17"),
    ]);
}

#[test]
fn values_are_allowed_up_to_the_limit_and_refused_beyond() {
    check_all(&[
        ("#cmsgpack.pack(copies(5000, 'w'))", "10000"),
        (
            "cmsgpack.pack(copies(5001, 'w'))",
            "error: at the call: bad argument #5001 to 'pack' (more arguments than the limit of 5000)",
        ),
        (
            "struct.unpack(copies(7900, 'w'))",
            "error: at the call: bad argument #5001 to 'unpack' (more arguments than the limit of 5000)",
        ),
        (
            r"local input = ('\161a'):rep(4999) .. ('\129\161k'):rep(1000) .. '\1'
              return select('#', cmsgpack.unpack(input, copies(2500, 'w')))",
            "5000",
        ),
        (
            r"cmsgpack.unpack(('\161a'):rep(5001))",
            "error: at the call: stack overflow (too many return values at once; \
             use unpack_one or unpack_limit instead.)",
        ),
        ("select('#', struct.unpack(('c'):rep(5000), ('a'):rep(5000), 1, copies(2900, 'w')))", "5001"),
        ("struct.unpack(('c'):rep(5001), ('a'):rep(5001))", "error: at the call: stack overflow (too many results)"),
    ]);
}

#[test]
fn arguments_that_fill_the_stack_are_an_error() {
    check_all(&[(
        "local refused = 0
         for count = 7950, 7995 do
             if not pcall(function() return cjson.encode(copies(count, {})) end) then refused = refused + 1 end
         end
         return refused, cjson.encode({'fine'})",
        r#"46, '["fine"]'"#,
    )]);
}

#[test]
#[ignore = "ci"]
fn ci_wide_tables_and_many_copies_of_cjson_hold_no_stack_slots() {
    check_all(&[
        (
            "local wide = {} for i = 1, 1e4 do wide['k' .. i] = {'v'} end
             return cjson.decode(cjson.encode(wide)).k9999, cmsgpack.unpack(cmsgpack.pack(wide)).k9999",
            "{1='v'}, {1='v'}",
        ),
        ("local all = {} for i = 1, 1e4 do all[i] = cjson.new() end return all[1e4].encode(1)", "'1'"),
    ]);
}

#[test]
fn tables_as_keys_and_values_release_their_stack_slots() {
    check_all(&[("local wide = {} for i = 1, 1e4 do wide[{}] = {{}} end return #cmsgpack.pack(wide)", "30003")]);
}

#[test]
fn results_are_whole_at_every_boundary_between_batches() {
    check_all(&[(
        r"local json = cjson.new() json.decode_array_with_array_mt(true)
          for count = 1, 140 do
              local text = '[' .. ('1,'):rep(count) .. '0x10,[],\34\\n\34]'
              assert(json.encode(json.decode(text)) == text:gsub('0x10', '16'), text)
              local packed = cmsgpack.pack({copies(count, {k = 'v'})})
              local offset, list = cmsgpack.unpack_one(packed .. '\1')
              assert(offset == #packed and #list == count and list[count].k == 'v', count)
          end
          return true",
        "true",
    )]);
}

#[test]
fn garbage_is_collected_during_a_long_call() {
    let source = "local text = '[' .. ('{},'):rep(3e4) .. '1]'
                  collectgarbage() local garbage = {} for i = 1, 2e4 do garbage[i] = {} end garbage = nil
                  return tostring(#cjson.decode(text))";
    let limits = Limits { memory_bytes: 4 << 20 };
    assert_eq!(run(&Scripts::default(), source, limits, &mut || Ok(())).as_deref(), Ok("30001"));
}

#[test]
#[ignore = "ci"]
fn ci_output_is_refused_beyond_the_limit() {
    let too_long = "error: at the call: result is longer than the limit of 134217728 bytes";
    check_all(&[
        ("cjson.encode(nest(100, {1, 2}, ('x'):rep(2^20)))", too_long),
        ("cmsgpack.pack(nest(16, {1, 2, 3, 4}, ('x'):rep(2^20)))", too_long),
        ("struct.pack(('c0'):rep(129), copies(129, ('x'):rep(2^20)))", too_long),
    ]);
}

#[test]
fn the_host_can_stop_a_script_inside_a_long_call() {
    for call in [
        "cjson.encode(nest(100, {1, 2}, {}))",
        "cjson.encode_sparse_array(false, 0) cjson.encode({[2^31 - 1] = 1})",
        "cjson.decode('[' .. ('1,'):rep(1e6) .. '1]')",
        r"cjson.decode('\34' .. ('\\n'):rep(1e6) .. '\34')",
        "cmsgpack.pack(nest(16, {1, 2, 3, 4}, 1))",
        r"cmsgpack.unpack('\221\255\255\255\255' .. ('\1'):rep(1e6))",
        "struct.pack(('x'):rep(1e6))",
        "struct.unpack((' '):rep(1e6), '')",
        "struct.size((' '):rep(1e6))",
    ] {
        let mut polls = 0;
        let mut poll = || {
            polls += 1;
            if polls < 20 { Ok(()) } else { Err(Stop::TimeLimit) }
        };
        let source = format!("local ok = pcall(function() {call} end) return tostring(ok)");
        assert_eq!(run(&Scripts::default(), &source, LIMITS, &mut poll), Err(Stop::TimeLimit), "{call}");
    }
}

#[test]
fn decoded_values_count_against_the_memory_limit() {
    for call in
        ["cjson.decode, '[' .. ('{},'):rep(1e5) .. '1]'", r"cmsgpack.unpack, '\221\0\9\0\0' .. ('\144'):rep(1e5)"]
    {
        let limits = Limits { memory_bytes: 2 << 20 };
        let outcome = run(&Scripts::default(), &format!("pcall({call})"), limits, &mut || Ok(()));
        assert_eq!(outcome, Err(Stop::MemoryLimit), "{call}");
    }
}

//! Loading scripts: shebangs, syntax errors, and what the cache keeps.

use std::sync::Arc;

use kvorum_protocol::Protocol;

use super::fake::{Fake, eval, run, script};
use crate::cache::{CACHE_BYTES_MAX, Cache, EVAL_SCRIPTS_MAX};
use crate::compile::SOURCE_BYTES_MAX;
use crate::{Origin, Script, ScriptError, Scripts};

#[test]
fn a_shebang_declares_flags() {
    let scripts = Scripts::default();
    let flags = |source| script(&scripts, source).flags();
    assert!(!flags("return 1").is_declared);
    assert!(flags("#!lua flags=\n").is_declared && flags("#!lua\r\n").names().is_empty());
    let all = flags("#!lua flags=no-cluster,allow-stale flags=allow-cross-slot-keys,allow-oom,no-writes\n");
    assert_eq!(all.names(), ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"]);
}

#[test]
fn a_bad_script_is_refused_and_not_cached() {
    let scripts = Scripts::default();
    for (source, error) in [
        ("x x", "ERR Error compiling script (new function): user_script:1: '=' expected near 'x'"),
        ("#!lua", "ERR Invalid script shebang"),
        ("#!lua \"a\n", "ERR Invalid engine in script shebang"),
        ("#!js\n", "ERR Unexpected engine in script shebang: #!js"),
        ("#!lua a=b\n", "ERR Unknown lua shebang option: a=b"),
        ("#!lua flags=allow-oom,what?\n", "ERR Unexpected flag in script shebang: what?"),
    ] {
        assert_eq!(scripts.load(source.as_bytes(), Origin::ScriptLoad).unwrap_err().to_string(), error);
    }
    assert_eq!(scripts.figures().script_count, 0);
}

#[test]
fn a_script_is_found_by_its_sha_until_a_flush() {
    let scripts = Scripts::default();
    let program = script(&scripts, "return 1+1");
    assert_eq!(program.name(), "a27e7e8a43702b7046d4f6a7ccf5b60cef6b9bd9");
    assert_eq!(scripts.get(b"A27E7E8A43702B7046D4F6A7CCF5B60CEF6B9BD9").unwrap().source(), b"return 1+1");
    assert!(scripts.get(b"a27e").is_none());
    scripts.flush();
    assert!(scripts.get(program.name().as_bytes()).is_none());
    assert_eq!((scripts.figures().script_count, scripts.figures().script_bytes), (0, 0));
    assert_eq!(run(&scripts, &program, &mut Fake::default(), Protocol::Resp2).unwrap(), ":2");
}

#[test]
fn interpreters_free_flushed_scripts() {
    let scripts = Scripts::default();
    script(&scripts, &format!("return '{}'", "x".repeat(1 << 20)));
    assert!(scripts.figures().lua_bytes > 1 << 20);
    scripts.flush();
    eval(&scripts, "return 1").unwrap();
    scripts.flush();
    eval(&scripts, "return 1").unwrap();
    assert!(scripts.figures().lua_bytes < 1 << 20, "{:?}", scripts.figures());
}

#[test]
fn eviction_takes_the_least_recently_used_script_that_only_eval_sent() {
    let scripts = Scripts::default();
    let load = |index: usize, origin| scripts.load(format!("return {index}").as_bytes(), origin).unwrap();
    let first = [load(0, Origin::ScriptLoad), load(1, Origin::Eval), load(2, Origin::Eval), load(3, Origin::Eval)];
    load(1, Origin::ScriptLoad);
    (4..EVAL_SCRIPTS_MAX + 2).for_each(|index| drop(load(index, Origin::Eval)));
    assert!(scripts.get(first[2].sha().as_bytes()).is_some());
    assert_eq!(scripts.figures().evicted_count, 0);
    load(usize::MAX, Origin::Eval);
    assert_eq!(first.map(|script| scripts.get(script.sha().as_bytes()).is_some()), [true, true, true, false]);
    assert_eq!((scripts.figures().script_count, scripts.figures().evicted_count), (EVAL_SCRIPTS_MAX + 2, 1));
}

#[test]
fn a_cache_full_of_loaded_scripts_refuses_script_load_but_not_eval() {
    let mut cache = Cache::default();
    let large = Arc::new(Script::new(&vec![b' '; SOURCE_BYTES_MAX], [b'0'; 40]).unwrap());
    let mut insert = |name, origin| cache.insert([name; 40], Arc::clone(&large), origin, CACHE_BYTES_MAX).map(drop);
    let fitting = (CACHE_BYTES_MAX / SOURCE_BYTES_MAX - 1) as u8;
    insert(255, Origin::Eval).unwrap();
    (0..fitting).for_each(|name| insert(name, Origin::ScriptLoad).unwrap());
    assert_eq!(insert(fitting, Origin::ScriptLoad), Err(ScriptError::CacheFull));
    assert_eq!(insert(fitting, Origin::Eval), Ok(()));
    assert_eq!((cache.count(), cache.evicted_count()), (usize::from(fitting), 1));
    assert!(cache.bytes() <= CACHE_BYTES_MAX);
}

#[test]
fn threads_share_the_pool() {
    let scripts = Scripts::default();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for index in 0..200 {
                    let reply = eval(&scripts, &format!("return redis.call('echo', {index}) + 0"));
                    assert_eq!(reply.unwrap(), format!(":{index}"));
                }
            });
        }
    });
}

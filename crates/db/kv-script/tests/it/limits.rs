//! The sandbox and the limits, against scripts that try to evade them.

use std::time::Duration;

use kv_script::{Abort, Interpreter, Limits, Script};
use resp::Protocol;

use crate::{GENEROUS, interpreter, on_a_large_stack, run};

fn eval(interpreter: &mut Interpreter, source: &str) -> Result<String, Abort> {
    let reply = run(interpreter, (source, None), &[], Protocol::Resp2)?;
    Ok(String::from_utf8_lossy(&reply).into_owned())
}

#[test]
fn nothing_outlasts_the_time_limit() {
    on_a_large_stack(|| {
        let time = Duration::from_millis(20);
        let memory_bytes = 1 << 30;
        let mut interpreter = interpreter(Limits { time, memory_bytes });
        for source in [
            "while true do end",
            "while true do pcall(function() while true do end end) end",
            "local function spin() while true do end end while true do xpcall(spin, spin) end",
            "local function spin() while true do end end xpcall(error, spin) spin()",
            "while true do coroutine.resume(coroutine.create(function() while 1 do end end)) end",
            "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) \
             end end f(60)",
            "return string.rep('a', 60):find(string.rep('a*', 30) .. 'b')",
            "return pcall(string.gsub, string.rep('a', 60), string.rep('a-', 30) .. 'b', '')",
            "for _ in string.rep('a', 60):gmatch(string.rep('a?', 60) .. 'b') do end",
            "return string.rep('a', 4e6):find(string.rep('a', 2e6) .. 'b', 1, true)",
            "local s = ('x'):rep(1e3):rep(1e5):upper():lower():reverse():upper():lower() return 1",
            "return load(function() while true do end end)",
            "local t = {} for i = 1, 60 do t = {t, t} end return t",
            "local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)",
        ] {
            assert_eq!(eval(&mut interpreter, source), Err(Abort::Time), "{source}");
        }
    });
}

#[test]
fn nothing_exceeds_the_memory_limit() {
    on_a_large_stack(|| {
        let memory_bytes = 2 << 20;
        let mut interpreter = interpreter(Limits { memory_bytes, ..GENEROUS });
        for source in [
            "local s = 'x' while true do s = s .. s end",
            "local t = {} while true do t[#t + 1] = {} end",
            "pcall(string.rep, 'x', 2^30) return 1",
            "xpcall(function() string.rep('x', 2^30) end, tostring) return 1",
            "coroutine.resume(coroutine.create(function() string.rep('x', 2^30) end)) return 1",
            "local s = string.rep('x', 1e5) return pcall(string.gsub, s, '.', s)",
            "local t = {string.rep('x', 1e5)} for i = 1, 60 do t = {t, t} end return t",
            "local t = {string.rep('x', 1e5)} for i = 1, 14 do t = {t, t} end cmsgpack.pack(t)",
            "return pcall(cjson.decode, '[' .. string.rep('[],', 1e5) .. '1]')",
            // Short inputs are decoded without the allocator's limit.
            "local s, t = '[' .. string.rep('[],', 999) .. '1]' \
             while true do t = {t, select(2, pcall(cjson.decode, s))} end",
            "local s, t = '\\220\\3\\0' .. string.rep('\\144', 768) \
             while true do t = {t, select(2, pcall(cmsgpack.unpack, s))} end",
            "pcall(cjson.decode, '[') pcall(string.rep, 'x', 2^22) return 1",
        ] {
            let outcome = eval(&mut interpreter, source);
            assert_eq!(outcome, Err(Abort::Memory), "{source}");
            assert_eq!(eval(&mut interpreter, "return 1").unwrap(), ":1\r\n");
        }
    });
}

#[test]
fn deep_nesting_and_huge_ranges_are_errors() {
    on_a_large_stack(|| {
        let mut interpreter = interpreter(GENEROUS);
        for (source, error) in [
            ("local t = {} t[1] = t return t", "reached lua stack limit"),
            ("local function f() return 1 + f() end f()", "stack overflow"),
            ("cmsgpack.unpack(string.rep('\\145', 1e5))", "too deeply"),
            ("cmsgpack.unpack('\\221\\255\\255\\255\\255')", "Missing"),
            ("cmsgpack.unpack(string.rep('\\160', 1e5))", "too many"),
            ("cjson.decode_max_depth(1e9) cjson.decode(string.rep('[', 1e6))", "too many nested"),
            ("local function f() string.gsub('a', 'a', f) end f()", "stack overflow"),
            ("string.find('', string.rep('a?', 1e5))", "too complex"),
            ("unpack({}, -2^31, 2^31 - 1)", "too many results"),
            ("table.insert({}, -2^31 + 1, 1)", "out of bounds"),
            ("assert(loadstring(string.rep('(', 1e4)))", "syntax levels"),
        ] {
            let reply = eval(&mut interpreter, source).unwrap();
            assert!(reply.contains(error), "{source}: {reply}");
        }
    });
}

#[test]
fn a_script_can_be_killed() {
    let mut interpreter = interpreter(GENEROUS);
    let source = "pcall(redis.call, 'ping') while true do end";
    assert_eq!(eval(&mut interpreter, source), Err(Abort::Killed));
    let source = "for i = 1, 1e4 do end return 1";
    assert_eq!(eval(&mut interpreter, source).unwrap(), ":1\r\n");
}

#[test]
fn scripts_reach_neither_the_system_nor_each_other() {
    let mut interpreter = interpreter(GENEROUS);
    let os = "return type(os.clock()) .. type(os.execute) .. type(os.getenv)";
    assert!(eval(&mut interpreter, os).unwrap().contains("numbernilnil"));
    let names = "io debug package require dofile loadfile print getfenv setfenv newproxy module";
    for name in names.split(' ') {
        let reply = eval(&mut interpreter, &format!("return {name}")).unwrap();
        assert!(reply.contains("nonexistent global variable"), "{reply}");
    }
    for source in [
        "rawset(_G, 'x', 1)",
        "rawset(redis, 'call', 1)",
        "setmetatable(_G, {})",
        "getmetatable(_G).__index = {}",
        "getmetatable('').__index = {}",
        "loadstring('x = 1')()",
    ] {
        let reply = eval(&mut interpreter, source).unwrap();
        assert!(reply.contains("readonly table"), "{source}: {reply}");
    }
    let first = "table.insert(redis, 'secret') cjson.encode_number_precision(1)";
    eval(&mut interpreter, first).unwrap();
    let second = "return redis[1] or cjson.encode(1.25)";
    assert_eq!(eval(&mut interpreter, second).unwrap(), "$4\r\n1.25\r\n");
}

#[test]
fn libraries_register_functions_and_cannot_call_while_they_load() {
    let mut interpreter = interpreter(GENEROUS);
    let source = "#!lua name=lib
        server.register_function('join', function(keys, args)
          return server == redis and keys[1] .. args[1]
        end)
        redis.register_function{function_name = 'peek', callback = function() return KEYS end,
          flags = {'no-writes'}}";
    let library = interpreter.load(&Script::new(source.as_bytes())).unwrap();
    let flags: Vec<_> = library.functions.iter().map(|it| it.flags).collect();
    assert!(library.name == "lib" && !flags[0].no_writes() && flags[1].no_writes());
    let join = (source, Some("join"));
    let reply = run(&mut interpreter, join, &[b"!"], Protocol::Resp2).unwrap();
    assert_eq!(&reply[..], b"$4\r\nkey!\r\n");
    for (code, error) in [
        ("redis.call('ping')", "nonexistent global variable 'call'"),
        ("while true do end", "FUNCTION LOAD timeout"),
        ("return 1", "No functions registered"),
        ("redis.register_function('a-b', function() end)", "names can"),
    ] {
        let library = Script::new(format!("#!lua name=lib\n{code}").as_bytes());
        let refusal = interpreter.load(&library).unwrap_err();
        assert!(refusal.contains(error), "{refusal}");
    }
}

#[test]
fn garbage_is_collected_between_scripts_only_if_that_is_worthwhile_and_quick() {
    let mut interpreter = interpreter(GENEROUS);
    assert_eq!(interpreter.collect_garbage(), 0);
    let mut freed_after = |bytes: usize| {
        let source = format!("collectgarbage() return #(string.rep('x', {bytes}) .. 'y')");
        let reply = eval(&mut interpreter, &source).unwrap();
        assert_eq!(reply, format!(":{}\r\n", bytes + 1));
        let freed = interpreter.collect_garbage();
        assert_eq!(interpreter.collect_garbage(), 0);
        freed
    };
    assert_eq!(freed_after(1_000), 0);
    assert!(freed_after(200_000) >= 200_000);
    assert_eq!(freed_after(4 << 20), 0);
}

#[test]
fn json_objects_nest_as_deeply_as_arrays() {
    on_a_large_stack(|| {
        let mut interpreter = interpreter(GENEROUS);
        let source = "local t = 1 for i = 1, 1000 do t = {a = t} end return #cjson.encode(t)";
        assert_eq!(eval(&mut interpreter, source).unwrap(), ":6001\r\n");
        let cycle = eval(&mut interpreter, "local t = {} t.a = t cjson.encode(t)").unwrap();
        assert!(cycle.contains("excessive nesting (1001)"), "{cycle}");
    });
}

#[test]
fn every_byte_of_a_long_string_changes_its_hash() {
    // Keys that collide are listed in an order that does not depend on their content.
    let source = "
        local function order(length, at, first)
            local keys, listed = {}, {}
            local function key(nth)
                return ('x'):rep(at - 1) .. string.char(first + nth) .. ('x'):rep(length - at)
            end
            for nth = 1, 20 do keys[key(nth)] = nth end
            for found, nth in pairs(keys) do listed[#listed + 1] = found == key(nth) and nth end
            return table.concat(listed, ' ')
        end
        for _, length in ipairs{32, 33, 39, 40, 200} do
            for at = 1, length do
                if order(length, at, 0) == order(length, at, 101) then return {length, at} end
            end
        end
        return 0";
    assert_eq!(eval(&mut interpreter(GENEROUS), source).unwrap(), ":0\r\n");
}

//! Scripts at the edges: extreme numbers in every function of the library, and everything that can grow beyond Lua's memory.

use std::time::Duration;

use super::tests::{LIMITS, eval, eval_with};
use super::*;

/// Small, so that scripts reach them soon.
const TIGHT: Limits = Limits { time: Duration::from_millis(2), memory_bytes: 1 << 20 };

/// Numbers around the ends of the types that C casts to.
const NUMBERS: &str =
    "0, -1, 2, 1.5, 8000, 2^31 - 1, 2^31, -2^31, -2^31 - 1, 2^32 + 1, 2^53, 2^63, -2^63, 1e308, 1/0, -1/0, 0/0";
/// A table with few elements, whose length is 2^29.
const SPARSE: &str = "(function()
    local fields = {}
    for power = 29, 0, -1 do fields[#fields + 1] = '[2^' .. power .. '] = 1' end
    return loadstring('return {' .. table.concat(fields, ',') .. '}')()
end)()";

/// The names of all functions that scripts can call, so that a new one is tested too.
fn functions() -> Vec<String> {
    let engine = Engine::new().unwrap();
    // Scripts see locked tables, which pass reads on to the real ones.
    let real = |locked: Table| locked.metatable().unwrap().raw_get::<Table>("__index").unwrap();
    let script = engine.compile(b"", LIMITS).unwrap().unwrap();
    let mut names = Vec::new();
    for (name, value) in real(script.environment().unwrap()).pairs::<String, Value>().map(Result::unwrap) {
        match value {
            Value::Function(_) => names.push(name),
            Value::Table(library) if name != "_G" => {
                let library = real(library);
                let members = library.pairs::<String, Value>().map(Result::unwrap);
                let functions = members.filter(|(_, value)| value.is_function());
                names.extend(functions.map(|(member, _)| format!("{name}.{member}")));
            }
            _ => {}
        }
    }
    names
}

/// A fault in C ends the process or hangs it, so it is enough that each call returns.
#[test]
#[ignore = "slow"]
fn every_function_survives_extreme_numbers() {
    let names = functions();
    assert!(names.len() > 100 && names.iter().any(|name| name == "table.insert"), "{names:?}");
    let leading = ["", "{ 1, 2, 3 },", "{ 1, 2, 3 }, ',',", "'',", "'abc',", "'abc', 'b',", "'abc', 'b', 'c',"];
    let formats = ["'%c%5.99d',", "'%-99x%99.99f',", "'%q%.99g',"];
    let calls = names.iter().flat_map(|name| leading.map(|leading| (&**name, leading)));
    for (name, leading) in calls.chain(formats.map(|format| ("string.format", format))) {
        // A C function that ignores its last numbers here gets them with fewer leading arguments.
        let script = format!(
            "local numbers = {{ {NUMBERS} }}
            for at = tonumber(ARGV[1]), #numbers do
                redis.call(at)
                for _, last in ipairs(numbers) do pcall({name}, {leading} numbers[at], last) end
            end"
        );
        run_each_step(&script);
    }
}

/// Runs a script that reports its steps. If a step reaches a limit, the script continues with the next one.
fn run_each_step(script: &str) {
    let mut step = 0;
    loop {
        let invocation =
            Invocation { source: script.as_bytes(), keys: &[], arguments: &[(step + 1).to_string().into()], seed: 0 };
        let limits = Limits { time: LIMITS.time, ..TIGHT };
        let ended = run(Interpreter::Shared, invocation, limits, |command| {
            step = std::str::from_utf8(&command[0]).unwrap().parse().unwrap_or(step);
            Ok(Reply::Null)
        });
        if let Ok(answer) = ended {
            return assert_eq!(answer, Reply::Null, "{script}");
        }
    }
}

#[test]
fn a_sparse_table_with_a_huge_length_holds_no_function_up() {
    assert_eq!(eval(&format!("return #{SPARSE}")), Reply::Integer(1 << 29));
    for call in ["table.insert(t, 1, 1)", "table.remove(t, 1)", "table.foreachi(t, function() end)"] {
        assert_eq!(eval_with(&format!("local t = {SPARSE} {call}"), &[], TIGHT), Err(Exceeded::Time), "{call}");
    }
    for name in functions() {
        _ = eval_with(&format!("{name}({SPARSE})"), &[], TIGHT);
    }
}

#[test]
fn every_function_survives_more_arguments_than_c_has_slots() {
    let many = "local t = {} for i = 1, 7900 do t[i] = 'x' end
        local function more(f, left, ...)
            if left == 0 then return f(...) end
            return more(f, left - 1, 'a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i', 'j', ...)
        end";
    for name in functions() {
        _ = eval(&format!("{many} more({name}, 20, unpack(t))"));
    }
    assert_eq!(eval(&format!("{many} return #more(redis.call, 20, unpack(t))")), Reply::Integer(8_100));
}

#[test]
fn positions_beyond_32_bits_do_not_wrap() {
    assert_eq!(eval("return { unpack({ 1, 2, 3 }, 2^31, 2^31 - 1) }"), Reply::Array(Vec::new()));
    assert_eq!(eval("return unpack({ [2^32 + 1] = 7, 1 }, 2^32 + 1, 2^32 + 1)"), Reply::Integer(7));
    assert_eq!(eval("local t = { 1 } table.insert(t, 2^31, 7) return t[2^31] + #t"), Reply::Integer(8));
    assert_eq!(eval("local t = { 1 } table.remove(t, 2^32 + 1) return #t"), Reply::Integer(1));
    assert_eq!(eval_with("return ('x'):rep(2^32 + 1)", &[], LIMITS), Err(Exceeded::Memory));
}

#[test]
fn lists_change_as_in_lua() {
    let script = "
        local seed, log = ..., {}
        local function below(limit)
            seed = (seed * 16807) % 2147483647
            return seed % limit
        end
        local function note(...)
            for at = 1, select('#', ...) do log[#log + 1] = tostring((select(at, ...))) end
            log[#log + 1] = ';'
        end
        local list = setmetatable({}, below(2) == 0 and { __newindex = error } or nil)
        for value = 1, below(40) do table.insert(list, value) end
        for value = 41, 50 do
            table.insert(list, below(#list + 1) + 1.5, value)
            note(table.remove(list, below(#list + 4) - 1))
            note(unpack(list, below(#list + 3) - 1, tostring(below(#list + 3))))
        end
        note(table.remove(list))
        table.sort(list, function(one, other) return one % 5 < other % 5 end)
        note(unpack(list))
        table.sort(list)
        note(unpack(list, 2))
        note(('ab'):rep(below(5) - 1.5))
        return table.concat(log, ' ')";
    let lua = Lua::new();
    let original = lua.load(script).into_function().unwrap();
    let ours = format!("return (function(...) {script} end)(tonumber(ARGV[1]))");
    for seed in 1..=200 {
        let expected: String = original.call(seed).unwrap();
        assert_eq!(eval_with(&ours, &[seed.to_string().into()], LIMITS), Ok(Reply::text(expected)), "seed {seed}");
    }
}

#[test]
fn what_is_built_outside_of_lua_counts_before_it_is_built() {
    // 35 GB, in 600 KB of Lua's memory.
    let shared = "local s, t, all = ('x'):rep(1e5), {}, {}
        for i = 1, 7000 do t[i] = s end
        for i = 1, 50 do all[i] = t end";
    let limits = Limits { time: Duration::from_secs(60), ..TIGHT };
    for script in [
        "return all",
        "return { map = all }",
        "return { set = { [all] = true } }",
        "for i = 1, #t do t[i] = t[1] == s and { err = s } or t[1] end return all",
        "local a = {} for i = 1, 30 do a = { a, a } end return a",
        "redis.pcall('RPUSH', unpack(t))",
        "pcall(cjson.encode, all)",
        "pcall(string.gsub, s, '.+', ('%0'):rep(1e5))",
        "pcall(string.rep, s, 1e6)",
        "pcall(table.concat, t)",
        "pcall(string.format, ('%s'):rep(#t), unpack(t))",
    ] {
        assert_eq!(eval_with(&format!("{shared} {script}"), &[], limits), Err(Exceeded::Memory), "{script}");
    }
}

#[test]
fn the_compiler_and_long_patterns_end_at_the_time_limit() {
    let limits = Limits { time: TIGHT.time, ..LIMITS };
    let slow_to_compile = format!("local a {}", format!("a = a{} ", " or a".repeat(60_000)).repeat(10));
    assert_eq!(eval_with(&slow_to_compile, &[], limits), Err(Exceeded::Time));
    assert_eq!(eval_with("pcall(loadstring, ARGV[1])", &[slow_to_compile.into()], limits), Err(Exceeded::Time));
    for pattern in
        ["'[' .. ('b'):rep(1e6) .. 'a]*c'", "'[' .. ('b'):rep(1e6) .. 'a]-c'", "'[' .. ('b'):rep(1e6) .. ']'"]
    {
        let script = format!("return ('a'):rep(1e5):find({pattern})");
        assert_eq!(eval_with(&script, &[], limits), Err(Exceeded::Time), "{pattern}");
    }
}

#[test]
fn a_thread_keeps_compiled_scripts_up_to_a_number_of_bytes() {
    let data = "x".repeat(1 << 20);
    for number in 0..12 {
        assert!(matches!(eval(&format!("return #'{number}{data}'")), Reply::Integer(_)));
        assert!(SHARED.with_borrow(|kept| kept.as_ref().is_none_or(|kept| kept.lua.used_memory() <= KEPT_BYTES_MAX)));
    }
}

#[test]
fn earlier_scripts_do_not_limit_the_arguments_of_a_command() {
    for number in 0..400 {
        eval(&format!("return {number}"));
    }
    let script = "local t = {} for i = 1, 7999 do t[i] = 'x' end return #redis.call('RPUSH', 'k', unpack(t))";
    assert_eq!(eval(script), Reply::Integer(8_001));
}

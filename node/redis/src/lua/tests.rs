//! What scripts can do, and what they cannot.

use std::time::Duration;

use mlua::Variadic;

use super::*;

pub(super) const LIMITS: Limits = Limits { time: Duration::from_millis(250), memory_bytes: 32 << 20 };

pub(super) fn eval(script: &str) -> Reply {
    eval_with(script, &["a".into(), "7".into()], LIMITS).unwrap_or_else(Reply::error)
}

/// Commands answer with their own words.
pub(super) fn eval_with(script: &str, arguments: &[Bytes], limits: Limits) -> Result<Reply, Exceeded> {
    let invocation = Invocation { source: script.as_bytes(), keys: &["k".into()], arguments, seed: 0 };
    run(Interpreter::Shared, invocation, limits, |command| match &*command[0] {
        b"FAIL" => Ok(Reply::error("no")),
        _ => Ok(Reply::Array(command.into_iter().map(|word| Reply::text(&*word)).collect())),
    })
}

#[test]
fn scripts_have_keys_arguments_and_commands() {
    let texts = |texts: &[&str]| Reply::Array(texts.iter().map(|text| Reply::text(*text)).collect());
    assert_eq!(eval("return redis.call('GET', KEYS[1], ARGV[2], 5)"), texts(&["GET", "k", "7", "5"]));
    assert_eq!(eval("return redis.call('GET', 0.1, 1e20)"), texts(&["GET", "0.1", "1e+20"]));
    assert_eq!(eval("return redis.call('GET', 1e17, -0.0)"), texts(&["GET", "100000000000000000", "0"]));
    assert_eq!(eval("return {{double = 14}, {double = 0.1}}"), texts(&["14", "0.1"]));
    assert_eq!(eval("return tonumber(ARGV[2]) + 1.5"), Reply::Integer(8));
    assert_eq!(eval("return { 1e20, -3.99 }"), Reply::Array(vec![Reply::Integer(i64::MIN), Reply::Integer(-3)]));
    assert_eq!(eval("return { 1, 'b', nil, 'c' }"), Reply::Array(vec![Reply::Integer(1), Reply::text("b")]));
    assert_eq!(eval("return redis.status_reply('FINE')"), Reply::Status("FINE".into()));
    assert_eq!(eval("local x = 1 return x"), Reply::Integer(1));
}

#[test]
fn errors_are_those_of_redis() {
    for (script, expected) in [
        ("return redis.call('FAIL')", "ERR no"),
        ("return redis.pcall('FAIL')", "ERR no"),
        ("error('boom')", "ERR user_script:1: boom"),
        ("error({ err = 'MYCODE boom' })", "MYCODE boom"),
        ("return redis.error_reply('MYCODE boom')", "MYCODE boom"),
        ("return redis.error_reply('boom')", "ERR boom"),
        ("return redis.call()", "ERR Please specify at least one argument for this redis lib call"),
        ("return redis.call({})", "ERR Lua redis lib command arguments must be strings or integers"),
        ("local a\nreturn a.b", "ERR user_script:2: attempt to index local 'a' (a nil value)"),
        ("return foo", "ERR user_script:1: Script attempted to access nonexistent global variable 'foo'"),
        ("local at = ('x'):find('%') return at", "ERR user_script:1: malformed pattern (ends with '%')"),
        ("return (", "ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'"),
    ] {
        assert_eq!(eval(script), Reply::Error(expected.into()), "{script}");
    }
    let texts = [
        ("local ok, why = pcall(redis.call, 'FAIL') return { tostring(ok), why }", ["false", "ERR no"]),
        ("local ok, why = pcall(error, 'x') return { tostring(ok), why }", ["false", "x"]),
        ("local ok, why = pcall(error) return { tostring(ok), tostring(why) }", ["false", "nil"]),
        ("return { type(redis.pcall('FAIL')), redis.pcall('FAIL').err }", ["table", "ERR no"]),
        ("return { select(2, xpcall(function() error('x', 0) end, function(why) return why, 'y' end)) }", ["x", "y"]),
    ];
    for (script, expected) in texts {
        assert_eq!(eval(script), Reply::Array(expected.map(Reply::text).into()), "{script}");
    }
}

#[test]
fn settings_of_json_last_until_the_script_ends() {
    for (setting, call, works_by_default) in [
        ("encode_max_depth(2)", "cjson.encode, {{{1}}}", true),
        ("decode_max_depth(2)", "cjson.decode, '[[[1]]]'", true),
        ("encode_invalid_numbers(true)", "cjson.encode, 1 / 0", false),
    ] {
        let works = |before: &str| eval(&format!("{before} return pcall({call}) and 1 or 0"));
        assert_eq!(works(&format!("cjson.{setting}")), Reply::Integer((!works_by_default).into()), "{setting}");
        assert_eq!(works(""), Reply::Integer(works_by_default.into()), "after {setting}");
    }
    assert_eq!(eval("return cjson.decode_max_depth(1000000)"), Reply::Integer(128), "the stack has its limit");
    assert_eq!(eval("cjson.encode_invalid_numbers('null') return cjson.encode(0 / 0)"), Reply::text("null"));
}

#[test]
fn scripts_have_the_libraries_of_redis() {
    for (script, expected) in [
        ("cjson.encode({ 1, 'a/b', false, cjson.null, { x = 1.5 }, {} })", r#"[1,"a\/b",false,null,{"x":1.5},{}]"#),
        ("cjson.encode({ [1] = 1, [3] = 3 })", "[1,null,3]"),
        ("cjson.encode('\\1\\n\\127')", r#""\u0001\n\u007f""#),
        ("cjson.encode(0.1 + 0.2)", "0.3"),
        ("cjson.decode('{ \"a\": [1, -2.5e1, null, true, \"\\\\u00e4\\\\ud83d\\\\ude00\"] }').a[5]", "ä😀"),
        ("tostring(cjson.decode('[1, -2.5e1]')[2])", "-25"),
        ("tostring(cjson.decode('[null]')[1] == cjson.null)", "true"),
        (
            "tostring(select(2, pcall(cjson.decode, '{1}')))",
            "Expected object key string but found T_NUMBER at character 2",
        ),
        ("tostring(select(2, pcall(cjson.encode, 1 / 0)))", "Cannot serialise number: must not be NaN or Inf"),
        ("bit.tohex(bit.bor(0xf0, 0x0f, 0x100))", "000001ff"),
        ("bit.tohex(65535, -2147483648)", "0000FFFF"),
        ("tostring(bit.band(-1, 0xffffffff))", "-1"),
        ("tostring(bit.rshift(-256, 8))", "16777215"),
        ("tostring(bit.rol(0x12345678, 12))", "1164411171"),
        ("redis.sha1hex('return 1')", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"),
        ("redis.REDIS_VERSION .. redis.REDIS_VERSION_NUM", "7.2.4459268"),
        ("tostring(loadstring('return ...')(5))", "5"),
        ("tostring(loadstring(string.char(27) .. 'Lua'))", "nil"),
    ] {
        assert_eq!(eval(&format!("return {script}")), Reply::text(expected), "{script}");
    }
    // As in Redis.
    assert_eq!(eval("math.randomseed(10) return math.random(1000000)"), Reply::Integer(878_852));
    assert!(matches!(eval("local t = {} for i = 1, 2000 do t = { t } end return cjson.encode(t)"), Reply::Error(_)));
    assert!(matches!(eval("return cjson.decode(('['):rep(100000))"), Reply::Error(_)));
}

#[test]
fn no_script_changes_what_later_ones_find() {
    for script in [
        "x = 1",
        "string.sub = 1",
        "redis.call = 1",
        "_G.KEYS = 1",
        "getmetatable('').__index = {}",
        "getmetatable(_G).__index = {}",
        "getmetatable(getmetatable(_G)).__newindex = 1",
        "rawset(string, 'sub', 1)",
        "rawset(_G, 'x', 1)",
        "setmetatable(_G, {})",
        "table.insert(string, 1)",
        "table.sort(string)",
    ] {
        assert!(matches!(eval(script), Reply::Error(why) if why.contains("readonly table")), "{script}");
    }
    assert_eq!(eval("KEYS[1] = 'x' KEYS.y = 1 return 1"), Reply::Integer(1));
    assert_eq!(eval("return { KEYS[1], KEYS.y }"), Reply::Array(vec![Reply::text("k")]));
}

#[test]
fn scripts_are_confined() {
    for name in ["os", "io", "require", "debug", "coroutine", "print", "getfenv", "newproxy", "dofile", "package"] {
        let why = format!("ERR user_script:1: Script attempted to access nonexistent global variable '{name}'");
        assert_eq!(eval(&format!("return {name}")), Reply::Error(why));
    }
    for script in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "return pcall(function() while true do end end)",
        "local s = 'x' while true do s = s .. s end",
        "return pcall(string.rep, 'x', 1e9)",
        "local function f() return f() end return f()",
        "local s = ('a'):rep(1e5) return s:find(('.-'):rep(20) .. 'b')",
        "local s = ('a'):rep(1e5) return s:gsub(('.-'):rep(20) .. 'b', '')",
        "return (('a'):rep(1e7) .. 'b'):find(('a'):rep(5e6) .. 'c', 1, true)",
        "return ('x'):rep(1e7):gsub('x', ('x'):rep(1e5))",
        "local t = {} for i = 1, 1e6 do t[i] = -i end while true do table.sort(t) end",
        "local s = ('x'):rep(1e7) while true do local t = s .. 'y' end",
        "local function f(s) return (s:gsub('x', f)) end return f('x')",
    ] {
        let reasons = ["too long", "too much memory", "stack overflow"];
        let is_stopped = |why: &str| reasons.iter().any(|reason| why.contains(reason));
        assert!(matches!(eval(script), Reply::Error(why) if is_stopped(&why)), "{script}");
    }
    for (script, expected) in [
        ("return unpack({}, 0, 2147483647)", "too many results to unpack"),
        ("return unpack({}, 0 / 0, 2147483647)", "too many results to unpack"),
        ("return unpack({}, -2147483648, 2147483647)", "too many results to unpack"),
        ("return ('a'):rep(1e6):find(('a?'):rep(1e5))", "pattern too complex"),
        ("return table.insert({}, -2147483648, 1)", "out of bounds"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("local function f() return 1 + f() end return f()", "stack overflow"),
        ("local t = setmetatable({}, {}) getmetatable(t).__tostring = tostring return tostring(t)", "stack overflow"),
        ("local function f() table.sort({ 1, 2, 3 }, f) end f()", "stack overflow"),
    ] {
        let answer = eval(script);
        assert!(format!("{answer:?}").contains(expected), "{script}: {answer:?}");
    }
    assert_eq!(eval("return string.rep('', 2147483647)"), Reply::text(""));
    assert_eq!(eval("return 1"), Reply::Integer(1));
}

/// Calls a function of `string` with texts made of what patterns consist of, in Lua as it is and as scripts have it.
#[test]
fn scripts_find_what_lua_finds() {
    const PARTS: &[&str] = &[
        "a", "b", ".", "%", "%a", "%w", "%1", "%b()", "%f[%w]", "[ab]", "[^a-b]", "(", ")", "()", "*", "+", "-", "?",
        "^", "$", "[", "]",
    ];
    let body = "
        local name, text, pattern, more = ...
        local all = {}
        if name == 'gmatch' then
            local ok, why = pcall(function()
                for one, other in string.gmatch(text, pattern) do all[#all + 1] = tostring(one) .. ' ' .. tostring(other) end
            end)
            all[#all + 1] = tostring(ok)
        else
            if name == 'gsub' and more == 'f' then more = function(one, other) return other and other .. one end end
            local found = { pcall(string[name], text, pattern, more) }
            -- The words of an error may differ.
            for at = 1, found[1] and 9 or 1 do all[at] = tostring(found[at]) end
        end
        return table.concat(all, ',')";
    let lua = Lua::new();
    let mut seed = 1_u64;
    let expected: Function = lua.load(body).into_function().expect("it compiles");
    let script = format!("return (function(...) {body} end)(unpack(ARGV))");
    let mut below = |end: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % end
    };
    for _ in 0..20_000 {
        let text: String = (0..below(7)).map(|_| ["a", "b", "(", ")", " ", "1"][below(6)]).collect();
        let pattern: String = (0..below(6)).map(|_| PARTS[below(PARTS.len())]).collect();
        if pattern.matches('(').count() != pattern.matches(')').count() {
            // Lua notices an open parenthesis only if it needs what is in it.
            continue;
        }
        let (name, more) =
            [("find", "2"), ("match", "-2"), ("gmatch", ""), ("gsub", "<%0%1>"), ("gsub", "f")][below(5)];
        let arguments = [name, &text, &pattern, more];
        let expected: String =
            expected.call(arguments.map(str::to_owned).to_vec().into_iter().collect::<Variadic<_>>()).unwrap();
        let given = arguments.map(|argument| Bytes::copy_from_slice(argument.as_bytes()));
        let found = eval_with(&script, &given, LIMITS);
        assert_eq!(found, Ok(Reply::text(&*expected)), "{arguments:?}: {expected}");
    }
}

-- What the scripts of Redis clients find: Lua as Redis has it, without what could harm the node or later scripts.
--
-- Runs once in each interpreter. `host` has the functions that are written in Rust. Those that can fail return nil and the reason.
--
-- Scripts get a C function of Lua only if it is named here. Its work must be bounded by the memory of its arguments and results, or it must
-- call a function in each step, which checks the time. All others are written in Lua or Rust.

local host, load_lists = ...
local raw_load, raw_pcall, raw_set, raw_setmetatable = load, pcall, rawset, setmetatable
local error, tostring, type = error, tostring, type

-- The functions of a library that have these names.
local function take(library, names)
    local taken = {}
    for _, name in ipairs(names) do taken[name] = assert(library[name], name) end
    return taken
end

-- Tables that no script may change. Scripts see an empty table that passes reads on, so that every write is noticed.

local locked, closed = {}, nil

local DENIED = "Attempt to modify a readonly table"

local function deny() error(DENIED, 2) end

local function lock(table)
    local seen = {}
    locked[seen] = true
    return raw_setmetatable(seen, { __index = table, __newindex = deny, __metatable = closed or seen })
end

closed = lock({})

local function unlocked(table)
    if locked[table] then error(DENIED, 3) end
    return table
end

-- Errors. A script cannot catch the end of its time or memory.

local function caught(problem)
    if problem == "not enough memory" then error(problem, 0) end
    if type(problem) ~= "userdata" or problem == host.null then return problem end
    return host.reason(problem) or error(problem, 0)
end

local function outcome(is_ok, ...)
    host.check()
    if is_ok then return true, ... end
    local problem = caught((...))
    if type(problem) == "table" and type(problem.err) == "string" then problem = problem.err end
    return false, problem
end

local function protected(...)
    return outcome(raw_pcall(...))
end

-- Raises an error of a host function where the script has called it.
local function checked(...)
    local value, reason = ...
    if value == nil and reason then error(reason, 3) end
    return ...
end

-- Strings

local text = take(string, { "byte", "char", "dump", "format", "len", "lower", "reverse", "sub", "upper" })
raw_set(getmetatable(""), "__index", text)
raw_set(getmetatable(""), "__metatable", closed)

function text.rep(subject, count) return host.rep(subject, count) end
function text.find(...) return checked(host.find(...)) end
function text.match(...) return checked(host.match(...)) end

function text.gmatch(subject, pattern)
    local from = 1
    local function advance(next, ...)
        from = next
        return ...
    end
    return function() return advance(checked(host.next(subject, pattern, from))) end
end
text.gfind = text.gmatch

function text.gsub(subject, pattern, replacement, most)
    local kind = type(replacement)
    if kind == "string" or kind == "number" then return checked(host.replace(subject, pattern, replacement, most)) end
    if kind ~= "table" and kind ~= "function" then
        error("bad argument #3 to 'gsub' (string/function/table expected)", 2)
    end
    local parts, count, copied, from = {}, 0, 1, 1
    -- Adds what is between the last match and this one, and what replaces this one.
    local function add(ends, next, before, whole, ...)
        if not ends then return false end
        local new
        if kind == "table" then new = replacement[(...)] else new = replacement(...) end
        if not new then
            new = whole
        elseif type(new) ~= "string" and type(new) ~= "number" then
            error("invalid replacement value (a " .. type(new) .. ")", 3)
        end
        parts[#parts + 1] = before
        parts[#parts + 1] = new
        copied, from, count = ends, next, count + 1
        return true
    end
    while (not most or count < most) and add(checked(host.part(subject, pattern, copied, from))) do end
    parts[#parts + 1] = text.sub(subject, copied)
    return table.concat(parts), count
end

-- Lists

local lists = load_lists(unlocked)
local list = take(table, { "concat", "foreach", "foreachi", "getn", "maxn", "setn" })
list.insert, list.remove, list.sort = lists.insert, lists.remove, lists.sort

-- Numbers

local math = take(math, {
    "abs", "acos", "asin", "atan", "atan2", "ceil", "cos", "cosh", "deg", "exp", "floor", "fmod", "frexp", "huge", "ldexp", "log", "log10",
    "max", "min", "mod", "modf", "pi", "pow", "rad", "sin", "sinh", "sqrt", "tan", "tanh",
})

function math.random(low, high)
    local random = host.random()
    if not low then return random end
    if not high then low, high = 1, low end
    if low > high then error("bad argument #1 to 'random' (interval is empty)", 2) end
    return math.floor(random * (math.floor(high) - math.floor(low) + 1)) + math.floor(low)
end

math.randomseed = host.seed

-- Redis

local run

local function failed(reason) return { err = reason } end

local redis = {
    REDIS_VERSION = host.version, REDIS_VERSION_NUM = host.version_number,
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
}

function redis.call(...)
    local answer, reason = run({ ... }, select("#", ...))
    if reason then error(failed(reason)) end
    return answer
end

function redis.pcall(...)
    local answer, reason = run({ ... }, select("#", ...))
    if reason then return failed(reason) end
    return answer
end

function redis.error_reply(...)
    local reason = ...
    if select("#", ...) ~= 1 or type(reason) ~= "string" then return failed("ERR wrong number or type of arguments") end
    reason = reason:gsub("^%-", ""):gsub("[\r\n]+$", "")
    return failed(reason:find(" ", 1, true) and reason or "ERR " .. reason)
end

function redis.status_reply(...)
    local status = ...
    if select("#", ...) ~= 1 or type(status) ~= "string" then return failed("ERR wrong number or type of arguments") end
    return { ok = status }
end

function redis.log(level, ...)
    if select("#", ...) == 0 then error(failed("ERR redis.log() requires two arguments or more.")) end
    if type(level) ~= "number" then error(failed("ERR First argument must be a number (log level).")) end
    if level < 0 or level > 3 then error(failed("ERR Invalid debug level.")) end
end

function redis.sha1hex(...)
    if select("#", ...) ~= 1 then error(failed("ERR wrong number of arguments")) end
    return host.sha1hex(...)
end

function redis.setresp(...)
    local version = tonumber((...))
    if select("#", ...) ~= 1 then error(failed("ERR redis.setresp() requires one argument.")) end
    if version ~= 2 and version ~= 3 then error(failed("ERR RESP version must be 2 or 3.")) end
    host.set_version(version)
end

function redis.acl_check_cmd() return true end
function redis.replicate_commands() return true end
function redis.set_repl() end
function redis.breakpoint() return false end
function redis.debug() end

-- JSON

local cjson = { null = host.null, _NAME = "cjson", _VERSION = "2.1.0" }

-- Each script begins with the default settings.
local encode_depth, decode_depth, invalid_numbers

function cjson.encode(...)
    if select("#", ...) ~= 1 then error("bad argument #1 to 'encode' (expected 1 argument)", 2) end
    return checked(host.encode(..., encode_depth, invalid_numbers))
end

function cjson.decode(...)
    if select("#", ...) ~= 1 then error("bad argument #1 to 'decode' (expected 1 argument)", 2) end
    return checked(host.decode(..., decode_depth))
end

function cjson.encode_keep_buffer() return true end

local function valid_depth(depth)
    if type(depth) ~= "number" or not (depth >= 1) then error("bad argument #1 (expected a positive integer)", 3) end
    return math.min(math.floor(depth), host.depth_max)
end

function cjson.encode_max_depth(depth)
    encode_depth = valid_depth(depth or encode_depth)
    return encode_depth
end

function cjson.decode_max_depth(depth)
    decode_depth = valid_depth(depth or decode_depth)
    return decode_depth
end

function cjson.encode_invalid_numbers(setting)
    if setting == nil then return invalid_numbers end
    local chosen = ({ [true] = true, on = true, [false] = false, off = false, null = "null" })[setting]
    if chosen == nil then error("bad argument #1 to 'encode_invalid_numbers' (invalid option)", 2) end
    invalid_numbers = chosen
    return chosen
end

-- MessagePack

local cmsgpack = { _NAME = "cmsgpack", _VERSION = "lua-cmsgpack 0.4.0" }

function cmsgpack.pack(...)
    local values, count = { ... }, select("#", ...)
    if count == 0 then error("bad argument #0 to 'pack' (MessagePack pack needs input.)", 2) end
    for at = 1, count do values[at] = host.pack(values[at]) end
    return table.concat(values)
end

-- Returns the offset of the rest, or -1 at the end, and up to `limit` values.
function cmsgpack.unpack_limit(packed, limit, offset)
    local values, count, length = {}, 0, text.len(packed)
    offset = offset or 0
    if offset < 0 or offset > length or limit < 0 then error("Invalid request to unpack with this offset and limit.", 2) end
    while offset < length and count < limit do
        count = count + 1
        offset, values[count] = checked(host.unpack(packed, offset))
    end
    return offset < length and offset or -1, lists.unpack(values, 1, count)
end

function cmsgpack.unpack_one(packed, offset) return cmsgpack.unpack_limit(packed, 1, offset) end
function cmsgpack.unpack(packed) return select(2, cmsgpack.unpack_limit(packed, math.huge)) end

-- What scripts see

local globals = {
    _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs,
    pcall = protected, rawequal = rawequal, rawget = rawget, select = select, tonumber = tonumber, tostring = tostring, type = type,
    bit = lock(host.bit), cjson = lock(cjson), cmsgpack = lock(cmsgpack), math = lock(math), redis = lock(redis), string = lock(text),
    table = lock(list), unpack = lists.unpack,
}

function globals.xpcall(body, handler)
    local function ended(is_ok, ...)
        if is_ok then return true, ... end
        return false, handler(...)
    end
    return ended(protected(body))
end

function globals.rawset(table, ...) return raw_set(unlocked(table), ...) end
function globals.setmetatable(table, ...) return raw_setmetatable(unlocked(table), ...) end

-- The compiler gets its text in pieces of this length, and the time is checked for each. Some texts take it quadratic time.
local PIECE = 1024

-- Returns a function that runs the source, or nil and the reason.
local function compile(source, name)
    local from
    local function read()
        -- Lua would take a source that begins with an escape character for bytecode.
        if not from then
            from = 1
            return " "
        end
        from = from + PIECE
        return text.sub(source, from - PIECE, from - 1)
    end
    local compiled, problem = raw_load(read, name)
    if not compiled then return nil, caught(problem) end
    return setfenv(compiled, globals._G)
end

function globals.loadstring(source)
    local kind = type(source)
    if kind ~= "string" and kind ~= "number" then error("bad argument #1 to 'loadstring' (string expected, got " .. kind .. ")", 2) end
    return compile(source, "=load")
end

function globals.load(parts)
    local all = {}
    repeat
        all[#all + 1] = parts()
    until (all[#all] or "") == ""
    return compile(table.concat(all), "=load")
end

local raw_collectgarbage = collectgarbage
function globals.collectgarbage(option) return option == "count" and raw_collectgarbage("count") or 0 end

globals._G = lock(globals)
raw_setmetatable(globals, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
})

-- Runs a script, and returns its answer.
local function execute(script, keys, arguments, command)
    globals.KEYS, globals.ARGV, run = keys, arguments, command
    encode_depth, decode_depth, invalid_numbers = host.depth_max, host.depth_max, false
    local is_ok, answer = raw_pcall(script)
    if is_ok then return answer end
    answer = caught(answer)
    if type(answer) == "table" and type(answer.err) == "string" then return failed(answer.err) end
    return failed("ERR " .. tostring(answer))
end

return compile, execute

-- What the scripts of Redis clients find: Lua as Redis has it, without what could harm the node or later scripts.
--
-- Runs once in each interpreter. `host` has the functions that are written in Rust. Those that can fail return nil and the reason.

local host = ...
local raw_pcall, raw_set, raw_setmetatable, raw_unpack = pcall, rawset, setmetatable, unpack
local error, tostring, type = error, tostring, type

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
getmetatable("").__metatable = closed

local function unlocked(table)
    if locked[table] then error(DENIED, 3) end
    return table
end

-- Errors. A script cannot catch the end of its time or memory.

local function caught(problem)
    local reason = problem
    if type(problem) == "userdata" then reason = host.reason(problem) end
    if reason == "not enough memory" then reason = nil end
    return reason or error(problem, 0)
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

-- Texts. Lua's own search can run for hours, or until the stack is full.

local text, raw_rep = string, string.rep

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

function text.rep(subject, count)
    -- Lua would count to the end.
    if subject == "" then return "" end
    return raw_rep(subject, count)
end

-- Lists

local list, raw_insert, raw_remove, raw_sort = table, table.insert, table.remove, table.sort

function list.insert(table, ...)
    local position = ...
    if select("#", ...) > 1 and not (position >= 0) then error("bad argument #2 to 'insert' (position out of bounds)", 2) end
    return raw_insert(unlocked(table), ...)
end

function list.remove(table, ...) return raw_remove(unlocked(table), ...) end

local function is_less(one, other) return one < other end

function list.sort(table, comes_first)
    -- The time is looked at whenever a function is called.
    return raw_sort(unlocked(table), comes_first or is_less)
end

-- Numbers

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
    local answer, reason = run(...)
    if reason then error(failed(reason)) end
    return answer
end

function redis.pcall(...)
    local answer, reason = run(...)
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

-- What scripts see

local globals = {
    _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs,
    pcall = protected, rawequal = rawequal, rawget = rawget, select = select, tonumber = tonumber, tostring = tostring, type = type,
    bit = lock(host.bit), cjson = lock(cjson), math = lock(math), redis = lock(redis), string = lock(string),
    table = lock(table),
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

function globals.unpack(table, ...)
    local first, last = ...
    if not ((last or #table) - (first or 1) < 8000) then error("too many results to unpack", 2) end
    return raw_unpack(table, ...)
end

-- Compiles a text.
function globals.loadstring(text) return host.load(text, globals._G) end

function globals.load(parts)
    local all = {}
    repeat
        all[#all + 1] = parts()
    until (all[#all] or "") == ""
    return host.load(table.concat(all), globals._G)
end

local raw_collectgarbage = collectgarbage
function globals.collectgarbage(option) return option == "count" and raw_collectgarbage("count") or 0 end

globals._G = lock(globals)
raw_setmetatable(globals, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
})

-- Runs a script. Returns true and its answer, or false and the error.
local function execute(script, command)
    run = command
    encode_depth, decode_depth, invalid_numbers = host.depth_max, host.depth_max, false
    host.begin()
    local is_ok, answer = raw_pcall(script)
    if is_ok then return true, answer end
    answer = caught(answer)
    if type(answer) == "table" and type(answer.err) == "string" then return false, answer.err end
    return false, "ERR " .. tostring(answer)
end

return execute, globals

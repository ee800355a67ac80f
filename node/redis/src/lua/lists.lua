-- `unpack`, and the functions of `table` that move elements. They give the results of Lua 5.1.
--
-- Lua's own count in C, with 32 bits and without a look at the time. A table with 30 elements can have the length 2^29.

local deny_if_locked = ...
local raw_unpack, modf = unpack, math.modf

-- A call of a C function has this many slots for its arguments and results.
local SLOTS = 8000

local function bad_argument(number, name, why)
    error("bad argument #" .. number .. " to '" .. name .. "' (" .. why .. ")", 4)
end

local function expect_table(list, name)
    if type(list) ~= "table" then bad_argument(1, name, "table expected, got " .. type(list)) end
end

local function integer(value, number, name)
    local converted = tonumber(value)
    if not converted then bad_argument(number, name, "number expected, got " .. type(value)) end
    return (modf(converted))
end

local lists = {}

function lists.unpack(list, first, last)
    expect_table(list, "unpack")
    first = first == nil and 1 or integer(first, 2, "unpack")
    last = last == nil and #list or integer(last, 3, "unpack")
    if first > last then return end
    local count = last - first + 1
    if not (count < SLOTS) then error("too many results to unpack", 2) end
    if first == 1 and last == #list then return raw_unpack(list) end
    local values = {}
    if getmetatable(list) == nil then
        for at = 1, count do values[at] = list[first + at - 1] end
    else
        for at = 1, count do values[at] = rawget(list, first + at - 1) end
    end
    return raw_unpack(values, 1, count)
end

function lists.insert(list, ...)
    expect_table(list, "insert")
    deny_if_locked(list)
    local count, length = select("#", ...), #list
    if count == 1 then
        rawset(list, length + 1, (...))
        return
    end
    if count ~= 2 then error("wrong number of arguments to 'insert'", 2) end
    local position, value = ...
    position = integer(position, 2, "insert")
    if not (position >= 0) then error("bad argument #2 to 'insert' (position out of bounds)", 2) end
    if position <= length then
        rawset(list, length + 1, list[length])
        for at = length - 1, position, -1 do list[at + 1] = list[at] end
    end
    rawset(list, position, value)
end

function lists.remove(list, position)
    expect_table(list, "remove")
    deny_if_locked(list)
    local length = #list
    position = position == nil and length or integer(position, 2, "remove")
    if not (1 <= position and position <= length) then return end
    local removed = list[position]
    for at = position, length - 1 do list[at] = list[at + 1] end
    list[length] = nil
    return removed
end

-- The quicksort of Lua 5.1, step for step, so that equal elements end in the same order.

local function is_less(one, other) return one < other end

-- Orders the first, the middle and the last element. Returns the position of the middle one.
local function order_three(list, low, high, comes_first)
    if comes_first(list[high], list[low]) then list[low], list[high] = list[high], list[low] end
    if high - low == 1 then return low end
    local middle = (low + high - (low + high) % 2) / 2
    if comes_first(list[middle], list[low]) then
        list[middle], list[low] = list[low], list[middle]
    elseif comes_first(list[high], list[middle]) then
        list[middle], list[high] = list[high], list[middle]
    end
    return middle
end

-- Moves smaller elements before the middle one, and larger ones behind it. Returns its new position.
local function partition(list, low, middle, high, comes_first)
    local pivot = list[middle]
    list[middle], list[high - 1] = list[high - 1], pivot
    local up, down = low, high - 1
    while true do
        up = up + 1
        while comes_first(list[up], pivot) do
            if up > high then error("invalid order function for sorting", 0) end
            up = up + 1
        end
        down = down - 1
        while comes_first(pivot, list[down]) do
            if down < low then error("invalid order function for sorting", 0) end
            down = down - 1
        end
        if down < up then break end
        list[up], list[down] = list[down], list[up]
    end
    list[high - 1], list[up] = list[up], list[high - 1]
    return up
end

local function quicksort(list, low, high, comes_first)
    while low < high do
        local middle = order_three(list, low, high, comes_first)
        if high - low <= 2 then return end
        local pivot = partition(list, low, middle, high, comes_first)
        -- Only the smaller part needs a call.
        if pivot - low < high - pivot then
            quicksort(list, low, pivot - 1, comes_first)
            low = pivot + 1
        else
            quicksort(list, pivot + 1, high, comes_first)
            high = pivot - 1
        end
    end
end

function lists.sort(list, comes_first)
    expect_table(list, "sort")
    deny_if_locked(list)
    if comes_first ~= nil and type(comes_first) ~= "function" then
        error("bad argument #2 to 'sort' (function expected, got " .. type(comes_first) .. ")", 2)
    end
    quicksort(list, 1, #list, comes_first or is_less)
end

return lists

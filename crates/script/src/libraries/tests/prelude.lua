-- Precedes every piece of Lua that the tests run. It also runs in Redis.

local function show(value)
    if type(value) == 'string' then
        return "'" .. value:gsub('[^ -~]', function(byte) return '\\' .. byte:byte() end) .. "'"
    elseif type(value) == 'number' then
        return value ~= value and 'nan' or string.format('%.17g', value)
    elseif type(value) == 'table' then
        local fields = {}
        for key, element in pairs(value) do fields[#fields + 1] = show(key) .. '=' .. show(element) end
        return '{' .. table.concat(fields, ', ') .. '}'
    end
    return value == cjson.null and 'null' or tostring(value)
end

local function describe(ok, ...)
    if not ok then return 'error: ' .. (...):gsub('^user_script:%d+: ', 'at the call: ') end
    local results = {}
    for index = 1, select('#', ...) do results[index] = show((select(index, ...))) end
    return #results == 0 and 'no values' or table.concat(results, ', ')
end

local function outcome(body) return describe(pcall(body)) end

local function hex(bytes)
    return (bytes:gsub('.', function(byte) return string.format('%02x', byte:byte()) end))
end

local function copies(count, value)
    local list = {}
    for index = 1, count do list[index] = value end
    return unpack(list)
end

-- A table of `depth` levels, each of which refers to the next under all of `keys`.
local function nest(depth, keys, innermost)
    for _ = 1, depth do
        local outer = {}
        for _, key in ipairs(keys) do outer[key] = innermost end
        innermost = outer
    end
    return innermost
end

-- A cjson whose settings allow any depth.
local function deep()
    local json = cjson.new()
    json.encode_max_depth(1e9)
    json.decode_max_depth(1e9)
    return json
end

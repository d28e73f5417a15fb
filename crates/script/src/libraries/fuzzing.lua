-- What must hold for any input of the fuzz targets in fuzzing.rs. The arguments are a library and an input.

local function list(...)
    return { n = select('#', ...), ... }
end

local function call(body, ...)
    return list(body(...))
end

-- The results of a call, or nil if it refuses its arguments.
local function try(...)
    local ok, results = pcall(call, ...)
    if ok then return results end
    assert(type(results) == 'string', 'an error is a string')
end

local function same(a, b)
    if type(a) ~= 'table' or type(b) ~= 'table' then return a == b or (a ~= a and b ~= b) end
    for key, value in pairs(a) do
        if not same(value, b[key]) then return false end
    end
    for key in pairs(b) do
        if a[key] == nil then return false end
    end
    return true
end

-- True if `value` has at most `levels` levels of tables, and no table as a key.
local function is_plain(value, levels)
    if type(value) ~= 'table' then return true end
    for key, element in pairs(value) do
        if type(key) == 'table' or not is_plain(element, levels - 1) then return false end
    end
    return levels > 0
end

cjson.encode_invalid_numbers(true)
cjson.decode_array_with_array_mt(true)

local properties = {}

function properties.cjson(input)
    assert(cjson.decode(cjson.encode(input)) == input, 'a string survives')
    cjson.decode_invalid_numbers(false)
    local strictly = try(cjson.decode, input)
    cjson.decode_invalid_numbers(true)
    local decoded = try(cjson.decode, input)
    assert(not strictly or same(strictly, decoded), 'the lax decoder reads what the strict one does')
    if not decoded then return end
    -- The first round may round numbers.
    cjson.encode_number_precision(#input % 14 + 1)
    local rounded = cjson.decode(cjson.encode(decoded[1]))
    cjson.encode_number_precision(14)
    assert(not is_plain(rounded, 100) or same(rounded, cjson.decode(cjson.encode(rounded))), 'a value survives')
end

function properties.cmsgpack(input)
    assert(cmsgpack.unpack(cmsgpack.pack(input)) == input, 'a string survives')
    local values = try(cmsgpack.unpack, input)
    if not values then return end
    local offset = 0
    for index = 1, values.n do
        local value
        offset, value = cmsgpack.unpack_one(input, offset)
        local packed = cmsgpack.pack(value)
        if is_plain(value, 16) then
            assert(same(value, values[index]), 'unpack_one reads what unpack does')
            assert(same(value, cmsgpack.unpack(packed)), 'a value survives')
        end
        -- These tables have keys and holes that decoded JSON never has.
        local json = try(cjson.encode, value)
        if json then cjson.decode(json[1]) end
    end
    assert(offset == -1 or input == '', 'unpack_one reaches the end')
end

function properties.struct(input)
    local format, record = input:match('^(%Z*)%z?(.*)$')
    try(struct.pack, format, record, #record, -#record / 3, record)
    try(struct.unpack, format, record, #record % 7 - 1)
    local size, values = try(struct.size, format), try(struct.unpack, format, record)
    if not values then return end
    assert(not size or size[1] == values[values.n] - 1, 'size is what unpack reads')
    -- Unpacking c0 consumes the previous value, and the largest integers round to a number that does not fit.
    if format:find('c0') then return end
    for index = 1, values.n do
        if values[index] == 2 ^ 64 or values[index] == 2 ^ 63 then return end
    end
    local packed = struct.pack(format, unpack(values, 1, values.n - 1))
    assert(same(values, try(struct.unpack, format, packed)), 'the values survive')
end

properties[ARGV[1]](ARGV[2])
return 1

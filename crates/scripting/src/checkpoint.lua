-- Saves all that can be reached from a value: the fields and metatables of tables, and the upvalues of functions.
-- Returns a function that puts it back, or nothing if there is a coroutine or more than `values_max` values.
local values_max, next, type, get_upvalue, set_upvalue, get_metatable, set_metatable = ...

local function restore(copies, metatables)
    for value, copy in next, copies do
        if type(value) == "table" then
            set_metatable(value, nil)
            for key in next, value do
                if copy[key] == nil then value[key] = nil end
            end
            for key, field in next, copy do value[key] = field end
            set_metatable(value, metatables[value])
        else
            local at = 1
            while set_upvalue(value, at, copy[at]) do at = at + 1 end
        end
    end
end

return function(root)
    local copies, metatables, pending, count, left = {}, {}, {}, 0, values_max
    local function visit(value)
        local kind = type(value)
        if (kind == "table" or kind == "function" or kind == "thread") and not copies[value] then
            count = count + 1
            copies[value], pending[count] = {}, value
        end
        return value
    end
    visit(root)
    while count > 0 do
        local value = pending[count]
        local copy, kind = copies[value], type(value)
        count = count - 1
        if kind == "thread" then
            return
        elseif kind == "table" then
            for key, field in next, value do
                copy[visit(key)], left = visit(field), left - 1
                if left < 0 then return end
            end
            metatables[value] = visit(get_metatable(value))
        else
            local at, upvalue, exists = 1, get_upvalue(value, 1)
            while exists do
                copy[at] = visit(upvalue)
                at, left = at + 1, left - 1
                if left < 0 then return end
                upvalue, exists = get_upvalue(value, at)
            end
        end
    end
    return function() restore(copies, metatables) end
end

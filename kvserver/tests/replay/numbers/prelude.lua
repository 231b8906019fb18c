-- Stands before each of the other scripts. ARGV[1] is the seed, and the reply is the table `lines`.
math.randomseed(ARGV[1])
local random = math.random
local lines = {}

local function choose(list) return list[random(#list)] end

local function from_bits(high, low) return (struct.unpack('>d', struct.pack('>II', high, low))) end

-- A number is shown by its bits, so that its text need not be right.
local function show(value)
  if type(value) ~= 'number' then return tostring(value) end
  local high, low = struct.unpack('>II', struct.pack('>d', value))
  return bit.tohex(high) .. bit.tohex(low)
end

local function show_all(...)
  local words = {...}
  for at = 1, select('#', ...) do words[at] = show(words[at]) end
  return table.concat(words, ' ')
end

-- Notes a call with its results, or with its error.
local function try(name, action, ...)
  lines[#lines + 1] = name .. ' ' .. show_all(...) .. ' => ' .. show_all(pcall(action, ...))
end

-- Quiet and signalling, with both signs and with payloads.
local NANS = {
  from_bits(0x7ff80000, 0), from_bits(0xfff80000, 0), from_bits(0x7ff12345, 6), from_bits(0xfff40000, 7),
}

local EDGES = {
  0, from_bits(0x80000000, 0), 0.5, 1, -1, -2.5, 3, from_bits(0, 1), from_bits(0x7fefffff, 0xffffffff),
  math.huge, -math.huge, unpack(NANS),
}

local function any_number()
  local sign = choose({1, 1, -1})
  local kind = random(6)
  if kind == 1 then return sign * random(0, 1000) end
  if kind == 2 then return sign * random(0, 100000) / choose({8, 10, 100, 1000, 1024}) end
  if kind == 3 then return sign * random(0, 0x7fffffff) * random(0, 0x7fffffff) end
  if kind == 4 then return from_bits(random(0, 0xffff) * 0x10000 + random(0, 0xffff), random(0, 0x7fffffff)) end
  return sign * from_bits(random(0x3e000000, 0x44000000), 2 * random(0, 0x7fffffff) + random(0, 1))
end

local function any_of(alphabet, count)
  local bytes = {}
  for at = 1, count do
    local position = random(#alphabet)
    bytes[at] = alphabet:sub(position, position)
  end
  return table.concat(bytes)
end

local function evaluate(expression) return assert(loadstring('return ' .. expression))() end

local OPERATORS = {}
for at, sign in ipairs({'+', '-', '*', '/', '%', '^', '<', '<=', '=='}) do
  OPERATORS[at] = {sign = sign, apply = evaluate('function(a, b) return a ' .. sign .. ' b end')}
end

local UNARY = {
  'abs', 'acos', 'asin', 'atan', 'ceil', 'cos', 'cosh', 'deg', 'exp', 'floor', 'frexp', 'log', 'log10', 'modf', 'rad',
  'sin', 'sinh', 'sqrt', 'tan', 'tanh',
}
local BINARY = {'atan2', 'fmod', 'ldexp', 'max', 'min', 'pow'}

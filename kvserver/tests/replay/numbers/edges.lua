-- Zeros, infinities and NaNs, whose signs and payloads processors treat differently.
for _, a in ipairs(EDGES) do
  for _, name in ipairs(UNARY) do try(name, math[name], a) end
  try('negate', function() return -a end)
  try('text', function() return tostring(a), a .. '', ('%f %+G'):format(a, a), table.concat({a}) end)
  try('pack', function() return struct.unpack('f', struct.pack('f', a)) end)
  try('pack', function() return cmsgpack.unpack(cmsgpack.pack(a)) end)
  try('bit', bit.tobit, a)
  try('loop', function() for at = a, 1, a do return at end end)

  for _, b in ipairs(EDGES) do
    for _, operator in ipairs(OPERATORS) do try(operator.sign, operator.apply, a, b) end
    for _, name in ipairs(BINARY) do try(name, math[name], a, b) end
  end
end

-- Lua computes with strings in other code.
local texts = {'nan', '-nan', 'nan(5)', 'inf', '-inf', '0', '2'}
for _, a in ipairs(texts) do
  try('negate', function() return -a end)
  try('json', cjson.decode, a)
  for _, b in ipairs(texts) do
    for at = 1, 6 do try(OPERATORS[at].sign, OPERATORS[at].apply, a, b) end
  end
end

local literals = {'0', '(-0)', '0.5', '1', '(-1)', '(-2.5)', '(-3)', '1075', '5e-324', '1e308', '1e999', '(-1e999)'}
for _, a in ipairs(literals) do
  for _, b in ipairs(literals) do
    for at = 4, 6 do try('folded', evaluate, a .. OPERATORS[at].sign .. b) end
  end
end

for _, bits in ipairs({0x7fc00000, 0xffc00001, 0x7f800001, 0xff923456}) do
  try('unpack', struct.unpack, '>f', struct.pack('>I', bits))
  try('unpack', cmsgpack.unpack, '\202' .. struct.pack('>I', bits))
end
return lines

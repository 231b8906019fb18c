-- Numbers that do not fit into the integer that a function converts them to.
local numbers = {math.huge, -math.huge, 1e300, -1e300, -1, -0.5, 65.9, unpack(NANS)}
for _, bits in ipairs({31, 32, 53, 63, 64}) do
  for _, offset in ipairs({-2048, -1, 0, 2, 65, 4096}) do
    numbers[#numbers + 1] = math.ldexp(1, bits) + offset
    numbers[#numbers + 1] = offset - math.ldexp(1, bits)
  end
end

for _, number in ipairs(numbers) do
  try('format', string.format, '%d %x %u %o %c', number, number, number, number, number)
  try('sub', string.sub, 'abcdef', number)
  try('sub', string.sub, 'abcdef', 2, number)
  try('byte', string.byte, 'abc', number, 3)
  try('byte', string.byte, 'abc', 1, number)
  try('char', string.char, number)
  try('find', string.find, 'abc', 'c', number)
  try('select', select, number, 'a', 'b')
  try('tonumber', tonumber, '11', number)
  try('error', error, 'text', number)
  try('getfenv', getfenv, number)
  try('ldexp', math.ldexp, 3, number)
  try('bit', bit.tohex, number)
  try('pack', struct.pack, 'i4i8', number, number)
  try('pack', cmsgpack.pack, number)
  try('key', function() return next({[number] = 1}), ({1, 2})[number] end)
end

-- Which of two bad arguments is named depends on the order in which C evaluates them.
for _, name in ipairs(BINARY) do try(name, math[name], 'a', 'b') end
return lines

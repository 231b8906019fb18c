-- Texts that become numbers, and bytes whose class or order a locale could change.
local DIGITS = '0123456789'

local function any_numeral()
  local exponent = any_of('+-', random(0, 1)) .. choose({'', random(0, 30), random(290, 330), random(1000, 1100)})
  return choose({
    any_of(DIGITS, random(0, 25)) .. '.' .. any_of(DIGITS, random(0, 25)),
    any_of(DIGITS, random(0, 3)) .. '.' .. any_of(DIGITS, random(0, 25)) .. any_of('eE', 1) .. exponent,
    '0' .. any_of('xX', 1) .. any_of('0178fF', random(0, 20)),
    '0x' .. any_of('018f', random(0, 2)) .. '.' .. any_of('0008f', random(0, 18)) .. any_of('pP', 1) .. exponent,
    -- These lie at or near the middle between two doubles.
    '9007199254740' .. random(993, 999) .. '.' .. ('0'):rep(random(0, 30)) .. random(0, 1),
    choose({'inf', 'Infinity', 'infin', 'NaN', 'nan(', 'nan()', 'nan(0x1f)', 'nan(017)', 'nan(99)', 'nan(a_b)'}),
    any_of('01.,eExXbp+- \0\160', random(0, 5)),
  })
end

for _ = 1, 50 do
  local numeral = any_numeral()
  local text = any_of(' \t\v\n', random(0, 1)) .. any_of('+-', random(0, 1)) .. numeral .. any_of(' \f', random(0, 1))
  try('tonumber', tonumber, text)
  try('literal', evaluate, numeral)
  try('tonumber', tonumber, text, choose({2, 8, 16, 36}))
end

for _ = 1, 20 do
  local prefix = choose({'', ' ', '-', '+', '0x', '-0X', '0b'})
  try('tonumber', tonumber, prefix .. any_of('0111z', random(0, 3)) .. any_of('01', random(0, 66)), choose({2, 16, 36}))
  try('name', evaluate, 'a' .. string.char(random(0, 255)) .. '1')
  try('<', OPERATORS[7].apply, any_of('aB\0\200_', random(0, 3)), any_of('aB\0\200_', random(0, 3)))
end
return lines

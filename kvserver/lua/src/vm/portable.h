/*
 * Replaces all that Lua 5.1 leaves to the processor, the compiler, the C library or the locale.
 *
 * `lua.h` includes this file into each of Lua's sources, after the source has defined a macro of
 * its own name. The functions that are only declared here are in `portable.rs`. Code that no
 * script can reach is left as it is: `library/mod.rs` removes or replaces those functions.
 */

#include <ctype.h>
#include <float.h>
#include <locale.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "prefix.h"

/* `build.rs` overrules the flags that it knows. Any others must fail the build. */
#if defined(__FAST_MATH__) || __FINITE_MATH_ONLY__ || FLT_EVAL_METHOD == 2 || FLT_EVAL_METHOD < 0
#error "Lua needs the doubles of IEEE 754: remove the flags for floating point from CFLAGS"
#endif
_Static_assert(sizeof(struct { char tag; double number; }) == 16 && sizeof(long) == 8,
               "Lua needs the usual layout of a 64-bit machine: remove the flags for it from CFLAGS");

double oarlock_nan_of(double left, double right);
double oarlock_pow(double base, double exponent);
double oarlock_frexp(double number, int *exponent);
double oarlock_ldexp(double number, int exponent);
double oarlock_modf(double number, double *whole);
double oarlock_strtod(const char *text, char **end);
unsigned long oarlock_strtoul(const char *text, char **end, int base);
void oarlock_write_number(char *out, size_t room, double number);
void oarlock_format_number(char *out, size_t room, const char *form, double number);
void oarlock_format_string(char *out, size_t room, const char *form, const char *text);


/* Arithmetic. IEEE 754 fixes each result, except for the sign and the payload of a NaN. */

static __inline__ double oarlock_result(double result, double left, double right) {
  return __builtin_expect(result == result, 1) ? result : oarlock_nan_of(left, right);
}

#undef luai_numadd
#undef luai_numsub
#undef luai_nummul
#undef luai_numdiv
#undef luai_nummod
#define luai_numadd(a, b) oarlock_result((a) + (b), a, b)
#define luai_numsub(a, b) oarlock_result((a) - (b), a, b)
#define luai_nummul(a, b) oarlock_result((a) * (b), a, b)
#define luai_numdiv(a, b) oarlock_result((a) / (b), a, b)
#define luai_nummod(a, b) oarlock_result((a) - floor((a) / (b)) * (b), a, b)

/*
 * The compiler folds a power of two literals. `hook.rs` overwrites every other power before a script
 * can read it, so those may come from the C library.
 */
#if defined(lcode_c)
#undef luai_numpow
#define luai_numpow(a, b) oarlock_pow(a, b)
#endif

#if defined(lmathlib_c)
static __inline__ double oarlock_ceil(double x) { return x == x ? ceil(x) : x; }
static __inline__ double oarlock_floor(double x) { return x == x ? floor(x) : x; }
static __inline__ double oarlock_sqrt(double x) { return oarlock_result(sqrt(x), x, x); }
#define ceil oarlock_ceil
#define floor oarlock_floor
#define sqrt oarlock_sqrt
#define frexp oarlock_frexp
#define modf oarlock_modf

/* Both arguments can raise an error. GCC for x86-64 evaluates the last one first. */
#define ldexp(number, exponent) \
  __extension__({ int last = (exponent); oarlock_ldexp(number, last); })
#endif


/* Integers. For a number that is out of range, x86-64 gives the lowest integer. */

#undef lua_number2int
#undef lua_number2integer
#define lua_number2int(i, d) ((i) = fabs(d) < 0x1p31 ? (int)(d) : INT_MIN)
#define lua_number2integer(i, d) ((i) = fabs(d) < 0x1p63 ? (long)(d) : LONG_MIN)


/* Numbers as text. */

#undef lua_str2number
#undef lua_number2str
#undef strtoul
#define lua_str2number oarlock_strtod
#define lua_number2str(out, number) oarlock_write_number(out, sizeof(out), number)
#define strtoul oarlock_strtoul

#if defined(lstrlib_c)
/* `string.format` casts the argument `arg` to an integer that may not hold it. So it is read anew. */
#undef sprintf
#define sprintf(out, form, cast_argument) \
  (form[strlen(form) - 1] == 's' \
     ? oarlock_format_string(out, sizeof(out), form, lua_tostring(L, arg)) \
     : oarlock_format_number(out, sizeof(out), form, luaL_checknumber(L, arg)))
#endif


/* The locale is always "C", also in a program that has set another one. */

static __inline__ int oarlock_isdigit(int c) { return c >= '0' && c <= '9'; }
static __inline__ int oarlock_isalpha(int c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z'); }
static __inline__ int oarlock_isalnum(int c) { return oarlock_isalpha(c) || oarlock_isdigit(c); }
static __inline__ int oarlock_isspace(int c) { return c == ' ' || (c >= '\t' && c <= '\r'); }
static __inline__ int oarlock_iscntrl(int c) { return (c >= 0 && c < ' ') || c == 127; }

#undef isdigit
#undef isalpha
#undef isalnum
#undef isspace
#undef iscntrl
#define isdigit oarlock_isdigit
#define isalpha oarlock_isalpha
#define isalnum oarlock_isalnum
#define isspace oarlock_isspace
#define iscntrl oarlock_iscntrl
#define strcoll strcmp
#define localeconv() ((struct lconv *)NULL)


/* Allocations. Scripts see their number and their order, in costs and in addresses. */

/* Lua builds a long string from pieces of `BUFSIZ` bytes. This is the GNU C library's value. */
#undef LUAL_BUFFERSIZE
#define LUAL_BUFFERSIZE 8192

#if defined(lparser_c)
/*
 * The message for a bracket that is not closed has three values, of which two allocate. GCC for
 * x86-64 evaluates the later one first. The function is declared before its name gets a new meaning.
 */
typedef LUA_NUMBER lua_Number;
#include "lobject.h"

#define oarlock_push_three(L, form, a, b, c) \
  __extension__({ __typeof__(b) later = (b); oarlock_luaO_pushfstring(L, form, a, later, c); })
#define oarlock_fourth(a, b, c, fourth, ...) fourth
#undef luaO_pushfstring
#define luaO_pushfstring(L, form, ...) \
  oarlock_fourth(__VA_ARGS__, oarlock_push_three, oarlock_luaO_pushfstring, oarlock_luaO_pushfstring, 0) \
    (L, form, __VA_ARGS__)
#endif

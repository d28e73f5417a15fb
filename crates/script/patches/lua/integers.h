/*
 * Converts between short integers and their text without the C library, whose functions for doubles take ten times as
 * long. Scripts do this for most arguments, and for keys such as 'job:' .. id. The results are those of the library.
 */
#ifdef lvm_c
static void kvorum_number_to_text(char *text, double number) {
  /* LUA_NUMBER_FMT writes fourteen digits in full. Zero is left to it, because of its sign. */
  if (number >= 1 && number < 1e14 && number == (double)(long long)number) {
    long long rest;
    for (rest = (long long)number; rest > 0; rest /= 10) text++;
    *text = 0;
    for (rest = (long long)number; rest > 0; rest /= 10) *--text = (char)('0' + rest % 10);
  } else {
    lua_number2str(text, number);
  }
}
#undef lua_number2str
#define lua_number2str kvorum_number_to_text
#endif

#ifdef lobject_c
static double kvorum_text_to_number(const char *text, char **end) {
  /* A double holds fifteen digits exactly. */
  const char *at = text;
  long long number = 0;
  while (at - text < 15 && *at >= '0' && *at <= '9') number = number * 10 + (*at++ - '0');
  if (at == text || *at != 0) return lua_str2number(text, end);
  *end = (char *)at;
  return (double)number;
}
#undef lua_str2number
#define lua_str2number kvorum_text_to_number
#endif

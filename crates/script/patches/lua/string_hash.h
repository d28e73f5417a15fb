/*
 * Makes Lua 5.1.5 hash every byte of a string.
 *
 * Lua keeps all strings in one hash table, and hashes at most 31 bytes of each, `step` bytes apart. Texts that differ
 * only between those bytes, such as JSON with an id, share one chain, so making n of them takes n * n comparisons.
 *
 * lstring.c declares `step` on line 78 and uses it on line 80. These macros rename the declaration and turn the uses
 * into 1. If the variable ever appears on another line, the file stops compiling.
 */
#ifdef lstring_c
#define step KVORUM_STEP(__LINE__)
#define KVORUM_STEP(line) KVORUM_STEP_ON(line)
#define KVORUM_STEP_ON(line) KVORUM_STEP_ON_##line
#define KVORUM_STEP_ON_78 unused_step
#define KVORUM_STEP_ON_80 1
#endif

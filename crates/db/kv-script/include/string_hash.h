/* Makes Lua 5.1 hash every byte of a string, as Valkey's Lua does.
 *
 * Lua interns all strings, and samples at most 31 bytes for the hash. Long keys or documents that
 * differ only in an id then share a chain, and a script that holds many takes quadratic time.
 *
 * lua.h includes this file as LUA_USER_H. It affects only lstring.c. */

#ifdef lstring_c

#include <stdint.h>

/* lstring.h needs these, which lua.h declares only after this file. */
typedef LUA_NUMBER lua_Number;
typedef struct lua_Debug lua_Debug;
typedef void (*lua_Hook)(lua_State *, lua_Debug *);

#include "lstring.h"

/* Lua hashes all of a shorter string. That hash stays, because it decides the order of `pairs`. */
#define SAMPLED_BYTES_MIN 32

static uint64_t mix_word(uint64_t hash, const char *bytes) {
    uint64_t word;
    memcpy(&word, bytes, sizeof word);
    hash = (hash ^ word) * UINT64_C(0x9e3779b97f4a7c15);
    return hash ^ (hash >> 32);
}

static unsigned int hash_long_string(const char *text, size_t length) {
    const char *last = text + length - sizeof(uint64_t);
    uint64_t hash = length;
    for (; text < last; text += sizeof(uint64_t)) hash = mix_word(hash, text);
    /* Twice, so that the last bytes reach the low bits, which select the chain. */
    return (unsigned int)mix_word(mix_word(hash, last), last);
}

static TString *intern_short_string(lua_State *, const char *, size_t);
static TString *newlstr(lua_State *, const char *, size_t, unsigned int);

TString *luaS_newlstr(lua_State *state, const char *text, size_t length) {
    if (length < SAMPLED_BYTES_MIN) return intern_short_string(state, text, length);
    unsigned int hash = hash_long_string(text, length);
    GCObject *link = G(state)->strt.hash[lmod(hash, G(state)->strt.size)];
    while (link && (link->ts.tsv.hash != hash || link->ts.tsv.len != length ||
                    memcmp(getstr(&link->ts), text, length) != 0))
        link = link->gch.next;
    if (!link) return newlstr(state, text, length, hash);
    /* The collector must not free a string that is in use again. */
    if (isdead(G(state), link)) changewhite(link);
    return &link->ts;
}

/* Renames Lua's own definition, which follows. */
#define luaS_newlstr intern_short_string

#endif

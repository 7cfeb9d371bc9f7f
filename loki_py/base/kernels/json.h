/* Read JSON. The input is padded with quotes, which terminate any unclosed string or other token.
 * Functions return the position after what they read, or NULL on a mismatch. Given a NULL position
 * they return NULL, so calls can be chained. */
#ifndef JSON_H
#define JSON_H

#include "bytes.h"

static inline const u8 *past_space(const u8 *at) {
    while (*at == ' ' || *at == '\n' || *at == '\r' || *at == '\t')
        at++;
    return at;
}

static inline const u8 *expect(const u8 *at, u8 symbol) {
    if (!at)
        return NULL;
    at = past_space(at);
    return *at == symbol ? at + 1 : NULL;
}

/* Read the opening bracket of an array or object; `more` is false if it is empty. */
static inline const u8 *begin(const u8 *at, u8 open, bool *more) {
    at = expect(at, open);
    if (!at)
        return NULL;
    at = past_space(at);
    *more = *at != open + 2; /* in ASCII, '[' + 2 is ']' and '{' + 2 is '}' */
    return *more ? at : at + 1;
}

/* Read the comma or closing bracket after an item; `more` is true after a comma. */
static inline const u8 *next(const u8 *at, u8 close, bool *more) {
    if (!at)
        return NULL;
    at = past_space(at);
    *more = *at == ',';
    return *more || *at == close ? at + 1 : NULL;
}

/* Read `"name":`. */
static inline const u8 *expect_key(const u8 *at, const char *name) {
    at = expect(at, '"');
    if (!at)
        return NULL;
    while (*name)
        if (*at++ != (u8)*name++)
            return NULL;
    return *at == '"' ? expect(at + 1, ':') : NULL;
}

static inline int hex_digit(u8 digit) {
    if (digit >= '0' && digit <= '9')
        return digit - '0';
    digit |= 0x20;
    return digit >= 'a' && digit <= 'f' ? digit - 'a' + 10 : -1;
}

static inline int hex_number(const u8 *at) {
    int number = 0;
    for (int i = 0; i < 4; i++) {
        int digit = hex_digit(at[i]);
        if (digit < 0)
            return -1;
        number = number << 4 | digit;
    }
    return number;
}

static inline u8 *write_utf8(u8 *to, u32 code) {
    if (code < 0x80) {
        *to++ = code;
        return to;
    }
    if (code < 0x800) {
        *to++ = 0xC0 | code >> 6;
    } else {
        if (code < 0x10000) {
            *to++ = 0xE0 | code >> 12;
        } else {
            *to++ = 0xF0 | code >> 18;
            *to++ = 0x80 | (code >> 12 & 0x3F);
        }
        *to++ = 0x80 | (code >> 6 & 0x3F);
    }
    *to++ = 0x80 | (code & 0x3F);
    return to;
}

/* Decode `\uXXXX`, or a surrogate pair of two such escapes; a lone surrogate is invalid. */
static inline const u8 *copy_unicode(const u8 *at, u8 **to) {
    int code = hex_number(at + 2);
    at += 6;
    if (code >= 0xD800 && code < 0xE000) {
        int low = at[0] == '\\' && at[1] == 'u' ? hex_number(at + 2) : -1;
        if (code >= 0xDC00 || low < 0xDC00 || low >= 0xE000)
            return NULL;
        code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
        at += 6;
    }
    if (code < 0)
        return NULL;
    *to = write_utf8(*to, code);
    return at;
}

static inline const u8 *copy_escape(const u8 *at, u8 **to) {
    u8 meant;
    switch (at[1]) {
    case '"': case '\\': case '/': meant = at[1]; break;
    case 'n': meant = '\n'; break;
    case 't': meant = '\t'; break;
    case 'r': meant = '\r'; break;
    case 'b': meant = '\b'; break;
    case 'f': meant = '\f'; break;
    case 'u': return copy_unicode(at, to);
    default: return NULL;
    }
    *(*to)++ = meant;
    return at + 2;
}

/* Return a bitmask of the quotes, backslashes and control characters in the next STEP bytes.
 * A file that defines RAW_CONTROLS takes control characters in strings as text. */
static inline u32 string_stops(const u8 *at) {
    v128_t stops = equal(at, all('"')) | equal(at, all('\\'));
#ifndef RAW_CONTROLS
    stops |= wasm_u8x16_lt(wasm_v128_load(at), all(' '));
#endif
    return wasm_i8x16_bitmask(stops);
}

/* Copy a string without its quotes and escapes. */
static inline const u8 *copy_text(const u8 *at, u8 **to) {
    at = expect(at, '"');
    if (!at)
        return NULL;
    u8 *out = *to;
    for (;;) {
        u32 found = string_stops(at);
        wasm_v128_store(out, wasm_v128_load(at));
        if (!found) { /* branching lets the CPU start the next load without waiting for `found` */
            at += STEP, out += STEP;
            continue;
        }
        at += __builtin_ctz(found), out += __builtin_ctz(found);
        if (*at == '"') {
            *to = out;
            return at + 1;
        }
        if (*at != '\\' || !(at = copy_escape(at, &out)))
            return NULL;
    }
}

/* Read a string; give up at an escape beyond `end`, where the next line of a column may begin. */
static inline const u8 *past_text_before(const u8 *at, const u8 *end) {
    at = expect(at, '"');
    if (!at)
        return NULL;
    for (; at < end; at += 2) {
        while (!string_stops(at))
            at += STEP;
        at += __builtin_ctz(string_stops(at));
        if (*at != '\\')
            return *at == '"' ? at + 1 : NULL;
    }
    return NULL;
}

static inline const u8 *past_text(const u8 *at) { return past_text_before(at, (u8 *)UINTPTR_MAX); }

#endif

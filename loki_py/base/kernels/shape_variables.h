/* Find the variables of a line (shape_masking.c).
 *
 * A *number* is a run of digits, or of hexadecimal words that `.`, `:` or `-` join. A *part* is
 * a word, a quoted string or the value of a field. Its *key* is a hash of its name or position.
 * A part is a variable as a whole if the caller has chosen its key.
 *
 * The rules of queries rely on three properties of a variable, and on nothing else in this file:
 * it is not empty, it does not begin inside an escape, and it has quotes and backslashes only in
 * whole, valid JSON escapes. */
#include "shapes.h"

enum {
    KEYS = 1 << 16,
    NAME_BYTES_MAX = 64,
    ID_BYTES_MIN = 12,    /* for an id at the end of a word, as in req4bf92f3577b3 */
    QUOTED_WORDS_MAX = 3, /* as in "GET /path HTTP/1.1", where each word is a part */
    ADJACENT_MAX = 3,     /* further words of free text join the last variable */
};

static struct walk {
    const bool *is_text; /* for each key; NULL if only numbers are variables */
    void (*saw_part)(u32 key, struct span masked);
    u8 *to;              /* the end of the shape */
    const u8 *copied;    /* the shape has the line up to here */
    struct span name;    /* of the current field; empty if there is none */
    u32 count, adjacent;
} walk;

static struct span variable[VARIABLES_MAX];

static inline bool is_letter(u8 byte) { return (u8)((byte | 0x20) - 'a') < 26; }
static inline bool is_alphanumeric(u8 byte) { return is_letter(byte) || is_digit(byte); }
static inline bool is_hex(u8 byte) { return is_digit(byte) || (u8)((byte | 0x20) - 'a') < 6; }

static inline bool is_symbol_of(u8 byte, const char *bytes) {
    if (is_alphanumeric(byte))
        return false;
    while (*bytes && *bytes != byte)
        bytes++;
    return *bytes;
}

static inline v128_t within(v128_t bytes, u8 first, u8 count) {
    return wasm_u8x16_lt(wasm_i8x16_sub(bytes, all(first)), all(count));
}

static inline void copy_until(const u8 *at) {
    walk.to = copy(walk.to, walk.copied, at - walk.copied);
    walk.copied = at;
}

/* Beyond VARIABLES_MAX, the rest of a line is fixed text. */
static inline void add_variable(const u8 *at, const u8 *end) {
    if (walk.count == VARIABLES_MAX)
        return;
    copy_until(at);
    *walk.to++ = MARK;
    walk.copied = end;
    variable[walk.count++] = (struct span){at, end};
}

/* ---- Names of fields. */

static inline bool is_in_name(u8 byte) {
    return is_alphanumeric(byte) || byte == '_' || byte == '.' || byte == '-';
}

static inline bool is_json_key(struct span line, const u8 *open, const u8 *close) {
    do
        close++;
    while (close < line.end && *close <= ' ');
    while (open > line.at && open[-1] <= ' ')
        open--;
    return close < line.end && *close == ':' && open > line.at && is_symbol_of(open[-1], "{,");
}

/* The name that `=` or `":` at `end` belongs to; empty if there is none. */
static struct span name_before(struct span text, const u8 *end) {
    const u8 *at = end;
    while (at > text.at && end - at < NAME_BYTES_MAX
           && (*end == '=' ? is_in_name(at[-1]) : at[-1] != '"'))
        at--;
    bool is_name = *end == '=' ? !is_digit(*at) && (at == text.at || at[-1] <= ' ')
                               : at > text.at && at[-1] == '"' && is_json_key(text, at - 1, end);
    return (struct span){is_name ? at : end, end};
}

/* Whether the number that ends at `at` is part of a name, as in `k8s_pod=` or `"k8s/app":`. */
static inline bool ends_in_name(struct span text, const u8 *at) {
    const u8 *end = earlier(at + NAME_BYTES_MAX, text.end);
    while (at < end && (is_in_name(*at) || *at == '/'))
        at++;
    bool is_sign = at < end && (*at == '=' || (*at == '"' && (at[1] == ':' || at[1] == ' ')));
    return is_sign && size_of(name_before(text, at));
}

/* ---- Numbers. */

static inline const u8 *digit_or_escape(const u8 *at, const u8 *end) {
    for (; at < end; at += STEP) {
        u32 found = bits_of(within(wasm_v128_load(at), '0', 10) | equal(at, all('\\')));
        if (found)
            return earlier(at + __builtin_ctz(found), end);
    }
    return end;
}

static inline const u8 *digits_end(const u8 *at, const u8 *end) {
    while (at < end && is_digit(*at))
        at++;
    return at;
}

/* The end of the word at `start` if all of it is hexadecimal, or else of its leading digits. */
static inline const u8 *hex_word_end(const u8 *start, const u8 *end) {
    for (const u8 *at = start; at < end; at += STEP) {
        v128_t bytes = wasm_v128_load(at);
        u32 others = bits_of(~(within(bytes, '0', 10) | within(bytes | all(0x20), 'a', 6)));
        if (others) {
            at += __builtin_ctz(others);
            return at < end && is_letter(*at) ? digits_end(start, end) : earlier(at, end);
        }
    }
    return end;
}

static inline const u8 *past_escape(const u8 *at, const u8 *end) {
    u32 digits = at[1] == 'u' ? 4 : 0;
    for (at += 2; digits && at < end && is_hex(*at); digits--)
        at++;
    return earlier(at, end);
}

/* Whether a word begins at `at`, which is also so after `0x`. */
static inline bool begins_word(const u8 *floor, const u8 *at) {
    return at == floor || !is_alphanumeric(at[-1])
        || (at - floor > 1 && at[-1] == 'x' && at[-2] == '0');
}

static void mask_numbers(struct span text) {
    const u8 *floor = text.at, *at = text.at;
    for (const u8 *digit; (digit = digit_or_escape(at, text.end)) < text.end;) {
        if (*digit == '\\') {
            floor = at = past_escape(digit, text.end);
            continue;
        }
        const u8 *start = digit;
        while (start > at && is_hex(start[-1]))
            start--;
        bool is_tried = start > floor && is_hex(start[-1]); /* with an earlier digit */
        at = is_tried ? start : hex_word_end(start, text.end);
        if (at == start || (at - start < ID_BYTES_MIN && !begins_word(floor, start)))
            at = digits_end(start = digit, text.end);
        while (at < text.end && (*at == '.' || *at == ':' || *at == '-')) {
            const u8 *end = hex_word_end(at + 1, text.end);
            if (end == at + 1)
                break;
            at = end;
        }
        if (!ends_in_name(text, at))
            add_variable(start, at);
    }
}

/* ---- Parts. */

static bool has_only_whole_escapes(struct span text) {
    for (const u8 *at = text.at; (at = find_either(at, text.end, '\\', '"')) < text.end;) {
        u8 decoded[4], *to = decoded;
        if (*at == '"' || !(at = copy_escape(at, &to)) || at > text.end)
            return false;
    }
    return true;
}

static void mask_text(struct span text) {
    bool follows = walk.adjacent && text.at == variable[walk.count - 1].end + 1
        && text.at[-1] == ' ';
    walk.adjacent = follows ? walk.adjacent + 1 : 1;
    if (walk.adjacent > ADJACENT_MAX)
        walk.copied = variable[walk.count - 1].end = text.end;
    else
        add_variable(text.at, text.end);
}

static void mask_part(struct span text, u32 position) {
    if (!size_of(text))
        return;
    u32 key = size_of(walk.name) ? hash_of(walk.name.at, size_of(walk.name)) : mixed(1, position);
    if (walk.is_text[key % KEYS] && has_only_whole_escapes(text))
        return mask_text(text);
    walk.adjacent = 0;
    if (!walk.saw_part)
        return mask_numbers(text);
    copy_until(text.at);
    const u8 *start = walk.to;
    mask_numbers(text);
    copy_until(text.end);
    walk.saw_part(key % KEYS, (struct span){start, walk.to});
}

static void mask_quoted(struct span text, u32 position) {
    u32 words = 1;
    for (const u8 *at = text.at; !size_of(walk.name) && words <= QUOTED_WORDS_MAX; words++, at++)
        if ((at = find_either(at, text.end, ' ', ' ')) == text.end)
            break;
    if (words == 1 || words > QUOTED_WORDS_MAX)
        return mask_part(text, position);
    for (const u8 *at = text.at, *end; at < text.end; at = end + 1) {
        end = find_either(at, text.end, ' ', ' ');
        mask_part((struct span){at, end}, mixed(position, words--));
    }
}

/* Mask a word, which may be `name=value`. Brackets around a word remain fixed text. */
static void mask_word(struct span word, bool precedes_quote, u32 position) {
    const u8 *at = word.at, *sign = find_either(at, word.end, '=', '=');
    bool has_value = sign + 1 < word.end ? sign[1] != '=' : sign < word.end && precedes_quote;
    if (has_value && sign - at <= NAME_BYTES_MAX && !is_digit(*at)) {
        while (is_in_name(*at))
            at++;
        if (at == sign) {
            walk.name = (struct span){word.at, sign};
            return mask_part((struct span){sign + 1, word.end}, position);
        }
    }
    while (word.at < word.end && is_symbol_of(*word.at, "[(<{'"))
        word.at++;
    while (word.at < word.end && is_symbol_of(word.end[-1], "])>}',;:"))
        word.end--;
    mask_part(word, position);
}

/* ---- Lines. */

/* The first white space, or quote that is not escaped. */
static inline const u8 *unquoted_end(const u8 *at, const u8 *end) {
    while (at < end) {
        v128_t spaces = wasm_u8x16_le(wasm_v128_load(at), all(' '));
        u32 found = bits_of(spaces | equal(at, all('"')) | equal(at, all('\\')));
        at += found ? __builtin_ctz(found) : STEP;
        if (found && *at != '\\')
            break;
        if (found)
            at += at[1] > ' ' ? 2 : 1;
    }
    return earlier(at, end);
}

static void mask_parts(struct span line) {
    /* Lines with quotes are of another kind, so their words get other keys. */
    u32 position = find_either(line.at, line.end, '"', '"') < line.end ? KEYS : 0;
    bool is_json = false;
    for (const u8 *at = line.at, *end; at < line.end; at = end) {
        if (*at <= ' ') {
            end = at + 1;
            if (!is_json)
                walk.name = (struct span){0};
            continue;
        }
        if (*at != '"') {
            end = unquoted_end(at, line.end);
            if (is_json)
                mask_numbers((struct span){at, end});
            else
                mask_word((struct span){at, end}, end < line.end && *end == '"', position);
        } else if ((end = closing_quote(at + 1, line.end)) == line.end) {
            end = at + 1;
        } else if (is_json_key(line, at, end)) {
            walk.name = (struct span){at + 1, end++};
            is_json = true;
        } else {
            mask_quoted((struct span){at + 1, end++}, position);
        }
        position += !size_of(walk.name);
    }
}

/* Write the line's shape at `to`, and return it. Its variables are then in `variable`. */
static struct span shape_of(struct span line, u8 *to) {
    walk = (struct walk){walk.is_text, walk.saw_part, .to = to, .copied = line.at};
    if (walk.is_text)
        mask_parts(line);
    else
        mask_numbers(line);
    copy_until(line.end);
    return (struct span){to, walk.to};
}

/* Whether a line has a character that is used for marks, or an escape that may become one. */
static bool may_spell_mark(struct span line) {
    for (const u8 *at = line.at; (at = find_either(at, line.end, MARK, '\\')) < line.end; at++)
        if (*at == MARK || (at[1] == 'u' && hex_number(at + 2) >> 6 == 0xDBC0 >> 6))
            return true;
    return false;
}

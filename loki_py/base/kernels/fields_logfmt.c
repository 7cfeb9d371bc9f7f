/* `| logfmt` (logql/stages/fields.py).
 *
 *     line := (space* pair)*        pair := key | key=bare | key="quoted"
 *
 * Keys and bare values have no space, `=` or `"`; every control character is a space. A
 * malformed pair is skipped, or ends the line in strict mode. */
#include "fields.h"

struct pair {
    struct span key, value;
    bool is_decoded; /* whether the value is at `value_start()`, not in the line */
};

/* Find the first space or, unless `only_space`, the first `=` or `"`; `end` if none. */
static inline const u8 *word_end(const u8 *at, const u8 *end, bool only_space) {
    for (; at < end; at += STEP) {
        v128_t stops = wasm_u8x16_le(wasm_v128_load(at), all(' '));
        if (!only_space)
            stops |= equal(at, all('=')) | equal(at, all('"'));
        if (bits_of(stops))
            return earlier(at + __builtin_ctz(bits_of(stops)), end);
    }
    return end;
}

/* The escapes are those of JSON and `\'`. A lone surrogate becomes U+FFFD. */
static const u8 *copy_logfmt_escape(const u8 *at, u8 **to) {
    if (at[1] == '\'') {
        *(*to)++ = '\'';
        return at + 2;
    }
    const u8 *after = copy_escape(at, to);
    if (after || at[1] != 'u' || hex_number(at + 2) < 0)
        return after;
    *to = write_utf8(*to, 0xFFFD);
    return at + 6;
}

/* Write the unescaped value; return whether all its escapes are valid. */
static bool decode(struct pair *pair) {
    u8 *to = value_start();
    for (const u8 *at = pair->value.at; at;) {
        const u8 *escape = find_either(at, pair->value.end, '\\', '\\');
        to = copy(to, at, escape - at);
        if (escape == pair->value.end) {
            pair->value = (struct span){value_start(), to};
            return pair->is_decoded = true;
        }
        at = copy_logfmt_escape(escape, &to);
    }
    return false;
}

static inline enum error read_quoted(struct span *rest, struct pair *pair) {
    const u8 *start = rest->at + 1, *stop = find_either(start, rest->end, '"', '\\');
    bool has_escapes = stop < rest->end && *stop == '\\';
    rest->at = has_escapes ? closing_quote(stop, rest->end) : stop;
    if (rest->at == rest->end)
        return OPEN_QUOTE;
    pair->value = (struct span){start, rest->at++};
    return !has_escapes || decode(pair) ? OK : BAD_QUOTED;
}

static inline enum error unexpected(u8 byte) {
    return byte == '=' ? UNEXPECTED_EQUALS : UNEXPECTED_QUOTE;
}

/* Read the pair that `rest` starts with. After an error, `rest` starts at the error. */
static inline enum error read_pair(struct span *rest, struct pair *pair) {
    const u8 *key_end = plain_end(rest->at, rest->end, '=');
    bool is_plain = key_end == rest->end || *key_end < 0x80;
    if (!is_plain)
        key_end = word_end(key_end, rest->end, false);
    *pair = (struct pair){.key = {rest->at, key_end}};
    rest->at = key_end;
    u8 stop = rest->at < rest->end ? *rest->at : ' ';
    if (stop == '"' || !size_of(pair->key))
        return unexpected(stop);
    if (!is_plain) {
        if (find_replacement(pair->key.at, pair->key.end) != pair->key.end)
            return BAD_KEY;
        if (job.has_marks && find_either(pair->key.at, key_end, MARK, MARK) < key_end)
            pair->key.end = pair->key.at; /* a key with a variable names no label */
        pair->key = narrowed(key_scratch(job.path), pair->key);
    }
    if (stop != '=' || ++rest->at == rest->end)
        return OK;
    if (*rest->at == '"')
        return read_quoted(rest, pair);
    pair->value = (struct span){rest->at, word_end(rest->at, rest->end, false)};
    rest->at = pair->value.end;
    return rest->at == rest->end || *rest->at <= ' ' ? OK : unexpected(*rest->at);
}

/* If the query lists keys (`last_wins`), a value containing U+FFFD becomes empty, as in Loki. */
static inline void add_pair(const struct pair *pair) {
    if (!size_of(pair->value) && !job.keeps_empty)
        return;
    u32 name = wanted_name(job.path, pair->key);
    if (name == NONE)
        return;
    u8 *end = pair->is_decoded ? (u8 *)pair->value.end : copy_value(pair->value);
    u8 *clean_end = without_replacements(end);
    add_named_cell(name, job.last_wins && clean_end != end ? value_start() : clean_end);
}

static enum error read_line(struct span line) {
    struct span rest = line;
    if (!job.is_strict && !job.keeps_empty && find_either(line.at, line.end, '=', '=') == line.end)
        return OK;
    while (rest.at < rest.end) {
        if (*rest.at <= ' ') {
            rest.at++;
            continue;
        }
        struct pair pair;
        enum error error = read_pair(&rest, &pair);
        if (!error) {
            add_pair(&pair);
            if (is_row_complete())
                break;
        } else if (job.is_strict) {
            job.error_at[row] = rest.at - line.at + 1;
            return error;
        } else if (error != BAD_QUOTED) {
            rest.at = word_end(rest.at, rest.end, true);
        }
    }
    return OK;
}

KERNEL(logfmt_fields, struct extraction)(struct extraction *given) {
    for_each_line(given, read_line);
}

/* ---- Outlines: one byte, and the valid pairs that have one of the given names. */

static enum error outline_line(struct span line) {
    enum { PAIRS_MAX = 64 };
    struct span kept[PAIRS_MAX], rest = line;
    u32 count = 0, size = 1;
    while (rest.at < rest.end && count < PAIRS_MAX) {
        const u8 *start = rest.at;
        struct pair pair;
        enum error error;
        if (*start <= ' ') {
            rest.at++;
        } else if ((error = read_pair(&rest, &pair))) {
            rest.at = error == BAD_QUOTED ? rest.at : word_end(rest.at, rest.end, true);
        } else if (wanted_name(job.path, pair.key) != NONE) {
            kept[count++] = (struct span){start, rest.at};
            size += 1 + (rest.at - start);
        }
    }
    if (!is_no_object(line) || count == PAIRS_MAX || size > size_of(line))
        return keep_whole(line);
    u8 *to = begin_outline(line);
    for (u32 i = 0; i < count; i++) {
        *to++ = ' ';
        to = copy(to, kept[i].at, size_of(kept[i]));
    }
    return add_outline(to);
}

KERNEL(logfmt_outlines, struct extraction)(struct extraction *given) {
    for_each_line(given, outline_line);
}
